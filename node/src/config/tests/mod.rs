//! Tests of [`Config::read`]: flag syntax, values, and the rules between options.

mod config_file;
mod variables;

use std::time::Duration;

use revd_server::config::Spans;

use super::*;

fn read_with(arguments: &[&str], environment: &[(&str, &str)]) -> Result<Parsed, Stop> {
    let arguments = arguments.iter().map(OsString::from);
    let environment = environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Config::read(arguments, environment)
}

fn read(arguments: &[&str]) -> Config {
    read_with(arguments, &[]).unwrap().config
}

fn rejection(arguments: &[&str]) -> String {
    rejection_with(arguments, &[])
}

fn rejection_with(arguments: &[&str], environment: &[(&str, &str)]) -> String {
    match read_with(arguments, environment) {
        Err(Stop::Refused(error)) => error.to_string(),
        other => panic!("{arguments:?} should be rejected with exit code 1, not {other:?}"),
    }
}

fn usage_error(arguments: &[&str]) -> String {
    match read_with(arguments, &[]) {
        Err(Stop::Usage(message)) => message,
        other => panic!("{arguments:?} should be a usage error, not {other:?}"),
    }
}

#[test]
fn no_flag_gives_the_defaults() {
    assert_eq!(read(&[]), Config::default());
}

#[test]
fn every_flag_is_read() {
    let config = read(&[
        "--name=a",
        "--data-dir=/d",
        "--listen-client-urls=http://127.0.0.1:1",
        "--advertise-client-urls=http://example.com:1",
        "--listen-peer-urls=http://127.0.0.1:2",
        "--listen-metrics-urls=http://127.0.0.1:3",
        "--listen-console-urls=http://127.0.0.1:44",
        "--console-allow-writes",
        "--initial-advertise-peer-urls=http://example.com:2",
        "--initial-cluster=a=http://example.com:2",
        "--initial-cluster-state=existing",
        "--initial-cluster-token=t",
        "--force-new-cluster",
        "--strict-reconfig-check=false",
        "--max-learners=2",
        "--experimental-promote-learners",
        "--read-replica",
        "--experimental-hand-over-if-slow=false",
        "--leader-priority=-3",
        "--log-level=debug",
        "--logger=zap",
        "--log-format=console",
        "--metrics=extensive",
        "--max-request-bytes=10",
        "--max-txn-ops=11",
        "--heartbeat-interval=12",
        "--election-timeout=60",
        "--quota-backend-bytes=14",
        "--warning-apply-duration=16ms",
        "--warning-unary-request-duration=17ms",
        "--grpc-keepalive-interval=18s",
        "--grpc-keepalive-timeout=0",
        "--max-concurrent-streams=19",
        "--experimental-max-client-bytes=20",
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=15",
        "--snapshot-catchup-entries=16",
        "--experimental-enable-lease-checkpoint",
        "--listen-client-http-urls=http://127.0.0.1:4",
        "--socket-reuse-port",
        "--snapshot-count=21",
        "--pre-vote=false",
        "--compaction-batch-limit=22",
        "--compaction-sleep-interval=23ms",
        "--cors=https://a,https://b",
        "--host-whitelist=c",
        "--enable-pprof",
        "--enable-v2",
        "--watch-progress-notify-interval=24s",
        "--corrupt-check-time=25m",
        "--unsafe-no-fsync",
        "--enable-distributed-tracing",
        "--distributed-tracing-address=d:1",
        "--distributed-tracing-service-name=e",
        "--distributed-tracing-instance-id=f",
        "--distributed-tracing-sampling-rate=26",
    ]);
    let urls = |text: &str| Urls::parse(text).unwrap();
    let mut expected = read(&[]);
    expected.server.extensive_metrics = true;
    expected.server.name = "a".into();
    expected.server.data_dir = "/d".into();
    expected.server.listen_client_urls = urls("http://127.0.0.1:1");
    expected.server.advertise_client_urls = urls("http://example.com:1");
    expected.server.listen_peer_urls = urls("http://127.0.0.1:2");
    expected.server.listen_console_urls = urls("http://127.0.0.1:44");
    expected.server.console_allow_writes = true;
    expected.server.listen_metrics_urls = urls("http://127.0.0.1:3");
    expected.server.initial_advertise_peer_urls = urls("http://example.com:2");
    expected.server.initial_cluster = "a=http://example.com:2".into();
    expected.server.is_initial_cluster_set = true;
    expected.server.initial_cluster_state = ClusterState::Existing;
    expected.server.initial_cluster_token = "t".into();
    expected.server.member.force_new_cluster = true;
    expected.server.member.strict_reconfig_check = false;
    expected.server.reloadable.max_learners = 2;
    expected.server.member.promote_learners = true;
    expected.server.member.read_replica = true;
    expected.server.enable_v2 = true;
    expected.server.member.hand_over_if_slow = false;
    expected.server.member.leader_priority = -3;
    expected.log = log::Settings { level: log::Level::Debug, format: log::Format::Console };
    expected.server.member.max_request_bytes = 10;
    expected.server.reloadable.max_txn_ops = 11;
    expected.server.member.heartbeat_interval = Duration::from_millis(12);
    expected.server.member.election_timeout = Duration::from_millis(60);
    expected.server.member.fast_failover = Some(false);
    expected.server.reloadable.quota_backend_bytes = 14;
    expected.server.member.warning_apply = Duration::from_millis(16);
    expected.server.warning_request = Duration::from_millis(17);
    expected.server.keepalive_interval = Duration::from_secs(18);
    expected.server.keepalive_timeout = Duration::ZERO;
    expected.server.max_concurrent_streams = 19;
    expected.server.reloadable.max_client_bytes = 20;
    expected.server.reloadable.auto_compaction =
        AutoCompaction::new(CompactionMode::Revision, "15").unwrap();
    expected.server.member.catch_up_entries = 16;
    expected.server.member.lease_checkpoint = true;
    expected.server.listen_client_http_urls = urls("http://127.0.0.1:4");
    expected.server.reuse_port = true;
    expected.server.member.checkpoint_entries = 21;
    expected.server.member.pre_vote = false;
    expected.server.member.compaction_batch = 22;
    expected.server.reloadable.compaction_pause = Duration::from_millis(23);
    expected.server.cors = vec!["https://a".into(), "https://b".into()];
    expected.server.host_whitelist = vec!["c".into()];
    expected.server.profiling = true;
    expected.server.watch_progress_interval = Duration::from_secs(24);
    expected.server.member.comparison_interval = Duration::from_secs(25 * 60);
    expected.server.member.without_sync = true;
    expected.server.spans = Some(Spans {
        address: "d:1".into(),
        service_name: "e".into(),
        instance_id: "f".into(),
        sampling_rate: 26,
    });
    assert_eq!(config, expected);
}

