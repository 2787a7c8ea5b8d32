//! Tests TLS and mutual TLS on all ports of a real server, with openssl, curl, etcdctl and other
//! members as clients.

mod clients;

mod differential;

mod members;

mod migration;

mod peer_port;

mod ports;

mod proxies;

mod trust;

mod users;
