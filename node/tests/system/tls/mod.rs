//! TLS on the ports of a real server, with openssl's client, etcdctl, and members among each other.

mod clients;

mod differential;

mod members;

mod migration;

mod peer_port;

mod ports;

mod proxies;

mod trust;

mod users;
