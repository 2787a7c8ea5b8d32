//! The client commands, which send requests to a running cluster: `revd follow-status`,
//! `revd take-over`, `revd snapshot` and `revd rotate-token-keys`.

mod connection;
pub(super) mod follow_status;
pub(super) mod rotate_token_keys;
pub(super) mod snapshot;
pub(super) mod take_over;

use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, FromArgMatches};
use revd_client::{ConnectError, Connection, StatusKind};
use revd_ctl::migration::{Cluster, User};
use revd_net::fields::redact;
use tokio::runtime::Builder;
use tonic::{Code, Status};

use self::connection::ConnectionFlags;
use super::{process, tree};
use crate::log;

type Failure = Box<dyn Error + Send + Sync>;

/// Runs a client command, and prints its output or its error. `arguments` starts with its name.
pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    let runtime = match process::runtime(Builder::new_current_thread()) {
        Ok(runtime) => runtime,
        Err(code) => return code,
    };
    match runtime.block_on(run([&["revd".into()], arguments].concat())) {
        Ok(text) => process::print(&text),
        Err(error) => match error.downcast::<clap::Error>() {
            Ok(usage) if usage.use_stderr() => {
                eprint!("{}", redact::urls(&usage.to_string()));
                ExitCode::from(process::USAGE_EXIT_CODE)
            }
            Ok(help) => help.exit(),
            Err(error) => {
                eprintln!("Error: {}", redact::urls(&log::causes(&*error)));
                ExitCode::FAILURE
            }
        },
    }
}

/// Runs a client command (`follow-status`, `take-over`, `snapshot` or `rotate-token-keys`), and
/// returns its output. `arguments` starts with the name of the binary.
///
/// # Errors
/// The reason why the command failed, or a `clap::Error` with a usage error or the requested help.
pub async fn run(arguments: impl IntoIterator<Item = OsString>) -> Result<String, Failure> {
    fn flags<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, clap::Error> {
        T::from_arg_matches(matches)
    }
    let (name, matches) = parse(arguments)?;
    match name.as_str() {
        follow_status::NAME => follow_status::run(flags(&matches)?).await,
        take_over::NAME => take_over::run(flags(&matches)?).await,
        snapshot::NAME => snapshot::run(flags(&matches)?).await,
        rotate_token_keys::NAME => rotate_token_keys::run(flags(&matches)?).await,
        _ => Err(not_a_client_command().into()),
    }
}

/// Returns the name and the flags of the subcommand.
fn parse(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<(String, ArgMatches), clap::Error> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let mut matches = tree().try_get_matches_from(&arguments).map_err(|error| {
        let is_etcdctl_syntax = matches!(&arguments[..], [_, command, verb, ..]
            if command == snapshot::NAME && (verb == "save" || verb == "restore"));
        if is_etcdctl_syntax && error.kind() == ErrorKind::UnknownArgument {
            let usage = "'revd snapshot' has no subcommands; run 'revd snapshot FILE' to save a \
                         snapshot, or 'revd restore FILE' to restore one\n";
            return clap::Error::raw(ErrorKind::UnknownArgument, usage);
        }
        hide_stray_word(error)
    })?;
    matches.remove_subcommand().ok_or_else(not_a_client_command)
}

fn not_a_client_command() -> clap::Error {
    tree().error(ErrorKind::InvalidSubcommand, "the first argument is not a client command")
}

/// Masks an unexpected argument in the error, because it is often a password after `--user NAME`.
fn hide_stray_word(mut error: clap::Error) -> clap::Error {
    let is_word = |value: &ContextValue| {
        let text = value.to_string();
        // A URL is kept: the caller redacts its password.
        !text.starts_with('-') && !text.contains("://")
    };
    if error.kind() == ErrorKind::UnknownArgument
        && error.get(ContextKind::InvalidArg).is_some_and(is_word)
    {
        error.insert(ContextKind::InvalidArg, ContextValue::String("***".to_owned()));
    }
    error
}

/// Converts a gRPC error to its message, with advice if the cluster requires authentication.
fn status_error(status: Status) -> Failure {
    match status.message() {
        text if StatusKind::of(&status) == Some(StatusKind::UserEmpty) => {
            format!("{text}; authentication is enabled, so add --user and --password-file").into()
        }
        text => text.into(),
    }
}

impl Cluster for ConnectionFlags {
    fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    fn user(&self) -> Result<User, Failure> {
        self.user()
    }

    async fn open(&self, endpoints: &[String], user: User) -> Result<Connection, Failure> {
        self.connect_as(endpoints.to_vec(), user).await
    }

    fn unavailability(error: &Failure) -> Option<String> {
        match error.downcast_ref() {
            Some(ConnectError::LogIn { status, .. }) if status.code() == Code::Unavailable => {
                Some(status.message().to_owned())
            }
            _ => None,
        }
    }

    fn describe(status: Status) -> Failure {
        status_error(status)
    }
}
