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

fn refused(arguments: &[&str]) -> String {
    refused_with(arguments, &[])
}

fn refused_with(arguments: &[&str], environment: &[(&str, &str)]) -> String {
    match read_with(arguments, environment) {
        Err(Stop::Refused(error)) => error.to_string(),
        other => panic!("{arguments:?} should be refused with exit 1, not {other:?}"),
    }
}

fn misused(arguments: &[&str]) -> String {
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
        "--initial-advertise-peer-urls=http://example.com:2",
        "--initial-cluster=a=http://example.com:2",
        "--initial-cluster-state=existing",
        "--initial-cluster-token=t",
        "--force-new-cluster",
        "--strict-reconfig-check=false",
        "--max-learners=2",
        "--experimental-promote-learners",
        "--experimental-hand-over-if-slow=false",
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
    expected.extensive_metrics = true;
    expected.name = "a".into();
    expected.data_dir = "/d".into();
    expected.listen_client_urls = urls("http://127.0.0.1:1");
    expected.advertise_client_urls = urls("http://example.com:1");
    expected.listen_peer_urls = urls("http://127.0.0.1:2");
    expected.listen_metrics_urls = urls("http://127.0.0.1:3");
    expected.initial_advertise_peer_urls = urls("http://example.com:2");
    expected.initial_cluster = "a=http://example.com:2".into();
    expected.initial_cluster_state = ClusterState::Existing;
    expected.initial_cluster_token = "t".into();
    expected.force_new_cluster = true;
    expected.strict_reconfig_check = false;
    expected.max_learners = 2;
    expected.promote_learners = true;
    expected.enable_v2 = true;
    expected.hand_over_if_slow = false;
    expected.log = log::Settings { level: log::Level::Debug, format: log::Format::Console };
    expected.max_request_bytes = 10;
    expected.max_txn_ops = 11;
    expected.heartbeat_interval = 12;
    expected.election_timeout = 60;
    expected.quota_backend_bytes = 14;
    expected.warning_apply = Duration::from_millis(16);
    expected.warning_request = Duration::from_millis(17);
    expected.keepalive_interval = Duration::from_secs(18);
    expected.keepalive_timeout = Duration::ZERO;
    expected.max_concurrent_streams = 19;
    expected.max_client_bytes = 20;
    expected.auto_compaction = AutoCompaction::new(CompactionMode::Revision, "15").unwrap();
    expected.catch_up_entries = 16;
    expected.lease_checkpoint = true;
    expected.listen_client_http_urls = urls("http://127.0.0.1:4");
    expected.reuse_port = true;
    expected.checkpoint_entries = 21;
    expected.pre_vote = false;
    expected.compaction_batch = 22;
    expected.compaction_pause = Duration::from_millis(23);
    expected.cors = vec!["https://a".into(), "https://b".into()];
    expected.host_whitelist = vec!["c".into()];
    expected.profiling = true;
    expected.watch_progress_interval = Duration::from_secs(24);
    expected.comparison_interval = Duration::from_secs(25 * 60);
    expected.without_sync = true;
    expected.spans = Some(Spans {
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
        assert_eq!(read(&arguments).name, "x");
    }
    for argument in ["-name=x", "--name=x"] {
        assert_eq!(read(&[argument]).name, "x");
    }
}

#[test]
fn a_value_may_look_like_a_flag() {
    assert_eq!(read(&["--name", "--data-dir"]).name, "--data-dir");
    assert_eq!(read(&["-quota-backend-bytes", "-1"]).quota_backend_bytes, -1);
    assert_eq!(read(&["--initial-cluster-token="]).initial_cluster_token, "");
}

#[test]
fn the_last_of_two_equal_flags_wins() {
    assert_eq!(read(&["--name=a", "-name", "b"]).name, "b");
}

#[test]
fn words_that_are_no_flags_are_refused() {
    assert_eq!(refused(&["foo"]), "'foo' is not a valid flag; see 'revd --help'");
    assert_eq!(refused(&["--version=false", "false"]), refused(&["false"]));
    assert_eq!(refused(&["--", "--name"]), "'--name' is not a valid flag; see 'revd --help'");
    let late = refused(&["--name=a", "gateway", "start"]);
    assert_eq!(late, "the command 'gateway' must be the first word, as in 'revd gateway start'");
    assert_eq!(read(&["--"]), Config::default());
}

#[test]
fn help_and_version_stop_the_start() {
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
fn help_names_every_flag_with_its_default_and_every_form_of_value() {
    let text = help();
    assert!(text.starts_with("revd is a strongly consistent key-value store"), "{text}");
    for option in table::KNOWN {
        assert!(text.contains(&format!("--{}", option.name)), "{}", option.name);
    }
    assert!(text.contains("[default: http://localhost:2379]"));
    for (_, name, form, example) in value::FORMS {
        assert!(text.contains(&format!("{form}, such as {example}")), "{name}");
    }
    assert!(!text.contains("raft-read-timeout"), "options without effect are left out");
}

#[test]
fn unknown_flags_and_bad_values_are_usage_errors() {
    assert!(misused(&["--bogus"]).contains("'--bogus'"));
    assert!(misused(&["-bogus=1"]).contains("'--bogus'"));
    assert!(misused(&["--name"]).contains("'--name"));
    assert!(misused(&["---name=x"]).contains("bad flag syntax"));
    assert!(misused(&["--version=maybe"]).contains("true or false"));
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
        assert!(misused(&[argument]).contains(name), "{argument}");
    }
    // The first mistake counts: here, the wrong flag before the request for help.
    assert!(misused(&["--bogus", "--help"]).contains("'--bogus'"));
}

#[test]
fn options_for_tls_come_from_flags_variables_and_sections_of_the_file() {
    let flags = ["--cert-file=a", "--key-file=b", "--client-cert-auth", "--tls-min-version=TLS1.3"];
    let parsed = read_with(&flags, &[("ETCD_PEER_AUTO_TLS", "true")]).unwrap();
    let (client, peer) = (&parsed.config.client_tls, &parsed.config.peer_tls);
    assert_eq!((&*client.cert_file, &*client.key_file, client.client_cert_auth), ("a", "b", true));
    assert!(peer.auto_tls && parsed.config.tls.min_version == "TLS1.3");
    let file = "\
client-transport-security: {cert-file: a, key-file: b, allowed-cn: [c, d]}
peer-transport-security: {cert-file: a, key-file: b, allowed-hostname: [e]}
client-crl-file: f
self-signed-cert-validity: 0
cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
listen-client-urls: https://0.0.0.0:1
";
    let config = read_file(file).unwrap().config;
    assert_eq!(config.client_tls.allowed_cn, ["c", "d"]);
    assert_eq!(config.peer_tls.allowed_hostname, ["e"]);
    assert_eq!((&*config.client_tls.crl_file, config.self_signed_cert_validity), ("f", 1));
    assert!(config.advertise_client_urls.to_string().starts_with("https://"));
}

#[test]
fn options_for_tls_that_cannot_go_together_are_refused_by_name() {
    for (flags, expected) in [
        (&["--listen-client-urls=https://127.0.0.1:1"][..], "set --cert-file and --key-file, or"),
        (&["--peer-key-file=b"], "--peer-key-file is set, but --peer-cert-file is not"),
        (&["--tls-min-version=TLS1.3", "--cipher-suites=a"], "--cipher-suites chooses for TLS1.2"),
        (&["--cipher-suites=a"], "unexpected TLS cipher suite \"a\""),
        (&["--auto-tls", "--self-signed-cert-validity=0"], "should be greater than 0"),
        (
            &["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b"],
            "--peer-cert-allowed-cn and --peer-cert-allowed-hostname cannot both be set",
        ),
    ] {
        let found = refused(flags);
        assert!(found.contains(expected), "{flags:?}: {found}");
    }
}

#[test]
fn an_option_for_security_that_is_off_asks_for_nothing() {
    let off = ["--client-cert-auth=false", "--auth-token=simple", "--cert-file", ""];
    let notices = read_with(&off, &[]).unwrap().notices;
    assert!(
        notices.iter().all(|n| *n == Notice::DefaultName || matches!(n, Notice::DefaultDataDir(_)))
    );
}

#[test]
fn a_user_for_discovery_has_a_password_that_is_taken_as_it_is_and_never_shown() {
    let password = " 'a b' ";
    let variables = [("ETCD_DISCOVERY_PASSWORD", password)];
    let config = read_with(&["--discovery-user=ada"], &variables).unwrap().config;
    let user = config.registry_user.clone().unwrap();
    assert_eq!((user.name.as_str(), user.password.as_str()), ("ada", password));
    assert!(!format!("{config:?}").contains("a b"));
    let file = "discovery-config: {client: {auth: {username: ada, password: 1234}}}";
    let user = read_file(file).unwrap().config.registry_user.clone().unwrap();
    assert_eq!(user.password, "1234");
    let twice =
        refused_file("discovery-password: a\ndiscovery-config: {client: {auth: {password: b}}}");
    assert!(twice.contains("=*** and") && twice.contains("=*** contradict"), "{twice}");
    let checked = read_with(&["--check-config", "--discovery-user=ada"], &variables);
    let Err(Stop::Checked { report, .. }) = checked else { panic!("no report") };
    assert!(report.contains("***") && !report.contains("a b"), "{report}");
    let flags = ["revd", "--discovery-password", "a", "-discovery-password=b", "--name=c", "d"];
    let shown = ["revd", "--discovery-password", "***", "-discovery-password=***", "--name=c", "d"];
    assert_eq!(visible(flags.map(str::to_owned)), shown);
    assert!(refused(&["--discovery-user=a"]).ends_with("--discovery-password is missing"));
    assert!(refused(&["--discovery-password=a"]).ends_with("--discovery-user is missing"));
}

/// A value of each kind that is not the default of any option.
fn example(kind: value::Kind) -> &'static str {
    value::form(kind).2
}

