import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.kv.PutResponse;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import io.etcd.jetcd.watch.WatchEvent;
import io.etcd.jetcd.watch.WatchResponse;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.netty.NettyChannelBuilder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;

/** The session of ../expected.txt with jetcd, which uses Netty. */
final class Jetcd {
    public static void main(String[] arguments) throws Exception {
        try (Client client = Client.builder().endpoints("http://" + arguments[0]).build()) {
            KV kv = client.getKVClient();
            values(kv);
            transaction(kv);
            watches(client, kv);
            lease(client, kv);
            failures(client, kv);
            locks(client);
            elections(client);
        }
        // jetcd has neither deadlines nor compression, so this part uses Netty directly.
        ManagedChannel channel =
                NettyChannelBuilder.forTarget(arguments[0]).usePlaintext().build();
        Generated session = new Generated(channel);
        session.deadline();
        session.compressed();
        channel.shutdown();
        System.out.println("closed");
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, StandardCharsets.UTF_8);
    }

    private static String text(ByteSequence bytes) {
        return bytes.toString(StandardCharsets.UTF_8);
    }

    private static void values(KV kv) throws Exception {
        var put = kv.put(bytes("greeting"), bytes("hello")).get();
        System.out.println("put: revision " + put.getHeader().getRevision());
        KeyValue found = kv.get(bytes("greeting")).get().getKvs().get(0);
        System.out.printf("get: %s, version %d, revision %d%n",
                text(found.getValue()), found.getVersion(), found.getModRevision());

        ByteSequence large = ByteSequence.from(Generated.largeValue());
        kv.put(bytes("large"), large).get();
        ByteSequence came = kv.get(bytes("large")).get().getKvs().get(0).getValue();
        Generated.check(came.equals(large), "another value came back");
        System.out.println("large value: " + came.size() + " bytes came back");
    }

    private static void transaction(KV kv) throws Exception {
        ByteSequence key = bytes("greeting");
        var answer = kv.txn()
                .If(new Cmp(key, Cmp.Op.EQUAL, CmpTarget.value(bytes("hello"))))
                .Then(Op.get(key, GetOption.DEFAULT),
                        Op.put(key, bytes("goodbye"), PutOption.DEFAULT))
                .commit()
                .get();
        Generated.check(answer.isSucceeded(), "the comparison has failed");
        System.out.printf("transaction: succeeded at revision %d, greeting was %s%n",
                answer.getHeader().getRevision(),
                text(answer.getGetResponses().get(0).getKvs().get(0).getValue()));
    }

    private static void callsAtOnce(KV kv) throws Exception {
        ByteSequence value = bytes("v".repeat(1000));
        List<CompletableFuture<PutResponse>> calls = new ArrayList<>();
        for (int i = 0; i < Generated.CALLS; i++) {
            calls.add(kv.put(bytes(String.format("many/%04d", i)), value));
        }
        var revisions = new TreeSet<Long>();
        for (var call : calls) {
            revisions.add(call.get().getHeader().getRevision());
        }
        System.out.printf("calls at once: %d puts, revisions %d to %d%n",
                revisions.size(), revisions.first(), revisions.last());

        var isPrefix = GetOption.builder().isPrefix(true).build();
        List<KeyValue> found = kv.get(bytes("many/"), isPrefix).get().getKvs();
        int size = 0;
        for (int i = 0; i < found.size(); i++) {
            String key = text(found.get(i).getKey());
            Generated.check(
                    key.equals(String.format("many/%04d", i)), key + " came at place " + i);
            size += found.get(i).getValue().size();
        }
        System.out.printf("range: %d keys in order, %d bytes%n", found.size(), size);
    }

    /** A queue of a watcher's events. */
    private static final class Watched implements Watch.Listener {
        final BlockingQueue<String> events = new LinkedBlockingQueue<>();
        final CountDownLatch begun = new CountDownLatch(1);
        final CountDownLatch ended = new CountDownLatch(1);

        @Override
        public void onNext(WatchResponse answer) {
            begun.countDown();
            for (WatchEvent event : answer.getEvents()) {
                String key = text(event.getKeyValue().getKey()).replace("watched/", "");
                events.add(event.getEventType() == WatchEvent.EventType.PUT
                        ? "put " + key + " " + text(event.getKeyValue().getValue())
                        : "delete " + key);
            }
        }

        @Override
        public void onError(Throwable error) {
            events.add("error " + error);
        }

        @Override
        public void onCompleted() {
            ended.countDown();
        }
    }

    private static void watches(Client client, KV kv) throws Exception {
        var options = WatchOption.builder().withCreateNotify(true);
        Watched all = new Watched();
        Watched other = new Watched();
        var prefix = options.isPrefix(true).build();
        Watch.Watcher watcher = client.getWatchClient().watch(bytes("watched/"), prefix, all);
        client.getWatchClient().watch(bytes("watched/c"), options.isPrefix(false).build(), other);
        all.begun.await();
        other.begun.await();
        // The watches stay open during these calls.
        callsAtOnce(kv);
        kv.put(bytes("watched/a"), bytes("1")).get();
        kv.put(bytes("watched/b"), bytes("2")).get();
        kv.delete(bytes("watched/a")).get();
        System.out.printf("watch: %s, %s, %s%n",
                all.events.take(), all.events.take(), all.events.take());

        watcher.close();
        all.ended.await();
        kv.put(bytes("watched/c"), bytes("3")).get();
        System.out.println("cancelled watch: ended; another one saw " + other.events.take());
        Generated.check(all.events.isEmpty(), "an event after the end: " + all.events);
    }

    private static void lease(Client client, KV kv) throws Exception {
        var leases = client.getLeaseClient();
        var granted = leases.grant(9).get();
        var leased = PutOption.builder().withLeaseId(granted.getID()).build();
        kv.put(bytes("leased"), bytes("for a while"), leased).get();
        var kept = new LinkedBlockingQueue<Long>();
        var keeping = leases.keepAlive(granted.getID(),
                Observers.<LeaseKeepAliveResponse>observer(answer -> kept.add(answer.getTTL())));
        long first = kept.take();
        long second = kept.take();
        keeping.close();
        leases.revoke(granted.getID()).get();
        System.out.printf(
                "lease: %d seconds, kept alive with %d and %d, revoked, %d keys left%n",
                granted.getTTL(), first, second, kv.get(bytes("leased")).get().getCount());
    }

    /** Uses the server's lock service; other clients implement locks themselves. */
    private static void locks(Client client) throws Exception {
        var leases = client.getLeaseClient();
        long first = leases.grant(60).get().getID();
        long second = leases.grant(60).get().getID();
        var locks = client.getLockClient();
        ByteSequence held = locks.lock(bytes("lock"), first).get().getKey();
        Generated.check(text(held).equals("lock/" + Long.toHexString(first)), text(held));
        var waits = locks.lock(bytes("lock"), second);
        locks.unlock(held).get();
        Generated.check(!waits.get().getKey().equals(held), "two have one key");
    }

    private static void elections(Client client) throws Exception {
        long lease = client.getLeaseClient().grant(60).get().getID();
        var elections = client.getElectionClient();
        ByteSequence office = bytes("office");
        var leader = elections.campaign(office, lease, bytes("one")).get().getLeader();
        elections.proclaim(leader, bytes("two")).get();
        String seen = text(elections.leader(office).get().getKv().getValue());
        Generated.check(seen.equals("two"), "the leader is seen as " + seen);
        elections.resign(leader).get();
    }

    private static void failures(Client client, KV kv) throws Exception {
        var future = GetOption.builder().withRevision(1_000_000).build();
        for (CompletableFuture<?> call : List.of(
                kv.get(bytes("greeting"), future), client.getLeaseClient().revoke(12345))) {
            try {
                call.get();
                throw new AssertionError("the call has not failed");
            } catch (ExecutionException error) {
                Status status = Status.fromThrowable(error);
                System.out.printf(
                        "error: %d %s%n", status.getCode().value(), status.getDescription());
            }
        }
    }
}