#[test]
fn one_dash_or_two_with_a_space_or_an_equals_sign() {
    for arguments in [["-name", "x"], ["--name", "x"]] {
        assert_eq!(read(&arguments).server.name, "x");
    }
    for argument in ["-name=x", "--name=x"] {
        assert_eq!(read(&[argument]).server.name, "x");
    }
}

#[test]
fn a_value_may_look_like_a_flag() {
    assert_eq!(read(&["--name", "--data-dir"]).server.name, "--data-dir");
    assert_eq!(read(&["-quota-backend-bytes", "-1"]).server.reloadable.quota_backend_bytes, -1);
    assert_eq!(read(&["--initial-cluster-token="]).server.initial_cluster_token, "");
}

#[test]
fn the_last_of_two_equal_flags_wins() {
    assert_eq!(read(&["--name=a", "-name", "b"]).server.name, "b");
}

#[test]
fn positional_arguments_are_rejected() {
    assert_eq!(rejection(&["foo"]), "'foo' is not a valid flag; see 'revd --help'");
    assert_eq!(rejection(&["--version=false", "false"]), rejection(&["false"]));
    assert_eq!(rejection(&["--", "--name"]), "'--name' is not a valid flag; see 'revd --help'");
    let late = rejection(&["--name=a", "gateway", "start"]);
    assert_eq!(
        late,
        "the command 'gateway' must be the first argument, as in 'revd gateway start'"
    );
    assert_eq!(read(&["--"]), Config::default());
}