#[test]
fn every_flag_and_variable_of_etcd_is_taken() {
    let apart = ["version", "check-config", "proxy", "config-file", "feature-gates", "logger"];
    let texts = ["metrics", "log-format", "auto-compaction-mode", "auto-compaction-retention"];
    for name in options::names() {
        if apart.contains(&name) || texts.contains(&name) {
            continue;
        }
        // These mean something only together.
        let is_half = name.ends_with("cert-file") || name.ends_with("key-file");
        let is_half = is_half || name.contains("discovery") || name.starts_with("follow-");
        if is_half || name.ends_with("checkpoint-persist") {
            continue;
        }
        let text = match name {
            "election-timeout" => "1s",
            "heartbeat-interval" => "100ms",
            "cipher-suites" => "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "tls-min-version" | "tls-max-version" => "TLS1.3",
            _ => example(options::kind(name)),
        };
        let flag = format!("--{name}={text}");
        assert!(read_with(&[&flag], &[]).is_ok(), "{flag}");
        assert!(read_with(&[], &[(&options::variable(name), text)]).is_ok(), "{name}");
    }
}

#[test]
fn options_without_effect_are_told_once() {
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
fn every_option_without_effect_has_its_reason_in_the_documentation() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");
    let page = std::fs::read_to_string(page).unwrap();
    let names = accepted::OTHERS.iter().map(|option| &option.name);
    for name in names.chain(gates::ALWAYS).chain(gates::NOTHING).chain(old::IGNORED) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn hash_check_time_and_local_address_have_an_effect() {
    let interval = |flag| read(&[flag]).comparison_interval.as_secs();
    assert_eq!(interval("--experimental-compact-hash-check-time=5s"), 5);
    assert_eq!(interval("--compact-hash-check-time=1h"), 60);
    let urls = "--initial-advertise-peer-urls=http://127.0.0.1:1,http://192.0.2.1:1,http://a:1";
    assert_eq!(read(&[urls]).peer_source_address, None);
    let config = read(&[urls, "--feature-gates=SetMemberLocalAddr=true"]);
    assert_eq!(config.peer_source_address, Some([192, 0, 2, 1].into()));
}

#[test]
fn old_names_mean_what_they_mean_today() {
    let config = read(&["--experimental-watch-progress-notify-interval=5s", "--debug"]);
    assert_eq!(config.watch_progress_interval, Duration::from_secs(5));
    assert_eq!(config.log.level, log::Level::Debug);
    let both = ["--experimental-max-learners=2", "--max-learners=3"];
    let message = refused(&both);
    assert!(message.contains("contradict each other"), "{message}");
    assert!(message.contains("--experimental-max-learners=2"), "{message}");
    assert_eq!(read(&["--experimental-max-learners=3", both[1]]).max_learners, 3);
    assert!(refused(&["--proxy=on"]).starts_with("--proxy=on: the v2 proxy"));
    assert_eq!(read(&["--proxy=off"]), Config::default());
}

#[test]
fn feature_gates_add_up() {
    let twice =
        ["--feature-gates=LeaseCheckpoint=true", "--feature-gates", "CompactHashCheck=true"];
    assert!(read(&twice).lease_checkpoint);
    let old = ["--experimental-initial-corrupt-check=true", twice[0]];
    let parsed = read_with(&old, &[("ETCD_FEATURE_GATES", "NewThing=true")]).unwrap();
    assert!(parsed.config.lease_checkpoint);
    assert!(parsed.notices.contains(&Notice::UnknownGates(vec!["NewThing".into()])));
    assert!(!read(&["--feature-gates=AllAlpha=true,LeaseCheckpoint=false"]).lease_checkpoint);
    assert!(refused(&["--feature-gates=LeaseCheckpoint"]).contains("Name=true"));
    assert!(refused(&["--feature-gates=LeaseCheckpointPersist=true"]).contains("needs"));
}

#[test]
fn flags_that_etcd_ignores_are_ignored_with_a_warning() {
    let parsed = read_with(&["--force", "--vv"], &[]).unwrap();
    assert_eq!(parsed.config, Config::default());
    assert!(parsed.notices.contains(&Notice::IgnoredFlag("force".into())));
}

#[test]
fn variables_set_the_options_of_flags() {
    let parsed = read_with(&[], &[("ETCD_NAME", "x"), ("ETCD_MAX_TXN_OPS", "7")]).unwrap();
    assert_eq!((parsed.config.name.as_str(), parsed.config.max_txn_ops), ("x", 7));
    let used = Notice::UsedVariable { name: "ETCD_NAME".into(), value: "x".into() };
    assert!(parsed.notices.contains(&used));
}

#[test]
fn an_empty_variable_counts_as_unset() {
    let parsed = read_with(&["--name=y"], &[("ETCD_NAME", ""), ("ETCD_CERT_FILE", "")]).unwrap();
    assert_eq!(parsed.config.name, "y");
}

#[test]
fn flag_and_variable_for_one_option_must_say_the_same() {
    let message = refused_with(&["--name=y"], &[("ETCD_NAME", "x")]);
    assert!(message.contains("conflicting environment variable ETCD_NAME is shadowed"));
    assert_eq!(read_with(&["--name=y"], &[("ETCD_NAME", "y")]).unwrap().config.name, "y");
    let forms = read_with(&["--quota-backend-bytes=8e9"], &[("ETCD_QUOTA_BACKEND_BYTES", "8GB")]);
    assert_eq!(forms.unwrap().config.quota_backend_bytes, 8_000_000_000);
}

#[test]
fn variables_come_as_container_tools_and_editors_leave_them() {
    let environment = [
        ("\u{feff}ETCD_NAME", "\"n1\"\r"),
        ("etcd_data_dir", " /d "),
        ("ETCD_LISTEN_METRICS_URLS", "'http://127.0.0.1:3/'"),
        ("ETCD_WAL_DIR", "\"\""),
    ];
    let config = read_with(&[], &environment).unwrap().config;
    assert_eq!((config.name.as_str(), config.data_dir.clone()), ("n1", PathBuf::from("/d")));
    assert_eq!(config.listen_metrics_urls.to_string(), "http://127.0.0.1:3");
}

#[test]
fn a_bad_variable_is_named() {
    let message = refused_with(&[], &[("ETCD_HEARTBEAT_INTERVAL", "x")]);
    assert!(message.starts_with("invalid value \"x\" for ETCD_HEARTBEAT_INTERVAL"), "{message}");
}

#[test]
fn unknown_variables_are_warned_about() {
    let environment =
        [("ETCD_BOGUS", "1"), ("ETCD_VERSION", "3"), ("ETCDCTL_API", "3"), ("HOME", "/")];
    let parsed = read_with(&[], &environment).unwrap();
    assert_eq!(parsed.config, Config::default());
    assert!(parsed.notices.contains(&Notice::UnknownVariable("ETCD_BOGUS=1".into())));
    assert!(parsed.notices.contains(&Notice::VersionVariable));
    assert_eq!(parsed.notices.len(), 4, "{:?}", parsed.notices);
}

#[test]
fn advertised_urls_follow_the_listeners_and_the_cluster() {
    let config = read(&["--listen-client-urls=http://127.0.0.1:1,http://10.0.0.1:1"]);
    assert_eq!(config.advertise_client_urls.to_string(), "http://10.0.0.1:1");
    let config =
        read(&["--listen-client-urls=http://127.0.0.1:1", "--listen-peer-urls=http://[::1]:2"]);
    assert_eq!(config.advertise_client_urls.to_string(), "http://127.0.0.1:1");
    assert_eq!(config.initial_cluster, "default=http://[::1]:2");
    let cluster = "--initial-cluster=a=http://a.lan:2380,b=http://b.lan:2380";
    let config = read(&["--name=b", "--listen-peer-urls=http://0.0.0.0:2380", cluster]);
    assert_eq!(config.initial_advertise_peer_urls.to_string(), "http://b.lan:2380");
    let listen = "--listen-client-urls=http://127.0.0.1:1";
    assert!(read(&[listen, "--advertise-client-urls="]).advertise_client_urls.is_empty());
}

#[test]
fn listeners_need_addresses_and_plain_http() {
    let listen = |url: &str| refused(&[&format!("--listen-peer-urls={url}")]);
    assert_eq!(
        listen("http://example.com:1"),
        "expected IP in URL for binding (http://example.com:1)"
    );
    assert_eq!(read(&["--listen-peer-urls=unix://x"]).listen_peer_urls.len(), 1);
    assert_eq!(listen(""), "--listen-peer-urls must not be empty");
}

#[test]
fn advertised_urls_need_a_host() {
    let message = refused(&["--initial-advertise-peer-urls=http://:2380"]);
    assert_eq!(message, "--initial-advertise-peer-urls 'http://:2380' must be \"host:port\"");
    assert!(refused(&["--advertise-client-urls=http://:2379"]).contains("must be"));
    assert_eq!(read(&["--advertise-client-urls=unix://x"]).advertise_client_urls.len(), 1);
}

#[test]
fn heartbeats_and_elections_keep_their_limits() {
    let timing = |heartbeat: &str, election: &str| {
        refused(&["--heartbeat-interval", heartbeat, "--election-timeout", election])
    };
    assert_eq!(timing("0", "1000"), "--heartbeat-interval must be >0 (set to 0ms)");
    assert_eq!(timing("100", "0"), "--election-timeout must be >0 (set to 0ms)");
    assert!(timing("100", "499").contains("at least as 5 times"));
    assert!(timing("100", "50001").contains("is too long"));
    let config = read(&["--heartbeat-interval=100", "--election-timeout=50000"]);
    assert_eq!(config.election_ticks(), 500);
    assert_eq!(config.request_timeout(), Duration::from_secs(105));
}

#[test]
fn unknown_loggers_details_and_formats_are_refused() {
    assert!(refused(&["--logger=log4j"]).starts_with("unknown logger option \"log4j\""));
    assert!(refused(&["--metrics=all"]).starts_with("unknown detail of metrics"));
    assert!(refused(&["--log-format=xml"]).starts_with("unknown log format"));
    let too_many = ["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=1000001"];
    assert!(refused(&too_many).contains("between 0 and 1000000"));
    assert!(refused(&["--log-outputs=a.log,b.log", "--enable-log-rotation"]).contains("one file"));
}

#[test]
fn naming_a_member_names_its_directory_and_its_cluster() {
    let config = read(&["--name=x", "--initial-advertise-peer-urls=http://a:1,http://a:2"]);
    assert_eq!(config.data_dir, PathBuf::from("x.revd"));
    assert_eq!(config.initial_cluster, "x=http://a:1,x=http://a:2");
    let config = read(&["--initial-advertise-peer-urls=http://a:1"]);
    assert_eq!(config.initial_cluster, "default=http://a:1");
}

#[test]
fn a_listener_on_all_addresses_advertises_a_real_one() {
    let config = read(&["--listen-peer-urls=http://0.0.0.0:7"]);
    let advertised = config.initial_advertise_peer_urls.to_string();
    // A machine without any route keeps the default.
    if advertised != "http://localhost:2380" {
        assert!(advertised.ends_with(":7"), "{advertised}");
        assert_eq!(config.initial_cluster, format!("default={advertised}"));
    }
}

#[test]
fn rule_7_10_7_11_what_is_compacted_by_itself_depends_on_the_mode() {
    use revd_replica::Retain;
    let retain = |arguments: &[&str]| read(arguments).auto_compaction.retain();
    assert_eq!(retain(&[]), None);
    assert_eq!(retain(&["--auto-compaction-retention="]), None);
    let hour = 3_600_000_000_000;
    assert_eq!(retain(&["--auto-compaction-retention=1"]), Some(Retain::Period(hour)));
    let revisions = ["--auto-compaction-mode=revision", "--auto-compaction-retention", "1000"];
    assert_eq!(retain(&revisions), Some(Retain::Revisions(1000)));
    assert!(refused(&["--auto-compaction-mode=never"]).contains("'periodic' or 'revision'"));
    assert!(refused(&["--auto-compaction-mode="]).contains("unknown auto-compaction mode"));
    assert!(refused(&["--auto-compaction-retention=soon"]).contains("\"soon\" is neither"));
}

#[test]
fn rule_7_27_quota_of_zero_is_the_default_and_a_negative_one_none() {
    assert_eq!(read(&[]).quota(), Some(2_147_483_648));
    for (bytes, quota) in [
        ("0", Some(DEFAULT_QUOTA)),
        ("5", Some(5)),
        ("-1", None),
        ("107374182400", Some(100 << 30)),
    ] {
        assert_eq!(read(&["--quota-backend-bytes", bytes]).quota(), quota, "{bytes}");
    }
}

#[test]
fn rule_7_27_a_quota_above_8_gib_is_as_good_as_any() {
    let parsed = read_with(&["--quota-backend-bytes=20GiB"], &[]).unwrap();
    assert_eq!(parsed.config.quota(), Some(20 << 30));
    assert_eq!(parsed.notices.len(), 2, "{:?}", parsed.notices);
}

#[test]
fn large_requests_are_warned_about() {
    let parsed = read_with(&["--max-request-bytes=10485761"], &[]).unwrap();
    assert!(parsed.notices.contains(&Notice::LargeRequests(10_485_761)));
}

/// Reads the text as a configuration file, together with flags and variables that must not count.
fn read_file(text: &str) -> Result<Parsed, Stop> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let path = file.path().to_str().unwrap();
    let flags = ["--name=flag", "--pre-vote", "--config-file", path];
    let environment = [("ETCD_NAME", "variable"), ("ETCD_CERT_FILE", "x")];
    let by_flag = read_with(&flags, &environment);
    let by_variable = read_with(&["--name=flag"], &[("ETCD_CONFIG_FILE", path)]);
    assert_eq!(by_flag.is_ok(), by_variable.is_ok());
    by_flag
}

