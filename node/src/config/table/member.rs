//! Member options: storage, listeners, Raft timing and request limits.

use super::{Field, Kind, OptionSpec, option};

const MEMBER: &str = "Member";

pub(super) const OPTIONS: &[OptionSpec] = &[
    option(
        MEMBER,
        "name",
        Field::Text(|c| &mut c.name),
        "default",
        "Name of this member. It must match the member's entry in --initial-cluster.",
    ),
    option(
        MEMBER,
        "data-dir",
        Field::Custom(Kind::Text),
        "<name>.revd",
        "Directory in which the member stores its data. Under the program name etcd, or after a \
         restore into it, the default is <name>.etcd, unless <name>.revd exists.",
    ),
    option(
        MEMBER,
        "wal-dir",
        Field::Custom(Kind::Text),
        "<data-dir>/member/revd/wal",
        "Separate directory for the WAL, ideally on a dedicated disk. The data directory keeps \
         a link to it. If the WAL was moved or copied, set this to its new directory.",
    ),
    option(
        MEMBER,
        "listen-peer-urls",
        Field::Urls(|c| &mut c.listen_peer_urls),
        "http://localhost:2380",
        "URLs to listen on for peer traffic. The host must be an IP address or localhost.",
    ),
    option(
        MEMBER,
        "listen-client-urls",
        Field::Urls(|c| &mut c.listen_client_urls),
        "http://localhost:2379",
        "URLs to listen on for client traffic, both gRPC and HTTP. The host must be an IP address \
         or localhost.",
    ),
    option(
        MEMBER,
        "listen-client-http-urls",
        Field::Urls(|c| &mut c.listen_client_http_urls),
        "",
        "URLs to listen on for HTTP client traffic. If set, --listen-client-urls serves only gRPC.",
    ),
    option(
        MEMBER,
        "listen-metrics-urls",
        Field::Urls(|c| &mut c.listen_metrics_urls),
        "",
        "Additional URLs to listen on that serve only /metrics and the health checks.",
    ),
    option(
        MEMBER,
        "listen-console-urls",
        Field::Urls(|c| &mut c.listen_console_urls),
        "",
        "URLs to serve the web console on. An address other than loopback needs https, and \
         authentication or client certificates.",
    ),
    option(
        MEMBER,
        "console-allow-writes",
        Field::Bool(|c| &mut c.console_allow_writes),
        "false",
        "Let the web console change keys, members and alarms, within its user's permissions.",
    ),
    option(
        MEMBER,
        "socket-reuse-port",
        Field::Bool(|c| &mut c.reuse_port),
        "false",
        "Set SO_REUSEPORT on the listeners, so that other processes can bind the same ports.",
    ),
    option(
        MEMBER,
        "heartbeat-interval",
        Field::Milliseconds(|c| &mut c.member.heartbeat_interval),
        "100",
        "Time between the leader's heartbeats, in milliseconds.",
    ),
    option(
        MEMBER,
        "election-timeout",
        Field::Milliseconds(|c| &mut c.member.election_timeout),
        "1000",
        "Time without a heartbeat after which a follower starts an election, in milliseconds. It \
         must be at least 5 times --heartbeat-interval, and at most 50000.",
    ),
    option(
        MEMBER,
        "fast-failover",
        Field::Custom(Kind::Bool),
        "true",
        "Replace a frozen or partitioned leader before the election timeout, after a silence that \
         adapts to the host. If --election-timeout is set, the default is false.",
    ),
    option(
        MEMBER,
        "write-batch-interval",
        Field::Duration(|c| &mut c.member.write_batch_interval),
        "0s",
        "How long the leader may delay a write to batch it with others, at most 250ms. It does so \
         only under a moderate load from many clients, which saves CPU time and disk writes, but \
         limits a client that waits for each response to one write per interval.",
    ),
    option(
        MEMBER,
        "quota-backend-bytes",
        Field::Bytes(|c| &mut c.reloadable.quota_backend_bytes),
        "0",
        "Storage quota in bytes. Exceeding it raises a NOSPACE alarm, which rejects writes that \
         add data. 0 means 2 GiB; a negative value disables the quota.",
    )
    .reloaded(),
    option(
        MEMBER,
        "enable-v2",
        Field::Bool(|c| &mut c.enable_v2),
        "false",
        "Also serve etcd's v2 API, including its discovery service for new clusters.",
    ),
    option(
        MEMBER,
        "max-txn-ops",
        Field::Number(Kind::Count, |c| &mut c.reloadable.max_txn_ops),
        "128",
        "Maximum number of operations in each branch of a transaction.",
    )
    .reloaded(),
    option(
        MEMBER,
        "max-request-bytes",
        Field::Number(Kind::Size, |c| &mut c.member.max_request_bytes),
        "1572864",
        "Maximum size of a write request, in bytes.",
    ),
    option(
        MEMBER,
        "grpc-keepalive-interval",
        Field::Duration(|c| &mut c.keepalive_interval),
        "2h0m0s",
        "Idle time after which the server pings a client to check that the connection is alive. 0 \
         disables the pings.",
    ),
    option(
        MEMBER,
        "grpc-keepalive-timeout",
        Field::Duration(|c| &mut c.keepalive_timeout),
        "20s",
        "Time to wait for the response to a keepalive ping before closing the connection. 0 \
         disables the pings.",
    ),
    option(
        MEMBER,
        "grpc-keepalive-min-time",
        Field::Duration(|c| &mut c.keepalive_min_time),
        "5s",
        "Minimum time between a client's keepalive pings. The third ping that comes too early \
         closes the connection.",
    ),
    option(
        MEMBER,
        "max-concurrent-streams",
        Field::Number(Kind::Count, |c| &mut c.max_concurrent_streams),
        "4294967295",
        "Maximum number of concurrent gRPC calls and streams on one client connection. 0 and the \
         default mean no limit.",
    ),
    option(
        MEMBER,
        "experimental-max-client-bytes",
        Field::Bytes(|c| &mut c.reloadable.max_client_bytes),
        "0",
        "Memory budget for the requests, responses and watches of all clients, in bytes. Near it, \
         large calls wait and stalled clients are disconnected. 0 means half of the machine's \
         memory; a negative value disables the limit.",
    )
    .reloaded()
    .revd_only(),
    option(
        MEMBER,
        "snapshot-catchup-entries",
        Field::Number(Kind::Count, |c| &mut c.member.catch_up_entries),
        "5000",
        "Number of applied entries kept in the Raft log, so that a slow follower can catch up \
         without a snapshot.",
    ),
    option(
        MEMBER,
        "snapshot-count",
        Field::Number(Kind::Count, |c| &mut c.member.checkpoint_entries),
        "10000",
        "Maximum number of applied entries between two checkpoints, which make the database file \
         durable. 0 means 10000.",
    ),
    option(
        MEMBER,
        "experimental-enable-lease-checkpoint",
        Field::Bool(|c| &mut c.member.lease_checkpoint),
        "false",
        "Replicate the remaining TTL of leases every 5 minutes, so that a new leader does not \
         reset them to their full TTL.",
    ),
    option(
        MEMBER,
        "feature-gates",
        Field::Custom(Kind::List),
        "",
        "etcd feature gates to turn on or off, such as LeaseCheckpoint=true. If the flag is \
         repeated, its values accumulate.",
    ),
];
