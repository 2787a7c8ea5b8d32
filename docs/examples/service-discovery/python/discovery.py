"""Registers this instance of a service, and prints all instances whenever they change."""

import sys
import threading
import time
from collections.abc import Callable

import etcd3
import grpc

PREFIX = "/services/web/"
TTL_SECONDS = 5


def renew(lease: etcd3.Lease, on_end: Callable[[], None]) -> None:
    try:
        while lease.refresh()[0].TTL > 0:
            time.sleep(TTL_SECONDS / 3)
    finally:
        on_end()


def show(instances: dict[bytes, bytes]) -> None:
    print("instances:", b" ".join(sorted(instances.values())).decode(), flush=True)


def main(endpoint: str, name: str, address: str) -> None:
    host, port = endpoint.rsplit(":", 1)
    client = etcd3.client(host, int(port), timeout=TTL_SECONDS)
    # Without renewals, the key disappears at most 5 s after this process ends.
    lease = client.lease(TTL_SECONDS)
    client.put(PREFIX + name, address, lease)

    # The watch starts right after the revision of the list, so it misses no change.
    listed = client.get_prefix_response(PREFIX)
    instances = {kv.key: kv.value for kv in listed.kvs}
    show(instances)
    events, cancel = client.watch_prefix(PREFIX, start_revision=listed.header.revision + 1)
    threading.Thread(target=renew, args=(lease, cancel), daemon=True).start()
    for event in events:
        if isinstance(event, etcd3.events.PutEvent):
            instances[event.key] = event.value
        else:
            del instances[event.key]
        show(instances)
    sys.exit(f"cannot renew the lease of {name}; start it again")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit("usage: discovery.py ENDPOINT NAME ADDRESS")
    try:
        main(*sys.argv[1:])
    except (etcd3.exceptions.Etcd3Exception, grpc.RpcError) as error:
        sys.exit(f"a call to {sys.argv[1]} has failed: {error}")
