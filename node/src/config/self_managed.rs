//! The `--cluster-*` options, which configure self-managed membership.

use std::path::PathBuf;

use revd_server::Config;
use revd_server::config::{ClusterSize, SelfManaged};

use super::option_values::OptionValues;
use super::{Error, Invalid, Notice, Url, Urls};

/// The options that mean nothing without `--cluster-peers`.
const DEPENDENTS: [&str; 6] = [
    "cluster-voters",
    "cluster-size",
    "cluster-size-file",
    "cluster-secret-file",
    "cluster-restore-from",
    "cluster-restore-bump-revision",
];

/// Builds the settings, or returns `None` if `--cluster-peers` is not set.
///
/// # Errors
/// An option is set without one that it requires, or with one that it replaces.
pub(crate) fn assemble(values: &OptionValues) -> Result<Option<SelfManaged>, Error> {
    let invalid = |text: String| Error::Invalid(Invalid::SelfManaged(text));
    let text = |name: &str| values.text(name).filter(|text| !text.is_empty());
    let Some(peers) = text("cluster-peers") else {
        let orphan = DEPENDENTS.into_iter().find(|name| text(name).is_some());
        return orphan.map_or(Ok(None), |it| Err(invalid(format!("--{it} needs --cluster-peers"))));
    };
    if let Some(origin) = text("initial-cluster").and(values.origin("initial-cluster")) {
        return Err(invalid(format!("--cluster-peers replaces {origin}; remove one of them")));
    }
    let size = match (text("cluster-size"), text("cluster-size-file")) {
        (Some(size), None) => ClusterSize::Fixed(size.parse().unwrap_or_default()),
        (None, Some(path)) => ClusterSize::File(path.into()),
        _ => {
            let text =
                "--cluster-peers needs exactly one of --cluster-size and --cluster-size-file";
            return Err(invalid(text.to_owned()));
        }
    };
    let mut settings = SelfManaged::new(peers.split(','), size);
    settings.voters_max = text("cluster-voters").map(|it| it.parse().unwrap_or_default());
    settings.secret_file = text("cluster-secret-file").map(PathBuf::from);
    settings.restore_from = text("cluster-restore-from").map(PathBuf::from);
    let bump = text("cluster-restore-bump-revision");
    settings.restore_bump_revision = bump.and_then(|it| it.parse().ok());
    Ok(Some(settings))
}

/// The options that have no effect beside `--cluster-peers` and the other settings.
pub(crate) fn overridden(values: &OptionValues) -> Vec<Notice> {
    let is_set = |name| values.text(name).is_some_and(|text| !text.is_empty());
    let (state, bump) = ("initial-cluster-state", "cluster-restore-bump-revision");
    let founds = "with --cluster-peers, the members found a cluster if all of them are empty";
    [
        (state, founds, values.text(state) == Some("existing")),
        (bump, "it needs --cluster-restore-from", is_set(bump) && !is_set("cluster-restore-from")),
    ]
    .into_iter()
    .filter(|(.., applies)| *applies && is_set("cluster-peers"))
    .map(|(flag, why, _)| Notice::Overridden { flag, why })
    .collect()
}

/// The host name without its domain: the default name, so that all members can have the same flags.
pub(crate) fn host_name() -> Option<String> {
    revd_net::system::host_name().split('.').next().map(str::to_owned)
}