#[test]
fn help_and_version_do_not_start_a_server() {
    for argument in ["-h", "-help", "--help"] {
        assert!(matches!(read_with(&[argument], &[]), Err(Stop::Help)), "{argument}");
    }
    for argument in ["-version", "--version", "--version=true"] {
        assert!(matches!(read_with(&[argument], &[]), Err(Stop::Version)), "{argument}");
    }
    assert_eq!(read(&["--version=false"]), Config::default());
    let text = version();
    assert!(text.starts_with("revd "), "{text}");
    assert_eq!(text.lines().nth(1), Some("etcd Version: 3.7.0"));
    assert_eq!(text.lines().count(), 5);
}

#[test]
fn help_lists_every_flag_with_its_default_and_every_value_format() {
    // Undo the line wrapping, which depends on the width of the terminal.
    let text = help().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.starts_with("revd is a strongly consistent key-value store"), "{text}");
    for option in table::options() {
        assert!(text.contains(&format!("--{}", option.name)), "{}", option.name);
    }
    assert!(text.contains("[default: http://localhost:2379]"));
    for (_, name, description, example) in value::FORMATS {
        assert!(text.contains(&format!("{description}, such as {example}")), "{name}");
    }
    assert!(!text.contains("raft-read-timeout"), "options without effect are left out");
}

#[test]
fn unknown_flags_and_bad_values_are_usage_errors() {
    assert!(usage_error(&["--bogus"]).contains("'--bogus'"));
    assert!(usage_error(&["-bogus=1"]).contains("'--bogus'"));
    assert!(usage_error(&["--name"]).contains("'--name"));
    assert!(usage_error(&["---name=x"]).contains("bad flag syntax"));
    assert!(usage_error(&["--version=maybe"]).contains("true or false"));
    for argument in [
        "--heartbeat-interval=abc",
        "--max-txn-ops=-1",
        "--quota-backend-bytes=much",
        "--initial-cluster-state=old",
        "--log-level=loud",
        "--warning-apply-duration=soon",
        "--listen-client-urls=foo",
        "--advertise-client-urls=http://a:1/x",
    ] {
        let name = argument.split('=').next().unwrap();
        assert!(usage_error(&[argument]).contains(name), "{argument}");
    }
    // Flags are checked in order, so an unknown flag in front of `--help` is an error.
    assert!(usage_error(&["--bogus", "--help"]).contains("'--bogus'"));
}

#[test]
fn tls_options_come_from_flags_variables_and_file_sections() {
    let flags = ["--cert-file=a", "--key-file=b", "--client-cert-auth", "--tls-min-version=TLS1.3"];
    let flags =
        [&flags[..], &["--trusted-ca-file=c", "--listen-client-urls=https://0.0.0.0:1"]].concat();
    let parsed = read_with(&flags, &[("ETCD_PEER_AUTO_TLS", "true")]).unwrap();
    let (client, peer) = (&parsed.config.server.client_tls, &parsed.config.server.peer_tls);
    assert_eq!((&*client.cert_file, &*client.key_file, client.client_cert_auth), ("a", "b", true));
    assert!(peer.auto_tls && parsed.config.server.tls.min_version == "TLS1.3");
    let file = "\
client-transport-security: {cert-file: a, key-file: b, trusted-ca-file: g, allowed-cn: [c, d]}
peer-transport-security: {cert-file: a, key-file: b, trusted-ca-file: g, allowed-hostname: [e]}
listen-peer-urls: https://0.0.0.0:2
client-crl-file: f
self-signed-cert-validity: 0
cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
listen-client-urls: https://0.0.0.0:1
";
    let config = read_file(file).unwrap().config;
    assert_eq!(config.server.client_tls.allowed_cn, ["c", "d"]);
    assert_eq!(config.server.peer_tls.allowed_hostname, ["e"]);
    assert_eq!(
        (&*config.server.client_tls.crl_file, config.server.self_signed_cert_validity),
        ("f", 1)
    );
    assert!(config.server.advertise_client_urls.to_string().starts_with("https://"));
}

