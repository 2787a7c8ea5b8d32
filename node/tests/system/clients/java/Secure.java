import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import io.etcd.jetcd.watch.WatchResponse;
import io.grpc.Status;
import java.io.File;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;

/**
 * The session of ../expected-secure.txt with jetcd.
 *
 * <p>Arguments: the address, and the CA file for the server's certificate.
 */
final class Secure {
    private static final ByteSequence FIRST = bytes("a/1");

    public static void main(String[] arguments) throws Exception {
        try (Client client = connect(arguments, "wonder")) {
            KV kv = client.getKVClient();
            kv.put(FIRST, bytes("one")).get();
            System.out.println("logged in: a/1 is " + value(kv));

            System.out.println("denied key: " + failure(kv.get(bytes("b"))));
            try (Client stranger = connect(arguments, "wander")) {
                var call = stranger.getKVClient().get(FIRST);
                System.out.println("wrong password: " + failure(call));
            }

            Thread.sleep(4000);
            System.out.println("token has ended: a/1 is " + value(kv));
            watchThroughRestart(client, kv);
        }
        System.out.println("closed");
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, StandardCharsets.UTF_8);
    }

    private static Client connect(String[] arguments, String password) throws Exception {
        return Client.builder()
                .endpoints("https://" + arguments[0])
                .sslContext(options -> options.trustManager(new File(arguments[1])))
                .user(bytes("ada"))
                .password(bytes(password))
                .build();
    }

    private static String value(KV kv) throws Exception {
        return kv.get(FIRST).get().getKvs().get(0).getValue().toString(StandardCharsets.UTF_8);
    }

    /** The server's error message. jetcd wraps a failed login in another status. */
    private static String failure(CompletableFuture<?> call) throws Exception {
        try {
            call.get();
            throw new AssertionError("the call has not failed");
        } catch (ExecutionException error) {
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            return Status.fromThrowable(cause).getDescription();
        }
    }

    private static void watchThroughRestart(Client client, KV kv) throws Exception {
        // Without a revision, jetcd repeats the last event when it reconnects.
        long next = kv.get(FIRST).get().getHeader().getRevision() + 1;
        var options = WatchOption.builder().isPrefix(true).withRevision(next);
        var begun = new CountDownLatch(1);
        BlockingQueue<WatchEvent> events = new LinkedBlockingQueue<>();
        watch(client, options.withCreateNotify(true).build(), answer -> {
            begun.countDown();
            events.addAll(answer.getEvents());
        });
        begun.await();
        System.out.println("watching");
        System.in.read();

        putOnceItIsBack(kv);
        KeyValue seen = events.take().getKeyValue();
        System.out.printf("watch: %s is %s%n", seen.getKey(), seen.getValue());
    }

    /** Watches again if jetcd gives up, as it does now and then when a connection breaks. */
    private static void watch(
            Client client, WatchOption options, Consumer<WatchResponse> listener) {
        client.getWatchClient().watch(
                bytes("a/"), options, listener, error -> watch(client, options, listener));
    }

    private static void putOnceItIsBack(KV kv) throws Exception {
        while (true) {
            try {
                kv.put(bytes("a/2"), bytes("two")).get();
                return;
            } catch (ExecutionException error) {
                System.err.println("the server is not back: " + error);
                Thread.sleep(50);
            }
        }
    }
}
