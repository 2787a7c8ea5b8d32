"""The session of ../expected.txt with grpcio, which uses the C core of gRPC."""

import queue
import sys

import grpc
from etcdserverpb import kv_pb2, kv_pb2_grpc, lease_pb2, lease_pb2_grpc, watch_pb2, watch_pb2_grpc
from mvccpb import kv_pb2 as mvcc

CALLS = 3000


class Requests:
    """The requests of a stream: what is put here is sent, until the end."""

    def __init__(self):
        self.queue = queue.SimpleQueue()

    def send(self, request):
        self.queue.put(request)

    def end(self):
        self.queue.put(None)

    def __iter__(self):
        return iter(self.queue.get, None)


def say(*words):
    print(*words, flush=True)


def values(kv):
    answer = kv.Put(kv_pb2.PutRequest(key=b"greeting", value=b"hello"))
    say("put: revision", answer.header.revision)
    found = kv.Range(kv_pb2.RangeRequest(key=b"greeting")).kvs[0]
    value = found.value.decode()
    say(f"get: {value}, version {found.version}, revision {found.mod_revision}")

    large = bytes(i % 251 for i in range(1_000_000))
    kv.Put(kv_pb2.PutRequest(key=b"large", value=large))
    came = kv.Range(kv_pb2.RangeRequest(key=b"large")).kvs[0].value
    assert came == large, "another value came back"
    say("large value:", len(came), "bytes came back")


def transaction(kv):
    is_hello = kv_pb2.Compare(
        key=b"greeting", target=kv_pb2.Compare.VALUE, result=kv_pb2.Compare.EQUAL, value=b"hello"
    )
    read = kv_pb2.RequestOp(request_range=kv_pb2.RangeRequest(key=b"greeting"))
    write = kv_pb2.RequestOp(request_put=kv_pb2.PutRequest(key=b"greeting", value=b"goodbye"))
    answer = kv.Txn(kv_pb2.TxnRequest(compare=[is_hello], success=[read, write]))
    assert answer.succeeded
    was = answer.responses[0].response_range.kvs[0].value.decode()
    say(f"transaction: succeeded at revision {answer.header.revision}, greeting was {was}")


def calls_at_once(kv):
    requests = [kv_pb2.PutRequest(key=b"many/%04d" % i, value=b"v" * 1000) for i in range(CALLS)]
    calls = [kv.Put.future(request) for request in requests]
    seen = {call.result().header.revision for call in calls}
    say(f"calls at once: {len(seen)} puts, revisions {min(seen)} to {max(seen)}")

    kvs = kv.Range(kv_pb2.RangeRequest(key=b"many/", range_end=b"many0")).kvs
    assert [found.key for found in kvs] == [request.key for request in requests]
    size = sum(len(found.value) for found in kvs)
    say(f"range: {len(kvs)} keys in order, {size} bytes")


def watch(requests, answers, key, end=b""):
    """Creates a watcher, and waits for the confirmation."""
    create = watch_pb2.WatchCreateRequest(key=key, range_end=end)
    requests.send(watch_pb2.WatchRequest(create_request=create))
    answer = next(answers)
    assert answer.created
    return answer.watch_id


def events(answers, watch_id, count):
    """Waits for the given number of events of one watcher, and describes them."""
    names = []
    while len(names) < count:
        answer = next(answers)
        assert answer.watch_id == watch_id
        for event in answer.events:
            key = event.kv.key.decode().removeprefix("watched/")
            is_put = event.type == mvcc.Event.PUT
            names.append(f"put {key} {event.kv.value.decode()}" if is_put else f"delete {key}")
    return ", ".join(names)


def watches(channel, kv):
    requests = Requests()
    answers = watch_pb2_grpc.WatchStub(channel).Watch(iter(requests))
    everything = watch(requests, answers, b"watched/", b"watched0")
    # The watch stays open during these calls.
    calls_at_once(kv)
    kv.Put(kv_pb2.PutRequest(key=b"watched/a", value=b"1"))
    kv.Put(kv_pb2.PutRequest(key=b"watched/b", value=b"2"))
    kv.DeleteRange(kv_pb2.DeleteRangeRequest(key=b"watched/a"))
    say("watch:", events(answers, everything, 3))

    other = watch(requests, answers, b"watched/c")
    cancel = watch_pb2.WatchCancelRequest(watch_id=everything)
    requests.send(watch_pb2.WatchRequest(cancel_request=cancel))
    answer = next(answers)
    assert answer.canceled and answer.watch_id == everything
    kv.Put(kv_pb2.PutRequest(key=b"watched/c", value=b"3"))
    say("cancelled watch: ended; another one saw", events(answers, other, 1))
    answers.cancel()


def lease(channel, kv):
    leases = lease_pb2_grpc.LeaseStub(channel)
    granted = leases.LeaseGrant(lease_pb2.LeaseGrantRequest(TTL=9))
    kv.Put(kv_pb2.PutRequest(key=b"leased", value=b"for a while", lease=granted.ID))
    requests = Requests()
    kept = leases.LeaseKeepAlive(iter(requests))
    times = []
    for _ in range(2):
        requests.send(lease_pb2.LeaseKeepAliveRequest(ID=granted.ID))
        times.append(next(kept).TTL)
    requests.end()
    leases.LeaseRevoke(lease_pb2.LeaseRevokeRequest(ID=granted.ID))
    left = len(kv.Range(kv_pb2.RangeRequest(key=b"leased")).kvs)
    first, second = times
    say(
        f"lease: {granted.TTL} seconds, kept alive with {first} and {second},",
        f"revoked, {left} keys left",
    )


def failure(call):
    """The code and the message with which a call fails."""
    try:
        call()
    except grpc.RpcError as error:
        return error.code().value[0], error.details()
    raise AssertionError("the call has not failed")


def failures(channel, kv):
    leases = lease_pb2_grpc.LeaseStub(channel)
    future = kv_pb2.RangeRequest(key=b"greeting", revision=1_000_000)
    say("error:", *failure(lambda: kv.Range(future)))
    say("error:", *failure(lambda: leases.LeaseRevoke(lease_pb2.LeaseRevokeRequest(ID=12345))))

    requests = Requests()
    answers = watch_pb2_grpc.WatchStub(channel).Watch(iter(requests), timeout=0.3)
    say("deadline:", failure(lambda: next(answers))[0])
    requests.end()


def compressed(kv):
    value = (b"again " * 100_000)[:100_000]
    request = kv_pb2.PutRequest(key=b"packed", value=value)
    kv.Put(request, compression=grpc.Compression.Gzip)
    came = kv.Range(kv_pb2.RangeRequest(key=b"packed")).kvs[0].value
    assert came == value, "another value came back"
    say("compressed:", len(came), "bytes came back")


def main():
    with grpc.insecure_channel(sys.argv[1]) as channel:
        kv = kv_pb2_grpc.KVStub(channel)
        values(kv)
        transaction(kv)
        watches(channel, kv)
        lease(channel, kv)
        failures(channel, kv)
        compressed(kv)
    say("closed")


main()