fn refused_file(text: &str) -> String {
    match read_file(text) {
        Err(Stop::Refused(error)) => {
            let text = error.to_string();
            assert_eq!(text.lines().count(), 1, "{text}");
            text
        }
        other => panic!("{text:?} should be refused, not {other:?}"),
    }
}

#[test]
fn a_file_has_all_options_and_nothing_else_counts() {
    let text = "\
# the name alone, and a few more
name: a
data-dir: /d
listen-client-urls: http://127.0.0.1:1,http://127.0.0.1:11
listen-peer-urls: http://127.0.0.1:2
listen-metrics-urls: http://127.0.0.1:3
initial-cluster: 'a=http://localhost:2380'
initial-cluster-state: existing
heartbeat-interval: 12
election-timeout: 60
quota-backend-bytes: -1
auto-compaction-retention: \"5m\"
log-level: debug
warning-apply-duration: 5000000
experimental-enable-lease-checkpoint: true
";
    let config = read_file(text).unwrap().config;
    let urls = |text: &str| Urls::parse(text).unwrap();
    let mut expected = read(&[]);
    expected.name = "a".into();
    expected.data_dir = "/d".into();
    expected.listen_client_urls = urls("http://127.0.0.1:1,http://127.0.0.1:11");
    expected.advertise_client_urls = expected.listen_client_urls.clone();
    expected.listen_peer_urls = urls("http://127.0.0.1:2");
    expected.listen_metrics_urls = urls("http://127.0.0.1:3");
    expected.initial_cluster = "a=http://localhost:2380".into();
    expected.initial_cluster_state = ClusterState::Existing;
    expected.heartbeat_interval = 12;
    expected.election_timeout = 60;
    expected.quota_backend_bytes = -1;
    expected.warning_apply = Duration::from_millis(5);
    expected.auto_compaction = AutoCompaction::new(CompactionMode::Periodic, "5m").unwrap();
    expected.log = log::Settings { level: log::Level::Debug, ..log::Settings::default() };
    expected.lease_checkpoint = true;
    assert_eq!(config, expected);
    let json = read_file("{\"name\": \"a\", \"max-txn-ops\": 7}").unwrap().config;
    assert_eq!((json.name.as_str(), json.max_txn_ops), ("a", 7));
    let empty = read_file("").unwrap();
    assert_eq!(empty.config, Config::default());
    assert!(empty.notices.iter().any(|notice| matches!(notice, Notice::EmptyFile(_))));
    let beside = ["--name", "--pre-vote", "ETCD_CERT_FILE", "ETCD_NAME"].map(String::from);
    assert!(empty.notices.contains(&Notice::NotCounted(beside.into())), "{:?}", empty.notices);
}