#[test]
fn conflicting_tls_options_are_rejected_by_name() {
    for (flags, expected) in [
        (&["--listen-client-urls=https://127.0.0.1:1"][..], "set --cert-file and --key-file, or"),
        (&["--peer-key-file=b"], "--peer-key-file is set, but --peer-cert-file is not"),
        (
            &["--tls-min-version=TLS1.3", "--cipher-suites=a"],
            "--cipher-suites applies only to TLS1.2",
        ),
        (&["--cipher-suites=a"], "unexpected TLS cipher suite \"a\""),
        (&["--auto-tls", "--self-signed-cert-validity=0"], "should be greater than 0"),
        (
            &["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b"],
            "--peer-cert-allowed-cn and --peer-cert-allowed-hostname cannot both be set",
        ),
    ] {
        let found = rejection(flags);
        assert!(found.contains(expected), "{flags:?}: {found}");
    }
}

#[test]
fn disabled_security_options_cause_no_warning() {
    let off = ["--client-cert-auth=false", "--auth-token=simple", "--cert-file", ""];
    let notices = read_with(&off, &[]).unwrap().notices;
    assert!(
        notices.iter().all(|n| *n == Notice::DefaultName || matches!(n, Notice::DefaultDataDir(_)))
    );
}

#[test]
fn the_discovery_password_is_used_verbatim_and_never_shown() {
    let password = " 'a b' ";
    let variables = [("ETCD_DISCOVERY_PASSWORD", password)];
    let config = read_with(&["--discovery-user=ada"], &variables).unwrap().config;
    let user = config.server.registry_user.clone().unwrap();
    assert_eq!((user.name.as_str(), user.password.as_str()), ("ada", password));
    assert!(!format!("{config:?}").contains("a b"));
    let file = "discovery-config: {client: {auth: {username: ada, password: 1234}}}";
    let user = read_file(file).unwrap().config.server.registry_user.clone().unwrap();
    assert_eq!(user.password, "1234");
    let twice =
        file_rejection("discovery-password: a\ndiscovery-config: {client: {auth: {password: b}}}");
    assert!(twice.contains("=*** and") && twice.contains("=*** contradict"), "{twice}");
    let checked = read_with(&["--check-config", "--discovery-user=ada"], &variables);
    let Err(Stop::Checked { report, .. }) = checked else { panic!("no report") };
    assert!(report.contains("***") && !report.contains("a b"), "{report}");
    let flags = ["revd", "--discovery-password", "a", "-discovery-password=b", "--name=c", "d"];
    let shown = ["revd", "--discovery-password", "***", "-discovery-password=***", "--name=c", "d"];
    assert_eq!(visible(flags.map(str::to_owned)), shown);
    assert!(rejection(&["--discovery-user=a"]).ends_with("--discovery-password is missing"));
    assert!(rejection(&["--discovery-password=a"]).ends_with("--discovery-user is missing"));
}

/// A value of each kind that is not the default of any option.
fn example(kind: value::Kind) -> &'static str {
    value::format_of(kind).2
}

#[test]
fn every_etcd_flag_and_variable_is_accepted() {
    let special = [
        "version",
        "check-config",
        "proxy",
        "config-file",
        "runtime-config-file",
        "feature-gates",
        "logger",
    ];
    let texts = ["metrics", "log-format", "auto-compaction-mode", "auto-compaction-retention"];
    for name in options::names() {
        if special.contains(&name) || texts.contains(&name) {
            continue;
        }
        // These options require another one.
        let is_half = name.ends_with("cert-file") || name.ends_with("key-file");
        let is_half = is_half || name.contains("discovery") || name.starts_with("follow-");
        // `config::self_managed` and `config::archive` test these in their valid combinations.
        let is_half = is_half || name.starts_with("cluster-") || name.starts_with("archive-");
        if is_half || name.ends_with("checkpoint-persist") || name == "console-allow-writes" {
            continue;
        }
        let text = match name {
            "election-timeout" => "1s",
            "heartbeat-interval" | "write-batch-interval" => "100ms",
            "listen-console-urls" => "http://127.0.0.1:1",
            "cipher-suites" => "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "tls-min-version" | "tls-max-version" => "TLS1.3",
            _ => example(options::kind(name)),
        };
        let flag = format!("--{name}={text}");
        // An option of TLS needs a listener with TLS, and most need a CA.
        let is_tls = table::options().any(|it| it.name == name && it.group == "TLS");
        let tls = "--listen-client-urls=https://0.0.0.0:1 --listen-peer-urls=https://0.0.0.0:2 \
                   --cert-file=a --key-file=a --trusted-ca-file=a \
                   --peer-cert-file=a --peer-key-file=a --peer-trusted-ca-file=a";
        let is_other = |it: &&str| is_tls && !it.starts_with(&format!("--{name}="));
        let others = Vec::from_iter(tls.split(' ').filter(is_other));
        assert!(read_with(&[&others[..], &[&flag]].concat(), &[]).is_ok(), "{flag}");
        assert!(read_with(&others, &[(&options::variable(name), text)]).is_ok(), "{name}");
    }
}

