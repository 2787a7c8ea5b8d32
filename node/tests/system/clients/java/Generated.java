import com.google.protobuf.ByteString;
import io.etcd.jetcd.api.Compare;
import io.etcd.jetcd.api.DeleteRangeRequest;
import io.etcd.jetcd.api.Event;
import io.etcd.jetcd.api.KVGrpc;
import io.etcd.jetcd.api.KeyValue;
import io.etcd.jetcd.api.LeaseGrantRequest;
import io.etcd.jetcd.api.LeaseGrpc;
import io.etcd.jetcd.api.LeaseKeepAliveRequest;
import io.etcd.jetcd.api.LeaseKeepAliveResponse;
import io.etcd.jetcd.api.LeaseRevokeRequest;
import io.etcd.jetcd.api.PutRequest;
import io.etcd.jetcd.api.PutResponse;
import io.etcd.jetcd.api.RangeRequest;
import io.etcd.jetcd.api.RequestOp;
import io.etcd.jetcd.api.TxnRequest;
import io.etcd.jetcd.api.WatchCancelRequest;
import io.etcd.jetcd.api.WatchCreateRequest;
import io.etcd.jetcd.api.WatchGrpc;
import io.etcd.jetcd.api.WatchRequest;
import io.etcd.jetcd.api.WatchResponse;
import io.grpc.Channel;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.okhttp.OkHttpChannelBuilder;
import io.grpc.stub.StreamObserver;
import java.util.ArrayList;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** The session of ../expected.txt with generated classes over OkHttp's HTTP/2. */
final class Generated {
    static final int CALLS = 3000;

    private final Channel channel;
    private final KVGrpc.KVBlockingStub kv;

    Generated(Channel channel) {
        this.channel = channel;
        this.kv = KVGrpc.newBlockingStub(channel);
    }

    public static void main(String[] arguments) throws Exception {
        ManagedChannel channel =
                OkHttpChannelBuilder.forTarget(arguments[0]).usePlaintext().build();
        Generated session = new Generated(channel);
        session.values();
        session.transaction();
        session.watches();
        session.lease();
        session.failures();
        session.deadline();
        session.compressed();
        check(channel.shutdown().awaitTermination(1, TimeUnit.MINUTES), "calls are left over");
        System.out.println("closed");
    }

