//! Tests of the `ETCD_*` environment variables.

use super::*;

#[test]
fn variables_set_the_same_options_as_flags() {
    let parsed = read_with(&[], &[("ETCD_NAME", "x"), ("ETCD_MAX_TXN_OPS", "7")]).unwrap();
    assert_eq!(
        (parsed.config.server.name.as_str(), parsed.config.server.reloadable.max_txn_ops),
        ("x", 7)
    );
    let used = Notice::UsedVariable { name: "ETCD_NAME".into(), value: "x".into() };
    assert!(parsed.notices.contains(&used));
}

#[test]
fn an_empty_variable_counts_as_unset() {
    let parsed = read_with(&["--name=y"], &[("ETCD_NAME", ""), ("ETCD_CERT_FILE", "")]).unwrap();
    assert_eq!(parsed.config.server.name, "y");
}

#[test]
fn a_flag_and_a_variable_for_one_option_must_agree() {
    let message = rejection_with(&["--name=y"], &[("ETCD_NAME", "x")]);
    assert!(message.contains("conflicting environment variable ETCD_NAME is shadowed"));
    assert_eq!(read_with(&["--name=y"], &[("ETCD_NAME", "y")]).unwrap().config.server.name, "y");
    let parsed = read_with(&["--quota-backend-bytes=8e9"], &[("ETCD_QUOTA_BACKEND_BYTES", "8GB")]);
    assert_eq!(parsed.unwrap().config.server.reloadable.quota_backend_bytes, 8_000_000_000);
}

#[test]
fn variables_may_have_quotes_whitespace_and_a_byte_order_mark() {
    let environment = [
        ("\u{feff}ETCD_NAME", "\"n1\"\r"),
        ("etcd_data_dir", " /d "),
        ("ETCD_LISTEN_METRICS_URLS", "'http://127.0.0.1:3/'"),
        ("ETCD_WAL_DIR", "\"\""),
    ];
    let config = read_with(&[], &environment).unwrap().config;
    assert_eq!(
        (config.server.name.as_str(), config.server.data_dir.clone()),
        ("n1", PathBuf::from("/d"))
    );
    assert_eq!(config.server.listen_metrics_urls.to_string(), "http://127.0.0.1:3");
}

#[test]
fn the_error_names_the_invalid_variable() {
    let message = rejection_with(&[], &[("ETCD_HEARTBEAT_INTERVAL", "x")]);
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