#[test]
fn options_without_effect_are_reported_in_one_notice() {
    let v2v3 = "--experimental-enable-v2v3=/v2";
    let flags = ["--max-wals=7", v2v3, "--backend-batch-limit=0", "--max-snapshots=5"];
    let parsed = read_with(&flags, &[("ETCD_RAFT_READ_TIMEOUT", "1s")]).unwrap();
    let expected = Notice::WithoutEffect {
        meaningless: vec!["--max-wals".into(), "ETCD_RAFT_READ_TIMEOUT".into()],
        not_built: vec!["--experimental-enable-v2v3".into()],
    };
    assert!(parsed.notices.contains(&expected), "{:?}", parsed.notices);
}

#[test]
fn hash_check_time_and_local_address_have_an_effect() {
    let interval = |flag| read(&[flag]).server.member.comparison_interval.as_secs();
    assert_eq!(interval("--experimental-compact-hash-check-time=5s"), 5);
    assert_eq!(interval("--compact-hash-check-time=1h"), 60);
    let urls = "--initial-advertise-peer-urls=http://127.0.0.1:1,http://192.0.2.1:1,http://a:1";
    assert_eq!(read(&[urls]).server.peer_source_address, None);
    let config = read(&[urls, "--feature-gates=SetMemberLocalAddr=true"]);
    assert_eq!(config.server.peer_source_address, Some([192, 0, 2, 1].into()));
}

#[test]
fn legacy_names_set_their_replacements() {
    let config = read(&["--experimental-watch-progress-notify-interval=5s", "--debug"]);
    assert_eq!(config.server.watch_progress_interval, Duration::from_secs(5));
    assert_eq!(config.log.level, log::Level::Debug);
    let both = ["--experimental-max-learners=2", "--max-learners=3"];
    let message = rejection(&both);
    assert!(message.contains("contradict each other"), "{message}");
    assert!(message.contains("--experimental-max-learners=2"), "{message}");
    assert_eq!(read(&["--experimental-max-learners=3", both[1]]).server.reloadable.max_learners, 3);
    assert!(rejection(&["--proxy=on"]).starts_with("--proxy=on: the v2 proxy"));
    assert_eq!(read(&["--proxy=off"]), Config::default());
}

#[test]
fn feature_gates_accumulate() {
    let twice =
        ["--feature-gates=LeaseCheckpoint=true", "--feature-gates", "CompactHashCheck=true"];
    assert!(read(&twice).server.member.lease_checkpoint);
    let old = ["--experimental-initial-corrupt-check=true", twice[0]];
    let parsed = read_with(&old, &[("ETCD_FEATURE_GATES", "NewThing=true")]).unwrap();
    assert!(parsed.config.server.member.lease_checkpoint);
    assert!(parsed.notices.contains(&Notice::UnknownGates(vec!["NewThing".into()])));
    assert!(
        !read(&["--feature-gates=AllAlpha=true,LeaseCheckpoint=false"])
            .server
            .member
            .lease_checkpoint
    );
    assert!(rejection(&["--feature-gates=LeaseCheckpoint"]).contains("Name=true"));
    assert!(rejection(&["--feature-gates=LeaseCheckpointPersist=true"]).contains("requires"));
}

#[test]
fn flags_that_etcd_ignores_are_ignored_with_a_warning() {
    let parsed = read_with(&["--force", "--vv"], &[]).unwrap();
    assert_eq!(parsed.config, Config::default());
    assert!(parsed.notices.contains(&Notice::IgnoredFlag("force".into())));
}

