//! Cluster options: bootstrap, membership, live migration and discovery.

use super::{Field, Kind, OptionSpec, option};

const CLUSTERING: &str = "Clustering";
const SELF_MANAGED: &str = "Self-managed membership";
const MIGRATION: &str = "Live migration";
const DISCOVERY: &str = "Discovery";

pub(super) const OPTIONS: &[OptionSpec] = &[
    option(
        CLUSTERING,
        "initial-advertise-peer-urls",
        Field::Urls(|c| &mut c.initial_advertise_peer_urls),
        "http://localhost:2380",
        "Peer URLs to advertise to the other members. If not set, they are taken from this \
         member's entry in --initial-cluster, or else derived from --listen-peer-urls.",
    ),
    option(
        CLUSTERING,
        "initial-cluster",
        Field::Text(|c| &mut c.initial_cluster),
        "<name>=<initial-advertise-peer-urls>",
        "Initial members of the cluster, as name=url,name=url. A member with data uses it only to \
         find the others after its own URL has changed.",
    ),
    option(
        CLUSTERING,
        "initial-cluster-state",
        Field::Custom(Kind::ClusterState),
        "new",
        "'new' to bootstrap a cluster, or 'existing' to join a running one. Used only if the data \
         directory is empty.",
    ),
    option(
        CLUSTERING,
        "force-new-cluster",
        Field::Bool(|c| &mut c.member.force_new_cluster),
        "false",
        "Remove all other members and start as a single-member cluster, keeping this member's \
         data. Use it to recover after the quorum is permanently lost. Writes that this member \
         lacks are lost. It acts once, and again only after a start without it.",
    ),
    option(
        CLUSTERING,
        "strict-reconfig-check",
        Field::Bool(|c| &mut c.member.strict_reconfig_check),
        "true",
        "Reject membership changes that could cause a loss of quorum.",
    ),
    option(
        CLUSTERING,
        "pre-vote",
        Field::Bool(|c| &mut c.member.pre_vote),
        "true",
        "Run a Raft pre-vote before each election, so that a member that rejoins after a partition \
         does not depose the leader.",
    ),
    option(
        CLUSTERING,
        "max-learners",
        Field::Number(Kind::Count, |c| &mut c.reloadable.max_learners),
        "1",
        "Maximum number of learners (non-voting members) in the cluster.",
    )
    .reloaded(),
    option(
        CLUSTERING,
        "experimental-promote-learners",
        Field::Bool(|c| &mut c.member.promote_learners),
        "false",
        "While this member is the leader, promote learners automatically once they have caught up.",
    )
    .revd_only(),
    option(
        CLUSTERING,
        "read-replica",
        Field::Bool(|c| &mut c.member.read_replica),
        "false",
        "If this member is a learner, make it a read replica, which serves clients. It keeps that \
         role until it is promoted.",
    )
    .revd_only(),
    option(
        CLUSTERING,
        "experimental-hand-over-if-slow",
        Field::Bool(|c| &mut c.member.hand_over_if_slow),
        "true",
        "While this member is the leader, give up leadership if its disk, CPU or network keeps it \
         from making progress and the other members are healthy.",
    )
    .revd_only(),
    option(
        CLUSTERING,
        "leader-priority",
        Field::Integer(|c| &mut c.member.leader_priority),
        "0",
        "Leadership goes to a healthy voter with the highest priority. Give a small or distant \
         member a negative priority, so that it leads only when no other member can.",
    )
    .revd_only(),
    option(
        CLUSTERING,
        "initial-cluster-token",
        Field::Text(|c| &mut c.initial_cluster_token),
        "etcd-cluster",
        "Token from which the cluster and member IDs are derived at bootstrap. Use a unique one \
         for each cluster, so that clusters with the same URLs get different IDs.",
    ),
    option(
        SELF_MANAGED,
        "cluster-peers",
        Field::Custom(Kind::List),
        "",
        "Let the members found the cluster, replace lost members and resize it by themselves. One \
         peer URL that contains {ordinal}, one whose DNS name resolves to all members, or one for \
         each ordinal. --name, by default the host name, must end in the ordinal, from 0.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-size",
        Field::Custom(Kind::Count),
        "",
        "Number of members, from 1 to 9. The membership changes only while all agree on it.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-size-file",
        Field::Custom(Kind::Text),
        "",
        "File with the number of members, in place of --cluster-size. A change needs no restart.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-voters",
        Field::Custom(Kind::Count),
        "",
        "Maximum number of voters. The members with higher ordinals are read replicas. By default, \
         all members vote.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-secret-file",
        Field::Custom(Kind::Text),
        "",
        "File with a secret that all members share. Required unless the peers use mutual TLS.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-restore-from",
        Field::Custom(Kind::Text),
        "",
        "Snapshot to restore when the cluster is founded, a directory whose newest snapshot to \
         restore, or the URL of an archive. With an empty directory, the cluster starts empty.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-restore-bump-revision",
        Field::Custom(Kind::Count),
        "",
        "Raises the revision of a restored snapshot by exactly this much, and compacts the \
         history. With 0, revisions repeat. By default, the first leader raises the revision above \
         all that clients can have seen, and the history stays.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-restore-at",
        Field::Custom(Kind::Text),
        "latest",
        "The archived state to restore: a revision, a time with its date, or 'latest'. With \
         'latest' and an empty archive, the cluster starts empty.",
    )
    .revd_only(),
    option(
        SELF_MANAGED,
        "cluster-restore-timeline",
        Field::Custom(Kind::Text),
        "",
        "The timeline to restore, if the archive has several. By default, 'latest' uses the \
         newest one if all others had ended before it began. With a snapshot, the timeline in \
         --archive-url whose newer state to abandon.",
    )
    .revd_only(),
    option(
        MIGRATION,
        "follow",
        Field::Custom(Kind::Text),
        "",
        "Client URLs of the source etcd cluster. This cluster copies the source's data and \
         replicates its changes until cutover ('revctl take-over').",
    )
    .revd_only(),
    option(
        MIGRATION,
        "follow-cacert",
        Field::Custom(Kind::Text),
        "",
        "CA bundle for verifying the source cluster's certificates. The default is the system's \
         CAs.",
    )
    .revd_only(),
    option(
        MIGRATION,
        "follow-cert",
        Field::Custom(Kind::Text),
        "",
        "Client certificate for mutual TLS with the source cluster.",
    )
    .revd_only(),
    option(
        MIGRATION,
        "follow-key",
        Field::Custom(Kind::Text),
        "",
        "Private key for --follow-cert.",
    )
    .revd_only(),
    option(
        MIGRATION,
        "follow-user",
        Field::Custom(Kind::Text),
        "",
        "User for the source cluster, if it has authentication enabled. The user needs the root \
         role. Requires --follow-password-file.",
    )
    .revd_only(),
    option(
        MIGRATION,
        "follow-password-file",
        Field::Custom(Kind::Text),
        "",
        "File that contains the password of --follow-user.",
    )
    .revd_only(),
    option(
        CLUSTERING,
        "initial-election-tick-advance",
        Field::Bool(|c| &mut c.member.initial_election_tick_advance),
        "true",
        "Shorten the first election timeout after startup once a quorum is connected, so that a \
         leader is elected sooner.",
    ),
    option(
        CLUSTERING,
        "experimental-dns-wait",
        Field::Duration(|c| &mut c.dns_wait),
        "1m0s",
        "How long each bootstrap step retries DNS lookups whose records are missing or stale.",
    )
    .revd_only(),
    option(
        DISCOVERY,
        "discovery-endpoints",
        Field::Custom(Kind::List),
        "",
        "Client endpoints of an existing cluster that acts as the v3 discovery service. Requires \
         --discovery-token.",
    ),
    option(
        DISCOVERY,
        "discovery-token",
        Field::Custom(Kind::Text),
        "",
        "Token that identifies the new cluster at the v3 discovery service. The cluster size must \
         already be registered under it.",
    ),
    option(
        DISCOVERY,
        "discovery-cert",
        Field::Custom(Kind::Text),
        "",
        "Client certificate for mutual TLS with --discovery-endpoints.",
    ),
    option(
        DISCOVERY,
        "discovery-key",
        Field::Custom(Kind::Text),
        "",
        "Private key for --discovery-cert.",
    ),
    option(
        DISCOVERY,
        "discovery-cacert",
        Field::Custom(Kind::Text),
        "",
        "CA bundle for verifying the certificates of --discovery-endpoints. The default is the \
         system's CAs.",
    ),
    option(
        DISCOVERY,
        "discovery-user",
        Field::Custom(Kind::Text),
        "",
        "User for --discovery-endpoints, if that cluster has authentication enabled.",
    ),
    option(
        DISCOVERY,
        "discovery-password",
        Field::Custom(Kind::Secret),
        "",
        "Password of --discovery-user. Prefer ETCD_DISCOVERY_PASSWORD, which does not appear in \
         the process list.",
    ),
    option(
        DISCOVERY,
        "discovery-insecure-transport",
        Field::Custom(Kind::Bool),
        "true",
        "Connect without TLS to --discovery-endpoints that have no scheme. Setting it to false, or \
         setting any other discovery TLS flag, enables TLS.",
    ),
    option(
        DISCOVERY,
        "discovery-insecure-skip-tls-verify",
        Field::Custom(Kind::Bool),
        "false",
        "Do not verify the certificates of --discovery-endpoints. This is insecure.",
    ),
    option(
        DISCOVERY,
        "discovery",
        Field::Custom(Kind::Text),
        "",
        "Discovery URL of the new cluster at a v2 discovery service.",
    ),
    option(
        DISCOVERY,
        "discovery-proxy",
        Field::Custom(Kind::Text),
        "",
        "HTTP proxy for requests to the --discovery URL.",
    ),
    option(
        DISCOVERY,
        "discovery-dial-timeout",
        Field::Custom(Kind::Duration),
        "2s",
        "Timeout for connecting to --discovery-endpoints.",
    ),
    option(
        DISCOVERY,
        "discovery-request-timeout",
        Field::Custom(Kind::Duration),
        "5s",
        "Timeout for each request to --discovery-endpoints.",
    ),
    option(
        DISCOVERY,
        "discovery-srv",
        Field::Custom(Kind::Text),
        "",
        "DNS domain whose SRV records list the initial members. Set REVD_NAME_SERVER=ip:port to \
         use another DNS server than the system's.",
    ),
    option(
        DISCOVERY,
        "discovery-srv-name",
        Field::Custom(Kind::Text),
        "",
        "Suffix of the SRV service name, as in _etcd-server-<suffix>._tcp.<domain>.",
    ),
    option(
        CLUSTERING,
        "advertise-client-urls",
        Field::Urls(|c| &mut c.advertise_client_urls),
        "http://localhost:2379",
        "Client URLs to advertise in the member list. If not set, they are derived from \
         --listen-client-urls.",
    ),
];
