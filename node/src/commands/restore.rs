//! `revd restore`: creates a member's data directory from a snapshot or an archive.
//!
//! The arguments are the snapshot file or the archive's URL, the flags of this command, and the
//! server flags with which the member will be started.

mod archive;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, ArgAction, Command};
use revd_ctl::RestoreOptions;
use revd_server::config::Urls;
use revd_server::restore::{RestoreError, RestoreHandle, Snapshot, restore, restore_with};

use super::process;
use crate::config::value::{self, Kind};
use crate::config::{self, Config, Parsed};
use crate::log;

/// The name of the subcommand.
pub const NAME: &str = "restore";

/// The short help that is printed after a usage error.
pub const HELP: &str = "\
Usage: revd restore <FILE> [--bump-revision <N> --mark-compacted] [--skip-hash-check] [SERVER FLAGS]
       revd restore <URL> --at <WHEN> [--timeline <NAME>] [--to-snapshot <FILE>] [SERVER FLAGS]

For more information, try 'revd restore --help'.
";

/// The definition is only for the help: [`read`] parses the arguments.
pub(super) fn command() -> Command {
    let switch = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    Command::new(NAME)
        .about("Create a member of a new cluster from a backup")
        .override_usage(
            "revd restore <FILE> [OPTIONS] [SERVER FLAGS]\n       \
             revd restore <URL> --at <WHEN> [OPTIONS] [SERVER FLAGS]",
        )
        .arg(Arg::new("FILE").required(true).help(
            "A revd or etcd snapshot, - for standard input, or the URL of an archive. It \
                     must come first.",
        ))
        .args(archive::arguments())
        .arg(Arg::new("bump-revision").long("bump-revision").value_name("N").help(
            "Raise the revision by exactly N. For a snapshot, it requires --mark-compacted. 0 \
             keeps the revision, as etcd does, so that revisions repeat. By default, the first \
             leader raises it above all that clients can have seen.",
        ))
        .arg(switch("mark-compacted").help(
            "Mark all revisions below the bumped one as compacted, so that watches fail and their \
             clients list the keys again. Requires --bump-revision.",
        ))
        .arg(switch("skip-hash-check").help(
            "Accept a file without an integrity hash, such as a database copied from an etcd data \
             directory.",
        ))
        .after_help(
            "Run this command on every machine with the same file, and with the server flags that \
             the member will be started with, such as --name, --data-dir, --initial-cluster and \
             --initial-advertise-peer-urls. Then start the members. For an archive, the first \
             run prints the flags that give the other members the same state.",
        )
}

pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    let source = arguments.first().and_then(|source| source.to_str());
    let outcome = match source.filter(|it| config::is_archive_url(it) && !it.starts_with('-')) {
        Some(url) => archive::run(url, &arguments[1..]),
        None => {
            read(arguments.iter().cloned(), process::environment()).map(|(parsed, snapshot)| {
                with_logging(&parsed, |config| restore(config, snapshot).map(|()| String::new()))
            })
        }
    };
    outcome.unwrap_or_else(|stop| match stop {
        Stop::Help => super::help::print(&[NAME.into()]),
        Stop::Usage(message) => {
            eprintln!("{message}\n\n{HELP}");
            ExitCode::from(process::USAGE_EXIT_CODE)
        }
        Stop::Settings(stop) => process::report_stop(&stop),
    })
}

/// Restores a snapshot for `revctl snapshot restore`, which like etcdutl reads no variables.
pub(super) fn silently(options: RestoreOptions, handle: &RestoreHandle) -> Result<(), String> {
    let RestoreOptions { file, bump_revision, skip_hash_check, .. } = options;
    let mut config = revd_server::Config::new(options.name, options.data_dir);
    config.wal_dir = options.wal_dir;
    config.initial_cluster = value::normalize_cluster(&options.initial_cluster);
    config.initial_cluster_token = options.initial_cluster_token;
    let urls = value::normalize(Kind::Urls, &options.initial_advertise_peer_urls);
    config.initial_advertise_peer_urls = urls
        .and_then(|urls| Urls::parse(&urls).map_err(|error| error.to_string()))
        .map_err(|why| format!("invalid --initial-advertise-peer-urls: {why}"))?;
    config.check_urls().map_err(|error| error.to_string())?;
    let snapshot = Snapshot { file, bump_revision, skip_hash_check };
    restore_with(&config, snapshot, handle).map_err(|error| log::causes(&error))
}

/// Runs a restore, and prints the text that it returns.
fn with_logging(
    parsed: &Parsed,
    restore: impl FnOnce(&revd_server::Config) -> Result<String, RestoreError>,
) -> ExitCode {
    if let Err(error) = log::start_with(parsed.config.log, &parsed.config.log_outputs) {
        return process::reject_config(&error);
    }
    parsed.notices.iter().for_each(config::Notice::log);
    match restore(&parsed.config.server) {
        Ok(text) => process::print(&text),
        Err(error) => process::fail("nothing was restored", &error),
    }
}