    static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise);
        }
    }

    static byte[] largeValue() {
        byte[] large = new byte[1_000_000];
        for (int i = 0; i < large.length; i++) {
            large[i] = (byte) (i % 251);
        }
        return large;
    }

    private static ByteString bytes(String text) {
        return ByteString.copyFromUtf8(text);
    }

    private static PutRequest put(String key, String value) {
        return PutRequest.newBuilder().setKey(bytes(key)).setValue(bytes(value)).build();
    }

    private static RangeRequest get(String key) {
        return RangeRequest.newBuilder().setKey(bytes(key)).build();
    }

    private void values() {
        System.out.println(
                "put: revision " + kv.put(put("greeting", "hello")).getHeader().getRevision());
        KeyValue found = kv.range(get("greeting")).getKvs(0);
        System.out.printf("get: %s, version %d, revision %d%n",
                found.getValue().toStringUtf8(), found.getVersion(), found.getModRevision());

        ByteString large = ByteString.copyFrom(largeValue());
        kv.put(PutRequest.newBuilder().setKey(bytes("large")).setValue(large).build());
        ByteString came = kv.range(get("large")).getKvs(0).getValue();
        check(came.equals(large), "another value came back");
        System.out.println("large value: " + came.size() + " bytes came back");
    }

    private void transaction() {
        var isHello = Compare.newBuilder()
                .setKey(bytes("greeting"))
                .setTarget(Compare.CompareTarget.VALUE)
                .setResult(Compare.CompareResult.EQUAL)
                .setValue(bytes("hello"));
        var answer = kv.txn(TxnRequest.newBuilder()
                .addCompare(isHello)
                .addSuccess(RequestOp.newBuilder().setRequestRange(get("greeting")))
                .addSuccess(RequestOp.newBuilder().setRequestPut(put("greeting", "goodbye")))
                .build());
        check(answer.getSucceeded(), "the comparison has failed");
        System.out.printf("transaction: succeeded at revision %d, greeting was %s%n",
                answer.getHeader().getRevision(),
                answer.getResponses(0).getResponseRange().getKvs(0).getValue().toStringUtf8());
    }

    private void callsAtOnce() throws Exception {
        String value = "v".repeat(1000);
        var calls = KVGrpc.newFutureStub(channel);
        var answers = new ArrayList<java.util.concurrent.Future<PutResponse>>();
        for (int i = 0; i < CALLS; i++) {
            answers.add(calls.put(put(String.format("many/%04d", i), value)));
        }
        var revisions = new TreeSet<Long>();
        for (var answer : answers) {
            revisions.add(answer.get().getHeader().getRevision());
        }
        System.out.printf("calls at once: %d puts, revisions %d to %d%n",
                revisions.size(), revisions.first(), revisions.last());

        var many = RangeRequest.newBuilder().setKey(bytes("many/")).setRangeEnd(bytes("many0"));
        List<KeyValue> found = kv.range(many.build()).getKvsList();
        int size = 0;
        for (int i = 0; i < found.size(); i++) {
            String key = found.get(i).getKey().toStringUtf8();
            check(key.equals(String.format("many/%04d", i)), key + " came at place " + i);
            size += found.get(i).getValue().size();
        }
        System.out.printf("range: %d keys in order, %d bytes%n", found.size(), size);
    }

    /** The responses of a stream, in a queue. */
    private static final class Answers<T> implements StreamObserver<T> {
        private final BlockingQueue<Object> queue = new LinkedBlockingQueue<>();

        @Override
        public void onNext(T answer) {
            queue.add(answer);
        }

        @Override
        public void onError(Throwable error) {
            queue.add(Status.fromThrowable(error));
        }

        @Override
        public void onCompleted() {
            queue.add(Status.OK);
        }

        @SuppressWarnings("unchecked")
        T next() throws InterruptedException {
            Object next = queue.take();
            check(!(next instanceof Status), "the stream has ended: " + next);
            return (T) next;
        }

        Status end() throws InterruptedException {
            Object next = queue.take();
            check(next instanceof Status, "an answer instead of the end: " + next);
            return (Status) next;
        }
    }

    /** Creates a watcher, and waits for the confirmation. */
    private static long watch(
            StreamObserver<WatchRequest> requests,
            Answers<WatchResponse> answers,
            String key,
            String end) throws InterruptedException {
        var create = WatchCreateRequest.newBuilder().setKey(bytes(key)).setRangeEnd(bytes(end));
        requests.onNext(WatchRequest.newBuilder().setCreateRequest(create).build());
        WatchResponse answer = answers.next();
        check(answer.getCreated(), "not the beginning of a watch: " + answer);
        return answer.getWatchId();
    }

    /** Waits for the given number of events of one watcher, and describes them. */
    private static String events(Answers<WatchResponse> answers, long id, int count)
            throws InterruptedException {
        List<String> names = new ArrayList<>();
        while (names.size() < count) {
            WatchResponse answer = answers.next();
            check(answer.getWatchId() == id, "an event of another watcher: " + answer);
            for (Event event : answer.getEventsList()) {
                String key = event.getKv().getKey().toStringUtf8().replace("watched/", "");
                names.add(event.getType() == Event.EventType.PUT
                        ? "put " + key + " " + event.getKv().getValue().toStringUtf8()
                        : "delete " + key);
            }
        }
        return String.join(", ", names);
    }

    private void watches() throws Exception {
        Answers<WatchResponse> answers = new Answers<>();
        StreamObserver<WatchRequest> requests = WatchGrpc.newStub(channel).watch(answers);
        long all = watch(requests, answers, "watched/", "watched0");
        // The watch stays open during these calls.
        callsAtOnce();
        kv.put(put("watched/a", "1"));
        kv.put(put("watched/b", "2"));
        kv.deleteRange(DeleteRangeRequest.newBuilder().setKey(bytes("watched/a")).build());
        System.out.println("watch: " + events(answers, all, 3));

        long other = watch(requests, answers, "watched/c", "");
        var cancel = WatchCancelRequest.newBuilder().setWatchId(all);
        requests.onNext(WatchRequest.newBuilder().setCancelRequest(cancel).build());
        WatchResponse answer = answers.next();
        check(answer.getCanceled() && answer.getWatchId() == all, "not the end: " + answer);
        kv.put(put("watched/c", "3"));
        System.out.println(
                "cancelled watch: ended; another one saw " + events(answers, other, 1));
        requests.onError(Status.CANCELLED.asException());
        check(answers.end().getCode() == Status.Code.CANCELLED, "the stream was not cancelled");
    }

    private void lease() throws InterruptedException {
        var leases = LeaseGrpc.newBlockingStub(channel);
        var granted = leases.leaseGrant(LeaseGrantRequest.newBuilder().setTTL(9).build());
        kv.put(put("leased", "for a while").toBuilder().setLease(granted.getID()).build());
        Answers<LeaseKeepAliveResponse> kept = new Answers<>();
        var requests = LeaseGrpc.newStub(channel).leaseKeepAlive(kept);
        var keep = LeaseKeepAliveRequest.newBuilder().setID(granted.getID()).build();
        requests.onNext(keep);
        long first = kept.next().getTTL();
        requests.onNext(keep);
        long second = kept.next().getTTL();
        requests.onCompleted();
        check(kept.end().isOk(), "the stream has not ended well");
        leases.leaseRevoke(LeaseRevokeRequest.newBuilder().setID(granted.getID()).build());
        System.out.printf(
                "lease: %d seconds, kept alive with %d and %d, revoked, %d keys left%n",
                granted.getTTL(), first, second, kv.range(get("leased")).getKvsCount());
    }

    private void failures() {
        var leases = LeaseGrpc.newBlockingStub(channel);
        var future = get("greeting").toBuilder().setRevision(1_000_000).build();
        var missing = LeaseRevokeRequest.newBuilder().setID(12345).build();
        List<Runnable> calls = List.of(() -> kv.range(future), () -> leases.leaseRevoke(missing));
        for (Runnable call : calls) {
            try {
                call.run();
                throw new AssertionError("the call has not failed");
            } catch (StatusRuntimeException error) {
                Status status = error.getStatus();
                System.out.printf(
                        "error: %d %s%n", status.getCode().value(), status.getDescription());
            }
        }
    }

    void deadline() throws InterruptedException {
        Answers<WatchResponse> answers = new Answers<>();
        WatchGrpc.newStub(channel)
                .withDeadlineAfter(300, TimeUnit.MILLISECONDS)
                .watch(answers);
        System.out.println("deadline: " + answers.end().getCode().value());
    }

    void compressed() {
        PutRequest request = put("packed", "again ".repeat(100_000).substring(0, 100_000));
        kv.withCompression("gzip").put(request);
        ByteString came = kv.range(get("packed")).getKvs(0).getValue();
        check(came.equals(request.getValue()), "another value came back");
        System.out.println("compressed: " + came.size() + " bytes came back");
    }
}
