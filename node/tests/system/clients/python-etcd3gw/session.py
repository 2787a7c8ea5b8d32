"""The session of ../expected-json.txt with etcd3gw, which uses the JSON gateway.

Argument: the address.
"""

import json
import sys

import etcd3gw


def say(*words):
    print(*words, flush=True)


def values(client):
    client.put("greeting", "hello")
    (value, found), = client.get("greeting", metadata=True)
    say(f"get: {value.decode()}, version {found['version']}, revision {found['mod_revision']}")
    say("create:", client.create("greeting", "again"), client.create("new", "one"))
    say("replace:", client.replace("greeting", "hello", "goodbye"), client.get("greeting"))
    large = bytes(i % 251 for i in range(1_000_000))
    client.put("large", large)
    assert client.get("large") == [large], "another value came back"
    say("large value:", len(large), "bytes came back")
    for name in ["b", "a", "c"]:
        client.put(f"many/{name}", name)
    found = client.get_prefix("many/", sort_order="descend", sort_target="key")
    say("range:", [value.decode() for value, _ in found])
    say("delete:", client.delete_prefix("many/"), client.delete("many/a"))


def watches(client):
    events, cancel = client.watch_prefix("seen/")
    client.put("seen/a", "1")
    client.put("seen/b", "2")
    client.delete("seen/a")
    for _ in range(3):
        event = next(events)
        kv = event["kv"]
        say("watch:", event.get("type", "PUT"), kv["key"].decode(), kv.get("value", b"").decode())
    cancel()


def leases(client):
    lease = client.lease(ttl=600)
    client.put("leased", "x", lease)
    say("lease:", lease.refresh(), lease.ttl() > 590, lease.keys(), client.get("leased"))
    lease.revoke()
    say("revoked:", lease.refresh(), client.get("leased"))
    with client.lock("door", ttl=600) as lock:
        other = client.lock("door", ttl=600)
        say("lock:", lock.is_acquired(), other.acquire(), lock.refresh())
    say("unlocked:", other.acquire(), other.release())


def failures(client):
    calls = {
        "no key": lambda: client.put("", "x"),
        "no lease": lambda: client.put("x", "x", etcd3gw.Lease(12345, client)),
        "future": lambda: client.get("greeting", revision=1_000_000),
    }
    for name, call in calls.items():
        try:
            call()
            say(name, "has not failed")
        except etcd3gw.exceptions.Etcd3Exception as error:
            said = json.loads(error.detail_text)
            say(f"{name}: {error}, {said['code']} {said['message']}")


def main():
    host, port = sys.argv[1].split(":")
    client = etcd3gw.client(host=host, port=int(port))
    say("members:", [member["name"] for member in client.members()], client.api_path)
    values(client)
    watches(client)
    leases(client)
    failures(client)
    say("closed")


main()