fn usage(why: &str) -> Stop {
    Stop::Usage(format!("revd restore: {why}"))
}

/// Why a command line does not lead to a restore.
#[derive(Debug)]
pub enum Stop {
    /// Help was requested.
    Help,
    /// The snapshot file is missing, or a flag of `revd restore` is invalid.
    Usage(String),
    /// The server flags are invalid, or request another action, such as `--version`.
    Settings(config::Stop),
}

/// Parses the arguments that follow `revd restore`, for a snapshot.
///
/// # Errors
/// A [`Stop`] if the arguments are invalid or request help.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<(Parsed, Snapshot), Stop> {
    let mut arguments = arguments.into_iter();
    let file =
        arguments.next().ok_or_else(|| usage("the snapshot file or archive URL is missing"))?;
    let first_flag = file.to_str().and_then(split_flag);
    if first_flag.is_some_and(|(name, _)| name == "help" || name == "h") {
        return Err(Stop::Help);
    }
    if first_flag.is_some() {
        return Err(usage("the snapshot file or archive URL must be the first argument"));
    }
    let mut snapshot = Snapshot { file: file.into(), bump_revision: None, skip_hash_check: false };
    if let Some(dir) = snapshot.file.canonicalize().ok().filter(|path| path.is_dir()) {
        return Err(usage(&format!(
            "{0} is a directory; name a snapshot file, or write an archive as file://{0}",
            dir.display()
        )));
    }
    let (mut mark_compacted, mut server_flags) = (false, Vec::new());
    while let Some(argument) = arguments.next() {
        let switch = |value: Option<&str>| match value {
            None | Some("true") => Ok(true),
            Some("false") => Ok(false),
            Some(_) => Err(usage("--mark-compacted and --skip-hash-check must be true or false")),
        };
        match argument.to_str().and_then(split_flag) {
            Some(("bump-revision", value)) => {
                let next = value.map(OsString::from).or_else(|| arguments.next());
                let number = next.as_ref().and_then(|text| text.to_str()?.trim().parse().ok());
                let number: u64 =
                    number.ok_or_else(|| usage("--bump-revision requires a number"))?;
                snapshot.bump_revision = Some(number);
            }
            Some(("mark-compacted", value)) => mark_compacted = switch(value)?,
            Some(("skip-hash-check", value)) => snapshot.skip_hash_check = switch(value)?,
            Some((name @ ("at" | "timeline" | "to-snapshot"), _)) => {
                return Err(usage(&format!(
                    "--{name} needs an archive, as file:///DIRECTORY or s3://BUCKET/PREFIX; a \
                     snapshot file is restored as it was saved"
                )));
            }
            _ => server_flags.push(argument),
        }
    }
    if (snapshot.bump_revision > Some(0)) != mark_compacted {
        return Err(usage("--bump-revision and --mark-compacted must be used together"));
    }
    let parsed = Config::read(server_flags, environment).map_err(Stop::Settings)?;
    Ok((parsed, snapshot))
}

/// Splits `-name`, `--name` or `--name=value` into the name and the value. Returns `None` for an
/// argument that is not a flag.
fn split_flag(argument: &str) -> Option<(&str, Option<&str>)> {
    let flag = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'));
    let flag = flag.filter(|_| argument != "-")?;
    Some(flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<(Parsed, Snapshot), Stop> {
        read(line.split_whitespace().map(OsString::from), [])
    }

    #[test]
    fn server_flags_and_restore_flags_can_be_mixed() {
        let line =
            "a.db --name m0 -bump-revision 5 --mark-compacted --data-dir=/d --skip-hash-check";
        let (parsed, snapshot) = parse(line).unwrap();
        assert_eq!(
            (parsed.config.server.name.as_str(), parsed.config.server.data_dir.to_str()),
            ("m0", Some("/d"))
        );
        assert_eq!((snapshot.file.to_str(), snapshot.bump_revision), (Some("a.db"), Some(5)));
        assert!(snapshot.skip_hash_check);
        assert!(!parse("a.db --skip-hash-check=false").unwrap().1.skip_hash_check);
    }

    #[test]
    fn invalid_command_lines_are_rejected() {
        for line in ["", "--name m0", "a.db --bump-revision x", "a.db --bump-revision 5"] {
            assert!(matches!(parse(line), Err(Stop::Usage(_))), "{line}");
        }
        assert!(matches!(parse("--help"), Err(Stop::Help)));
        assert!(matches!(parse("a.db --nme m0"), Err(Stop::Settings(_))));
    }
}