#[test]
fn advertised_urls_are_derived_from_the_listeners_and_the_initial_cluster() {
    let config = read(&["--listen-client-urls=http://127.0.0.1:1,http://10.0.0.1:1"]);
    assert_eq!(config.server.advertise_client_urls.to_string(), "http://10.0.0.1:1");
    let config =
        read(&["--listen-client-urls=http://127.0.0.1:1", "--listen-peer-urls=http://[::1]:2"]);
    assert_eq!(config.server.advertise_client_urls.to_string(), "http://127.0.0.1:1");
    assert_eq!(config.server.initial_cluster, "default=http://[::1]:2");
    let cluster = "--initial-cluster=a=http://a.lan:2380,b=http://b.lan:2380";
    let config = read(&["--name=b", "--listen-peer-urls=http://0.0.0.0:2380", cluster]);
    assert_eq!(config.server.initial_advertise_peer_urls.to_string(), "http://b.lan:2380");
    let listen = "--listen-client-urls=http://127.0.0.1:1";
    assert!(read(&[listen, "--advertise-client-urls="]).server.advertise_client_urls.is_empty());
}

#[test]
fn listen_urls_need_an_ip_address_or_a_unix_socket() {
    let listen = |url: &str| rejection(&[&format!("--listen-peer-urls={url}")]);
    assert_eq!(
        listen("http://example.com:1"),
        "expected IP in URL for binding (http://example.com:1)"
    );
    assert_eq!(read(&["--listen-peer-urls=unix://x"]).server.listen_peer_urls.len(), 1);
    assert_eq!(listen(""), "--listen-peer-urls must not be empty");
}

#[test]
fn advertised_urls_need_a_host() {
    let message = rejection(&["--initial-advertise-peer-urls=http://:2380"]);
    assert_eq!(message, "--initial-advertise-peer-urls 'http://:2380' must be \"host:port\"");
    assert!(rejection(&["--advertise-client-urls=http://:2379"]).contains("must be"));
    assert_eq!(read(&["--advertise-client-urls=unix://x"]).server.advertise_client_urls.len(), 1);
}

#[test]
fn an_election_timeout_turns_the_default_of_fast_failover_off() {
    assert!(read(&[]).server.member.has_fast_failover());
    assert!(!read(&["--fast-failover=false"]).server.member.has_fast_failover());
    assert!(!read(&["--election-timeout=1000"]).server.member.has_fast_failover());
    assert!(
        read(&["--election-timeout=5000", "--fast-failover"]).server.member.has_fast_failover()
    );
}

#[test]
fn heartbeat_interval_and_election_timeout_are_validated() {
    let timing = |heartbeat: &str, election: &str| {
        rejection(&["--heartbeat-interval", heartbeat, "--election-timeout", election])
    };
    assert_eq!(timing("0", "1000"), "--heartbeat-interval must be >0 (set to 0ms)");
    assert_eq!(timing("100", "0"), "--election-timeout must be >0 (set to 0ms)");
    assert!(timing("100", "499").contains("at least as 5 times"));
    assert!(timing("100", "50001").contains("is too long"));
    let config = read(&["--heartbeat-interval=100", "--election-timeout=50000"]);
    assert_eq!(config.server.member.request_timeout(), Duration::from_secs(105));
}

#[test]
fn invalid_logging_metrics_and_tracing_values_are_rejected() {
    assert!(rejection(&["--logger=log4j"]).starts_with("unknown logger option \"log4j\""));
    assert!(rejection(&["--metrics=all"]).starts_with("unknown --metrics value"));
    assert!(rejection(&["--log-format=xml"]).starts_with("unknown log format"));
    let too_many = ["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=1000001"];
    assert!(rejection(&too_many).contains("between 0 and 1000000"));
    assert!(
        rejection(&["--log-outputs=a.log,b.log", "--enable-log-rotation"]).contains("one file")
    );
}

#[test]
fn the_name_determines_the_default_data_directory_and_initial_cluster() {
    let config = read(&["--name=x", "--initial-advertise-peer-urls=http://a:1,http://a:2"]);
    assert_eq!(config.server.data_dir, PathBuf::from("x.revd"));
    assert_eq!(config.server.initial_cluster, "x=http://a:1,x=http://a:2");
    let config = read(&["--initial-advertise-peer-urls=http://a:1"]);
    assert_eq!(config.server.initial_cluster, "default=http://a:1");
}