/// Derives the advertised URLs that were not given from this member's URL in `--cluster-peers`.
/// Returns the options that it has set.
pub(crate) fn advertise(config: &mut Config, values: &OptionValues) -> Vec<&'static str> {
    let own = config.self_managed.as_ref().and_then(|settings| settings.url_of(&config.name));
    let (Some(own), mut derived) = (own, Vec::new()) else { return Vec::new() };
    let host =
        if own.host().contains(':') { format!("[{}]", own.host()) } else { own.host().into() };
    let is_wildcard = |url: &&Url| url.listen_address().is_some_and(|at| at.ip().is_unspecified());
    let clients = config.listen_client_urls.iter().filter(is_wildcard).filter_map(|url| {
        Url::parse(&format!("{}://{host}:{}", url.scheme().text(), url.port())).ok()
    });
    let clients: Vec<Url> = clients.collect();
    if !values.has("advertise-client-urls") && !clients.is_empty() && own.socket().is_none() {
        config.advertise_client_urls = clients.into();
        derived.push("advertise-client-urls");
    }
    if !values.has("initial-advertise-peer-urls") {
        config.initial_advertise_peer_urls = Urls::from(vec![own]);
        derived.push("initial-advertise-peer-urls");
    }
    derived
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Notice, Stop};

    const VALID: &str = "--name=db-1 --cluster-peers=http://db-{ordinal}.x:2380 --cluster-size=3 --cluster-secret-file=s";

    fn read(line: &str) -> Result<Config, String> {
        let read = Config::read(line.split_whitespace().map(Into::into), []);
        read.map(|parsed| parsed.config).map_err(|stop| match stop {
            Stop::Refused(error) => error.to_string(),
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn the_advertised_urls_follow_from_the_ordinal() {
        let advertised = |more: &str| {
            let config = read(&format!("{VALID} --listen-client-urls=http://0.0.0.0:7 {more}"));
            let config = config.unwrap();
            format!(
                "{} {}",
                config.server.initial_advertise_peer_urls, config.server.advertise_client_urls
            )
        };
        assert_eq!(advertised(""), "http://db-1.x:2380 http://db-1.x:7");
        let list = "--cluster-peers=http://a:1,http://[fd00::2]:2,http://c:3";
        assert_eq!(advertised(list), "http://[fd00::2]:2 http://[fd00::2]:7");
        let own = "--initial-advertise-peer-urls=http://p:1 --advertise-client-urls=http://c:1";
        assert_eq!(advertised(own), "http://p:1 http://c:1");
    }

    #[test]
    fn each_option_is_also_read_from_its_variable() {
        let flags = "--cluster-peers=http://db-{ordinal}.x:2380 --cluster-secret-file=s \
                     --cluster-restore-from=d --cluster-restore-bump-revision=7";
        for size in ["--cluster-size=3", "--cluster-size-file=f"] {
            let flags = format!("{flags} {size}");
            let variables = flags.split(' ').map(|flag| {
                let (name, value) = flag[2..].split_once('=').unwrap();
                (crate::config::options::variable(name), value.into())
            });
            let parsed = Config::read(["--name=db-1".into()], variables).unwrap();
            let expected =
                read(&format!("--name=db-1 {flags}")).unwrap().server.self_managed.clone();
            assert_eq!(expected.as_ref().unwrap().restore_bump_revision, Some(7));
            assert_eq!(format!("{:?}", parsed.config.server.self_managed), format!("{expected:?}"));
        }
    }

    #[test]
    fn a_flag_without_effect_is_reported() {
        let more = "--initial-cluster-state=existing --cluster-restore-bump-revision=7";
        let count = |more: &str| {
            let parsed =
                Config::read(format!("{VALID} {more}").split_whitespace().map(Into::into), []);
            let is_counted = |it: &&Notice| matches!(it, Notice::Overridden { .. });
            parsed.unwrap().notices.iter().filter(is_counted).count()
        };
        assert_eq!(["", more, &format!("{more} --cluster-restore-from=d")].map(count), [0, 2, 1]);
    }

    #[test]
    fn each_mistake_is_named() {
        let tls = "--cluster-secret-file= --cluster-peers=https://a{ordinal}:1 --peer-cert-file=c \
                   --peer-key-file=k --peer-trusted-ca-file=ca";
        read(&format!("{VALID} {tls} --listen-peer-urls=https://127.0.0.1:1")).unwrap();
        for (more, expected) in [
            ("--cluster-peers=", "--cluster-size needs --cluster-peers"),
            ("--cluster-size-file=f", "exactly one of --cluster-size and"),
            ("--cluster-voters=0", "--cluster-voters must be from 1 to 9"),
            ("--cluster-size=0", "from 1 to 9"),
            ("--cluster-size=10", "from 1 to 9"),
            ("--name=db", "must end in the member's ordinal"),
            ("--cluster-peers=db-{ordinal}:2380", "is not a peer URL"),
            ("--cluster-peers=http://db-{n}:2380", "with {ordinal} in place of"),
            ("--cluster-peers=http://a{ordinal}:1,http://b:1", "only in a single URL"),
            ("--cluster-peers=http://a:1,http://b:1", "lists only 2"),
            ("--cluster-secret-file=", "peers must authenticate"),
            (tls, "peers must authenticate"),
            ("--initial-cluster=a=http://a:1", "replaces --initial-cluster"),
            ("--discovery-srv=x", "replaces discovery"),
            ("--force-new-cluster", "`revd force-new-cluster`"),
            ("--follow=a:1 --cluster-restore-from=d", "remove --cluster-restore-from"),
            ("--follow=a:1 --root-password-file=p", "remove --root-password-file"),
        ] {
            let error = read(&format!("{VALID} {more}")).unwrap_err();
            assert!(error.contains(expected), "{more}: {error}");
        }
    }
}