#[test]
fn a_sample_file_with_empty_options_is_fine_and_unknown_keys_are_warned_about() {
    let text = "\
wal-dir:
snapshot-count: 10000
listen-metrics-urls: ''
enable-pprof: false
log-outputs: []
client-transport-security:
  cert-file:
  client-cert-auth: false
discovery-config: {client: {secure: {}}}
proxy: 'off'
no-such-key: 1
socket-options:
";
    let parsed = read_file(text).unwrap();
    assert_eq!(parsed.config, Config::default());
    assert!(parsed.notices.contains(&Notice::UnknownKey("no-such-key".into())));
}

#[test]
fn keys_and_values_are_understood_where_they_are_plain() {
    let text = "\
Name: 17
MAX_TXN_OPS: '1_000'
quota-backend-bytes: 8GB
election-timeout: 5s
heartbeat_interval: 500.0
watch-progress-notify-interval: '5000000000'
compaction-sleep-interval: 200ms
grpc-keepalive-timeout: \"30s\"
listen-metrics-urls: [http://127.0.0.1:3, http://127.0.0.1:4]
log-level: WARN
strict-reconfig-check: 'no'
auto-compaction-retention: 8
socket-options:
\treuse-port: yes
";
    let config = read_file(text).unwrap().config;
    assert_eq!((config.name.as_str(), config.max_txn_ops), ("17", 1000));
    assert_eq!(config.quota_backend_bytes, 8_000_000_000);
    assert_eq!((config.heartbeat_interval, config.election_timeout), (500, 5000));
    assert_eq!(config.watch_progress_interval, Duration::from_secs(5));
    assert_eq!(config.compaction_pause, Duration::from_millis(200));
    assert_eq!(config.keepalive_timeout, Duration::from_secs(30));
    assert_eq!(config.listen_metrics_urls.len(), 2);
    assert_eq!(config.log.level, log::Level::Warn);
    assert!(!config.strict_reconfig_check && config.reuse_port);
    assert_eq!(config.auto_compaction.retention, "8");
    let tiny = read_file("warning-apply-duration: 5").unwrap();
    assert_eq!(tiny.config.warning_apply, Duration::from_nanos(5));
    assert!(tiny.notices.contains(&Notice::Nanoseconds("warning-apply-duration: 5".into())));
}

#[test]
fn a_report_tells_each_value_and_its_origin() {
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
    has(&by_flag, ["data-dir", "x.revd", "follows"]);
    has(&by_flag, ["initial-cluster", "x=http://localhost:2380", "follows"]);
    has(&by_flag, ["max-txn-ops", "128", "default"]);
    let by_file = report(&["--check-config", "--config-file", file.path().to_str().unwrap()], &[]);
    has(&by_file, ["max-txn-ops", "7", "max-txn-ops"]);
    assert!(by_file.contains("max-txn-ops (line 2)"), "{by_file}");
}

#[test]
fn mistakes_in_a_file_are_one_line_with_file_and_key() {
    for (text, expected) in [
        (
            "name: 1.10",
            ", line 1: name: found 1.1, which may be written otherwise; put it in quotes",
        ),
        ("\nheartbeat-interval: abc", ", line 2: heartbeat-interval: found \"abc\"; it must be"),
        ("heartbeat-interval: 1.5", "found 1.5; it must be milliseconds, or with a unit, such as"),
        ("heartbeat-interval: -1", "found -1; it must be milliseconds"),
        ("experimental-enable-lease-checkpoint: maybe", "found \"maybe\"; it must be true or"),
        ("warning-apply-duration: soon", "it must be numbers with a unit: ms, s, m, h, d, such"),
        ("listen-peer-urls: foo", "found \"foo\"; URL scheme must be"),
        ("initial-cluster-state: old", "found \"old\"; it must be new or existing"),
        ("discovery-config: 1", "discovery-config: it is a section with keys of its own, not 1"),
        ("election-timeout: 499", "at least as 5 times"),
        ("name: a\nNAME: b", "NAME (line 2)=b contradict"),
        ("discovery-config: {client: {auth: {username: x}}}", "--discovery-password is missing"),
        ("ETCD_NAME=a\nETCD_DATA_DIR=/d", "its lines have the form NAME=value"),
        ("- name", "it holds no keys with values"),
        ("name: [", "cannot read configuration file /"),
        ("name: a\nname: b", "cannot read configuration file /"),
    ] {
        let found = refused_file(text);
        assert!(found.contains(expected), "{text}: {found}");
    }
    let missing = refused(&["--config-file=/no/such/file"]);
    assert!(missing.starts_with("cannot read configuration file /no/such/file: No such"));
}

#[test]
fn the_name_server_is_an_address_with_a_port() {
    let server = |address| [("REVD_NAME_SERVER", address)];
    let found = read_with(&["--discovery-srv=example.com"], &server("127.0.0.1:5353")).unwrap();
    let Some(Discovery::Srv(srv)) = found.config.discovery.clone() else { panic!("{found:?}") };
    assert_eq!(srv.name_server, Some(([127, 0, 0, 1], 5353).into()));
    assert_eq!(
        refused_with(&[], &server("localhost")),
        "invalid value \"localhost\" for REVD_NAME_SERVER: it must be ip:port, such as \
         127.0.0.1:5353"
    );
}

#[test]
fn discovery_needs_endpoints_and_a_token_and_nothing_else() {
    let endpoints = "--discovery-endpoints=127.0.0.1:1, http://127.0.0.1:2";
    let (token, time) = ("--discovery-token=t", "--discovery-dial-timeout=7s");
    let found = read(&[endpoints, token, time]).discovery.clone().unwrap();
    let expected = Discovery::Registry(Registry {
        endpoints: vec!["127.0.0.1:1".into(), "http://127.0.0.1:2".into()],
        token: "t".into(),
        dial_timeout: Duration::from_secs(7),
        request_timeout: Duration::from_secs(5),
        tls: Box::default(),
    });
    assert_eq!(found, expected);
    let tls = ["--discovery-cert=a", "--discovery-key=b", "--discovery-insecure-skip-tls-verify"];
    let found = read(&[&[endpoints, token], &tls[..]].concat()).discovery.clone().unwrap();
    let Discovery::Registry(found) = found else { panic!("{found:?}") };
    assert_eq!(found.endpoints, ["https://127.0.0.1:1", "http://127.0.0.1:2"]);
    assert!(found.tls.cert_file == "a" && found.tls.auto_tls);
    let half = refused(&[endpoints, token, tls[0]]);
    assert!(half.starts_with("--discovery-cert is set, but --discovery-key is not"), "{half}");
    let file = "\
discovery-config:
  token: t
  client:
    endpoints: ['127.0.0.1:1', 'http://127.0.0.1:2']
    dial-timeout: 7000000000
";
    assert_eq!(read_file(file).unwrap().config.discovery, Some(expected));
    assert!(refused(&[endpoints]).contains("--discovery-token is missing"));
    assert!(refused(&[token]).contains("--discovery-endpoints is missing"));
    let both = [endpoints, token, "--initial-cluster=default=http://localhost:2380"];
    let by_dns = read(&["--discovery-srv=example.com", "--discovery-srv-name=green"]);
    let by_dns = by_dns.discovery.clone();
    let Some(Discovery::Srv(srv)) = by_dns else { panic!("{by_dns:?}") };
    assert_eq!(srv.record("etcd-server"), "_etcd-server-green._tcp.example.com");
    for more in [endpoints, "--initial-cluster=default=http://localhost:2380"] {
        let message = refused(&["--discovery-srv=example.com", more]);
        assert!(message.starts_with("multiple discovery or bootstrap flags"), "{message}");
    }
    assert!(refused(&both).starts_with("multiple discovery or bootstrap flags are set"));
    let other = refused(&["--discovery-endpoints=ftp://a:1", token]);
    assert!(other.starts_with("--discovery-endpoints ftp://a:1 must begin with http"), "{other}");
}