#[test]
fn a_wildcard_listener_advertises_a_routable_address() {
    let config = read(&["--listen-peer-urls=http://0.0.0.0:7"]);
    let advertised = config.server.initial_advertise_peer_urls.to_string();
    // A machine without a default route keeps the default URL.
    if advertised != "http://localhost:2380" {
        assert!(advertised.ends_with(":7"), "{advertised}");
        assert_eq!(config.server.initial_cluster, format!("default={advertised}"));
    }
}

#[test]
fn rule_7_10_7_11_auto_compaction_retention_depends_on_the_mode() {
    use revd_replica::Retain;
    let retain = |arguments: &[&str]| read(arguments).server.reloadable.auto_compaction.retain();
    assert_eq!(retain(&[]), None);
    assert_eq!(retain(&["--auto-compaction-retention="]), None);
    let hour = 3_600_000_000_000;
    assert_eq!(retain(&["--auto-compaction-retention=1"]), Some(Retain::Period(hour)));
    let revisions = ["--auto-compaction-mode=revision", "--auto-compaction-retention", "1000"];
    assert_eq!(retain(&revisions), Some(Retain::Revisions(1000)));
    assert!(rejection(&["--auto-compaction-mode=never"]).contains("'periodic' or 'revision'"));
    assert!(rejection(&["--auto-compaction-mode="]).contains("unknown auto-compaction mode"));
    assert!(rejection(&["--auto-compaction-retention=soon"]).contains("\"soon\" is neither"));
}

#[test]
fn rule_7_27_a_quota_of_zero_is_the_default_and_a_negative_one_is_unlimited() {
    assert_eq!(read(&[]).server.reloadable.quota(), Some(2_147_483_648));
    for (bytes, quota) in [
        ("0", Some(DEFAULT_QUOTA)),
        ("5", Some(5)),
        ("-1", None),
        ("107374182400", Some(100 << 30)),
    ] {
        assert_eq!(
            read(&["--quota-backend-bytes", bytes]).server.reloadable.quota(),
            quota,
            "{bytes}"
        );
    }
}

#[test]
fn rule_7_27_a_quota_above_8_gib_causes_no_warning() {
    let parsed = read_with(&["--quota-backend-bytes=20GiB"], &[]).unwrap();
    assert_eq!(parsed.config.server.reloadable.quota(), Some(20 << 30));
    assert_eq!(parsed.notices.len(), 2, "{:?}", parsed.notices);
}

#[test]
fn large_requests_are_warned_about() {
    let parsed = read_with(&["--max-request-bytes=10485761"], &[]).unwrap();
    assert!(parsed.notices.contains(&Notice::LargeRequests(10_485_761)));
}

/// Reads `text` as a configuration file, together with flags and variables that it must override.
fn read_file(text: &str) -> Result<Parsed, Stop> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let path = file.path().to_str().unwrap();
    let flags = ["--name=flag", "--pre-vote", "--config-file", path];
    let environment = [("ETCD_NAME", "variable"), ("ETCD_MAX_WALS", "x")];
    let by_flag = read_with(&flags, &environment);
    let by_variable = read_with(&["--name=flag"], &[("ETCD_CONFIG_FILE", path)]);
    assert_eq!(by_flag.is_ok(), by_variable.is_ok());
    by_flag
}

fn file_rejection(text: &str) -> String {
    match read_file(text) {
        Err(Stop::Refused(error)) => {
            let text = error.to_string();
            assert_eq!(text.lines().count(), 1, "{text}");
            text
        }
        other => panic!("{text:?} should be rejected, not {other:?}"),
    }
}

