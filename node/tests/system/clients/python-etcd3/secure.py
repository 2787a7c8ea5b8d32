"""The session of ../expected-secure.txt with etcd3.

Arguments: the address, and the CA file for the server's certificate.

A client logs in once, when it is created, and its watches end with its connection. After the token
expires or the connection closes, the session needs a new client.
"""

import sys
import time

import etcd3
import grpc

ADDRESS, AUTHORITY = sys.argv[1:]


def say(*words):
    print(*words, flush=True)


def connect(password="wonder"):
    host, port = ADDRESS.split(":")
    return etcd3.client(host, int(port), ca_cert=AUTHORITY, user="ada", password=password)


def value(client):
    return client.get("a/1")[0].decode()


def failure(call):
    """The server's error message, as the client reports it."""
    try:
        call()
    except grpc.RpcError as error:
        return error.details()
    raise AssertionError("the call has not failed")


def connect_once_it_is_back():
    while True:
        try:
            return connect()
        except etcd3.exceptions.ConnectionFailedError as error:
            print("the server is not back:", error, file=sys.stderr)
        except grpc.RpcError as error:
            print("the server is not back:", error.details(), file=sys.stderr)
        time.sleep(0.05)


def watch_through_restart(client):
    following = client.get("a/1")[1].response_header.revision + 1
    events, _ = client.watch_prefix("a/", start_revision=following)
    say("watching")
    sys.stdin.readline()

    try:
        next(events)
        raise AssertionError("an event came from nowhere")
    except etcd3.exceptions.ConnectionFailedError as error:
        ended = error
    client.close()
    client = connect_once_it_is_back()
    client.put("a/2", "two")
    events, _ = client.watch_prefix("a/", start_revision=following)
    event = next(events)
    say(f"watch: {ended}; a new client: {event.key.decode()} is {event.value.decode()}")
    client.close()


def main():
    client = connect()
    client.put("a/1", "one")
    say("logged in: a/1 is", value(client))
    say("denied key:", failure(lambda: client.get("b")))
    say("wrong password:", failure(lambda: connect("wander")))

    time.sleep(4)
    ended = failure(lambda: client.get("a/1"))
    client.close()
    client = connect()
    say(f"token has ended: {ended}; a new client: a/1 is {value(client)}")
    watch_through_restart(client)
    say("closed")


main()
