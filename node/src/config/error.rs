//! Configuration errors, and the notices that are logged about an accepted configuration.

use super::{Invalid, UrlError};
use crate::log::{InvalidOutputs, list};

/// Why reading the configuration did not lead to a server start. The variant determines the exit
/// code.
#[derive(Debug)]
pub enum Stop {
    /// `--help` was given: exit code 0.
    Help,
    /// `--version` was given: exit code 0.
    Version,
    /// A flag is unknown or has an invalid value. The message and the usage are printed: exit code
    /// 2.
    Usage(String),
    /// The configuration is invalid: exit code 1.
    Refused(Error),
    /// `--check-config` was given. The report goes to stdout: exit code 0.
    Checked {
        /// One line for each option: its name, value and origin.
        report: String,
        /// The notices that the server would log at startup.
        notices: Vec<Notice>,
    },
}

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `--data-dir` is not set, and only etcd's default directory has data.
    #[error(
        "{of_etcd} has the data of an etcd member, and revd's default directory {own} does not \
         exist. To import that data, set --data-dir={}; to start empty, set --data-dir={}",
        revd_net::fields::shell::shell_path(of_etcd),
        revd_net::fields::shell::shell_path(own)
    )]
    DataOfEtcd {
        /// revd's default directory.
        own: String,
        /// etcd's.
        of_etcd: String,
    },
    /// A key or a variable is unknown, and nearly a known one.
    #[error("{given} is unknown, and would be ignored; write {meant}, or remove it")]
    Misspelled {
        /// The name that was given.
        given: String,
        /// The known name.
        meant: String,
    },
    /// A flag or a variable asks for a protection that the configuration file lacks.
    #[error(
        "{given} would be ignored, because a configuration file replaces all flags and variables; \
         set {key} in the file instead"
    )]
    BesideFile {
        /// The flag or the variable.
        given: String,
        /// The key for it.
        key: &'static str,
    },
    /// A value would keep the member from serving its clients.
    #[error("{0}")]
    TooLow(String),
    /// An argument is not a flag.
    #[error("'{0}' is not a valid flag; see 'revd --help'")]
    Positional(String),
    /// A proxy subcommand appears after server flags.
    #[error("the command '{0}' must be the first argument, as in 'revd {0} start'")]
    Command(String),
    /// Two sources give the same option different values.
    #[error("{first} and {second} contradict each other; keep one of them")]
    Contradiction {
        /// The first source and its value.
        first: String,
        /// The second source and its value.
        second: String,
    },
    /// An item of `--follow` is not an HTTP or HTTPS URL.
    #[error("--follow {0:?} is not a client URL; write it as http://HOST:PORT")]
    Follow(String),
    /// The first live migration flag is set without the second, which it requires.
    #[error("{0} requires {1}")]
    HalfFollow(&'static str, &'static str),
    /// The tracing sampling rate is above 1,000,000 per million.
    #[error("--distributed-tracing-sampling-rate {0} must be between 0 and 1000000")]
    SamplingRate(u32),
    /// A feature gate has no boolean value.
    #[error("--feature-gates {0:?} must be Name=true or Name=false")]
    Gate(String),
    /// `LeaseCheckpointPersist` is enabled without `LeaseCheckpoint`.
    #[error("feature gate LeaseCheckpointPersist requires LeaseCheckpoint=true")]
    HalfCheckpoint,
    /// `--proxy` requests etcd's v2 proxy, which revd does not have.
    #[error(
        "--proxy={0}: the v2 proxy was removed from etcd, and revd does not have it; remove the \
         option only if this process should be a member that stores its own data"
    )]
    Proxy(String),
    /// An environment variable and a flag give the same option different values.
    #[error(
        "conflicting environment variable {0} is shadowed by corresponding command-line flag \
         (either unset environment variable or disable flag)"
    )]
    Shadowed(String),
    /// An environment variable has an invalid value.
    #[error("invalid value {value:?} for {variable}: {reason}")]
    Variable {
        /// The name of the variable.
        variable: String,
        /// The value, with any password redacted.
        value: String,
        /// What is wrong with the value.
        reason: String,
    },
    /// The configuration file cannot be read.
    #[error("cannot read configuration file {path}: {reason}")]
    File {
        /// The path of the file.
        path: String,
        /// What is wrong with the file.
        reason: String,
    },
    /// A key in the configuration file has an invalid value.
    #[error("configuration file {path}: {key}: {reason}")]
    Key {
        /// The path of the file, and the line number if it is known.
        path: String,
        /// The full key, such as `client-transport-security.cert-file`.
        key: String,
        /// What is wrong with the value.
        reason: String,
    },
    /// More than one bootstrap method is configured.
    #[error(
        "multiple discovery or bootstrap flags are set; choose one of --initial-cluster, \
         --discovery-endpoints, --discovery-srv and --discovery"
    )]
    ManyBootstraps,
    /// Only one of `--discovery-endpoints` and `--discovery-token` is set. The field is the missing
    /// flag.
    #[error("--discovery-endpoints and --discovery-token must both be set; {0} is missing")]
    HalfDiscovery(&'static str),
    /// Only one of `--discovery-user` and `--discovery-password` is set. The field is the missing
    /// flag.
    #[error("--discovery-user and --discovery-password must both be set; {0} is missing")]
    HalfDiscoveryUser(&'static str),
    /// `--discovery-endpoints` has an empty item.
    #[error("--discovery-endpoints has an empty item")]
    EmptyEndpoint,
    /// A discovery endpoint has a scheme other than `http` or `https`.
    #[error("--discovery-endpoints {0} must start with http:// or https://, or have no scheme")]
    DiscoveryScheme(String),
    /// The flag with this name needs at least one URL.
    #[error("--{0} must not be empty")]
    Empty(&'static str),
    /// The server's own validation rejected the configuration.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// `--logger` has an unknown value.
    #[error("unknown logger option {0:?}; it must be 'zap'")]
    Logger(String),
    /// `--log-outputs` or the log rotation settings are invalid.
    #[error(transparent)]
    LogOutputs(#[from] InvalidOutputs),
    /// `--log-format` has an unknown value.
    #[error("unknown log format {0:?}; it must be 'json' or 'console'")]
    LogFormat(String),
    /// `--metrics` has an unknown value.
    #[error("unknown --metrics value {0:?}; it must be 'basic' or 'extensive'")]
    Metrics(String),
    /// `--auto-compaction-mode` has an unknown value.
    #[error("unknown auto-compaction mode {0:?}; it must be 'periodic' or 'revision'")]
    CompactionMode(String),
    /// `--auto-compaction-retention` is neither a number nor a duration.
    #[error("--auto-compaction-retention {0:?} is neither a number nor a duration such as 8h")]
    Retention(String),
    /// A URL is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
}

/// A warning or an informational message about the configuration, to be logged at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// An `ETCD_*` variable matches no option.
    UnknownVariable(String),
    /// An environment variable set an option.
    UsedVariable {
        /// The name of the variable.
        name: String,
        /// The value, with any password redacted.
        value: String,
    },
    /// `ETCD_VERSION` is set. It is ignored, because it would act as `--version`.
    VersionVariable,
    /// The configuration was read from this file.
    ConfigFile(String),
    /// The configuration file at this path is empty.
    EmptyFile(String),
    /// This line of the file has a duration without a unit, and below 1 ms when read as
    /// nanoseconds. The operator probably meant another unit.
    Nanoseconds(String),
    /// These flags and variables are ignored because a configuration file is used.
    NotCounted(Vec<String>),
    /// These etcd options are accepted but have no effect.
    WithoutEffect {
        /// The options that revd does not need.
        meaningless: Vec<String>,
        /// The options for features that revd does not implement.
        not_built: Vec<String>,
    },
    /// These feature gates are unknown.
    UnknownGates(Vec<String>),
    /// A key in the configuration file matches no option.
    UnknownKey {
        /// The key.
        key: String,
        /// The option that it is a misspelling of, if any.
        meant: Option<&'static str>,
    },
    /// A flag is set that etcd also ignores.
    IgnoredFlag(String),
    /// `--data-dir` is not set, so this default directory is used.
    DefaultDataDir(String),
    /// This address of the default route is advertised for a wildcard listener.
    DefaultHost(String),
    /// The member has the default name.
    DefaultName,
    /// `--max-request-bytes` is above the recommended 10 MiB.
    LargeRequests(u32),
    /// A flag has no effect with the other settings.
    Overridden {
        /// The flag.
        flag: &'static str,
        /// Why it has none.
        why: &'static str,
    },
}

impl Notice {
    /// Logs the notice.
    pub fn log(&self) {
        match self {
            Notice::UnknownVariable(name) => tracing::warn!(
                "environment-variable" = %name,
                "unrecognized environment variable"
            ),
            Notice::UsedVariable { name, value } => tracing::info!(
                "variable-name" = %name,
                "variable-value" = %value,
                "recognized and used environment variable"
            ),
            Notice::VersionVariable => tracing::warn!(
                "environment-variable" = "ETCD_VERSION",
                "cannot set special environment variable"
            ),
            Notice::ConfigFile(path) => tracing::info!(
                path = %path,
                "loaded server configuration, other configuration command line flags and \
                 environment variables will be ignored if provided"
            ),
            Notice::EmptyFile(path) => {
                tracing::warn!(path = %path, "the configuration file is empty; using the defaults");
            }
            Notice::Nanoseconds(line) => tracing::warn!(
                line = %line,
                "a duration without a unit is in nanoseconds; add a unit, as in 5s or 5ms"
            ),
            Notice::NotCounted(names) => tracing::warn!(
                options = list(names).as_slice(),
                "ignoring flags and environment variables because a configuration file is used"
            ),
            Notice::WithoutEffect { meaningless, not_built } => tracing::warn!(
                "without-meaning" = list(meaningless).as_slice(),
                "not-built-yet" = list(not_built).as_slice(),
                "some etcd options have no effect in revd"
            ),
            Notice::UnknownGates(names) => {
                tracing::warn!(gates = list(names).as_slice(), "unrecognized feature gates");
            }
            Notice::UnknownKey { key, meant } => {
                tracing::warn!(
                    key = %key,
                    "did-you-mean" = meant,
                    "unrecognized key in the configuration file"
                );
            }
            Notice::IgnoredFlag(name) => {
                tracing::warn!(flag = %name, "ignoring a flag that etcd no longer supports");
            }
            Notice::Overridden { flag, why } => tracing::warn!(flag, "ignoring a flag: {why}"),
            Notice::DefaultDataDir(path) => log_default_data_dir(path),
            Notice::DefaultHost(host) => {
                tracing::info!(host = %host, "detected default host for advertise");
            }
            Notice::DefaultName => {
                tracing::warn!(name = "default", "it isn't recommended to use default name");
            }
            Notice::LargeRequests(bytes) => tracing::warn!(
                "max-request-bytes" = *bytes,
                "recommended-request-bytes" = 10 * 1024 * 1024,
                "exceeded recommended request limit"
            ),
        }
    }
}

fn log_default_data_dir(path: &str) {
    tracing::warn!("data-dir" = %path, "'data-dir' was empty; using default");
    let of_etcd = std::path::Path::new(path).with_extension("etcd");
    // `snapshot restore` writes to that directory by default too.
    if of_etcd.join("member").exists() && of_etcd != std::path::Path::new(path) {
        tracing::warn!(
            "etcd-data-dir" = %of_etcd.display(),
            "starting without the data in etcd's default data directory; to use it, set \
             --data-dir to that directory"
        );
    }
}