#[test]
fn the_report_shows_each_value_and_its_origin() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "name: a\nmax-txn-ops: 7\n").unwrap();
    let report = |arguments: &[&str], environment: &[(&str, &str)]| match read_with(
        arguments,
        environment,
    ) {
        Err(Stop::Checked { report, .. }) => report,
        other => panic!("{other:?}"),
    };
    let has = |report: &str, words: [&str; 3]| {
        let is_row = |line: &str| line.split_whitespace().take(3).eq(words);
        assert!(report.lines().any(is_row), "{words:?} is missing in\n{report}");
    };
    let by_flag = report(&["--check-config", "--name=x"], &[("ETCD_MAX_LEARNERS", "2")]);
    has(&by_flag, ["name", "x", "--name"]);
    has(&by_flag, ["max-learners", "2", "ETCD_MAX_LEARNERS"]);
    has(&by_flag, ["data-dir", "x.revd", "derived"]);
    has(&by_flag, ["initial-cluster", "x=http://localhost:2380", "derived"]);
    has(&by_flag, ["max-txn-ops", "128", "default"]);
    let by_file = report(&["--check-config", "--config-file", file.path().to_str().unwrap()], &[]);
    has(&by_file, ["max-txn-ops", "7", "max-txn-ops"]);
    assert!(by_file.contains("max-txn-ops (line 2)"), "{by_file}");
}

#[test]
fn the_name_server_is_an_address_with_a_port() {
    let server = |address| [("REVD_NAME_SERVER", address)];
    let found = read_with(&["--discovery-srv=example.com"], &server("127.0.0.1:5353")).unwrap();
    let Some(Discovery::Srv(srv)) = found.config.server.discovery.clone() else {
        panic!("{found:?}")
    };
    assert_eq!(srv.name_server, Some(([127, 0, 0, 1], 5353).into()));
    assert_eq!(
        rejection_with(&[], &server("localhost")),
        "invalid value \"localhost\" for REVD_NAME_SERVER: expected ip:port, such as \
         127.0.0.1:5353"
    );
}

#[test]
fn discovery_needs_endpoints_and_a_token_and_excludes_other_methods() {
    let endpoints = "--discovery-endpoints=127.0.0.1:1, http://127.0.0.1:2";
    let (token, time) = ("--discovery-token=t", "--discovery-dial-timeout=7s");
    let found = read(&[endpoints, token, time]).server.discovery.clone().unwrap();
    let expected = Discovery::Registry(Registry {
        endpoints: vec!["127.0.0.1:1".into(), "http://127.0.0.1:2".into()],
        token: "t".into(),
        dial_timeout: Duration::from_secs(7),
        request_timeout: Duration::from_secs(5),
        tls: Box::default(),
    });
    assert_eq!(found, expected);
    let tls = ["--discovery-cert=a", "--discovery-key=b", "--discovery-insecure-skip-tls-verify"];
    let found = read(&[&[endpoints, token], &tls[..]].concat()).server.discovery.clone().unwrap();
    let Discovery::Registry(found) = found else { panic!("{found:?}") };
    assert_eq!(found.endpoints, ["https://127.0.0.1:1", "http://127.0.0.1:2"]);
    assert!(found.tls.cert_file == "a" && found.tls.auto_tls);
    let half = rejection(&[endpoints, token, tls[0]]);
    assert!(half.starts_with("--discovery-cert is set, but --discovery-key is not"), "{half}");
    let file = "\
discovery-config:
  token: t
  client:
    endpoints: ['127.0.0.1:1', 'http://127.0.0.1:2']
    dial-timeout: 7000000000
";
    assert_eq!(read_file(file).unwrap().config.server.discovery, Some(expected));
    assert!(rejection(&[endpoints]).contains("--discovery-token is missing"));
    assert!(rejection(&[token]).contains("--discovery-endpoints is missing"));
    let both = [endpoints, token, "--initial-cluster=default=http://localhost:2380"];
    let by_dns = read(&["--discovery-srv=example.com", "--discovery-srv-name=green"]);
    let by_dns = by_dns.server.discovery.clone();
    let Some(Discovery::Srv(srv)) = by_dns else { panic!("{by_dns:?}") };
    assert_eq!(srv.record("etcd-server"), "_etcd-server-green._tcp.example.com");
    for more in [endpoints, "--initial-cluster=default=http://localhost:2380"] {
        let message = rejection(&["--discovery-srv=example.com", more]);
        assert!(message.starts_with("multiple discovery or bootstrap flags"), "{message}");
    }
    assert!(rejection(&both).starts_with("multiple discovery or bootstrap flags are set"));
    let other = rejection(&["--discovery-endpoints=ftp://a:1", token]);
    assert!(other.starts_with("--discovery-endpoints ftp://a:1 must start with http"), "{other}");
}
