//! Reads the command line, with the syntax of Go's flag package.
//!
//! A flag has one dash or two, and its value follows as `--name value` or `--name=value`. The first
//! word that is no flag ends the flags. [`normalise`]
//! rewrites all of this to `--name=value`. clap parses and checks that form, and writes the help.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use revd_server::fields::redact;

use super::given::{Given, Origin, Unfit};
use super::options;
use super::table::KNOWN;
use super::value::{self, FORMS, Kind};
use super::{Error, Stop};

/// The part of the help that lists the commands.
const COMMANDS: &str = "\
Commands:
  follow             Start a member that copies a running etcd cluster
  follow-status      Show how far a live migration is
  take-over          End a live migration and take the place of etcd
  snapshot           Save a snapshot of a running cluster
  restore            Create a member of a new cluster from a snapshot
  revert-to-etcd     Put etcd's files back into a converted data directory; drops later writes
  rotate-token-keys  Replace the keys that sign simple tokens
  gateway start      Run a TCP proxy
  grpc-proxy start   Run a gRPC proxy
";

/// Parses the arguments after the program's name.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Given, Stop> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let shown = visible(arguments.iter().map(|raw| raw.to_string_lossy().into_owned()));
    // A word is a password by its position, so errors quote it from the whole redacted line.
    let quote = |word: &OsStr| {
        let position = arguments.iter().rposition(|argument| argument == word);
        position.map_or_else(String::new, |position| shown[position].clone())
    };
    let (tokens, positional) = normalise(arguments.iter().cloned(), &quote)?;
    let mut matches = match command().try_get_matches_from(tokens) {
        Ok(matches) => matches,
        Err(error) if error.kind() == ErrorKind::DisplayHelp => return Err(Stop::Help),
        Err(error) => return Err(Stop::Usage(message(&error))),
    };
    if let Some(word) = positional {
        let word = quote(word.as_ref());
        let command = word == "gateway" || word == "grpc-proxy";
        let refused = if command { Error::Command(word) } else { Error::Positional(word) };
        return Err(Stop::Refused(refused));
    }
    let mut given = Given::default();
    for name in options::names() {
        let Some(text) = matches.remove_one::<String>(name) else { continue };
        given.add(name, &text, Origin::Flag(name)).map_err(|unfit| match unfit {
            Unfit::Refused(error) => Stop::Refused(error),
            Unfit::Value(reason) => {
                let text = redact::value(name, &text);
                Stop::Usage(format!("invalid value {text:?} for --{name}: {reason}"))
            }
        })?;
    }
    if given.take_switch("version") {
        return Err(Stop::Version);
    }
    Ok(given)
}

/// The arguments as a log may show them: without passwords.
pub fn visible(arguments: impl IntoIterator<Item = String>) -> Vec<String> {
    redact::arguments(arguments)
}

/// Rewrites the arguments to `--name=value`, and returns the first word that is no flag.
///
/// Unknown flags pass unchanged, and clap refuses them.
fn normalise(
    arguments: impl IntoIterator<Item = OsString>,
    quote: &impl Fn(&OsStr) -> String,
) -> Result<(Vec<String>, Option<String>), Stop> {
    let mut tokens = vec!["revd".to_owned()];
    let arguments = arguments.into_iter().map(|argument| {
        argument
            .into_string()
            .map_err(|raw| Stop::Usage(format!("argument {:?} is not valid UTF-8", quote(&raw))))
    });
    let mut arguments = arguments.peekable();
    while let Some(argument) = arguments.next().transpose()? {
        let Some(flag) = argument.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
            return Ok((tokens, Some(argument)));
        };
        let flag = flag.strip_prefix('-').unwrap_or(flag);
        if flag.is_empty() {
            return Ok((tokens, arguments.next().transpose()?));
        }
        if flag.starts_with(['-', '=']) {
            return Err(Stop::Usage(format!("bad flag syntax: {}", quote(argument.as_ref()))));
        }
        let is_option = !flag.contains('=') && options::names().any(|name| name == flag);
        // A switch needs no value, but many write one as if it did.
        let is_value = |next: &Result<String, Stop>| {
            let is_truth = matches!(next.as_deref(), Ok("true" | "false"));
            is_option && (is_truth || options::kind(flag) != Kind::Switch)
        };
        let token = match arguments.next_if(is_value).transpose()? {
            Some(value) => format!("--{flag}={value}"),
            None if flag == "h" => "--help".to_owned(),
            None => format!("--{flag}"),
        };
        add_up(&mut tokens, token);
    }
    Ok((tokens, None))
}

/// Adds a flag to those before it. Of most flags, the last one counts, but feature gates add up.
fn add_up(tokens: &mut Vec<String>, token: String) {
    const GATES: &str = "--feature-gates=";
    let before = tokens.iter_mut().find(|before| before.starts_with(GATES));
    match (before, token.strip_prefix(GATES)) {
        (Some(before), Some(gates)) => {
            before.push(',');
            before.push_str(gates);
        }
        _ => tokens.push(token),
    }
}

/// The options in clap's form.
fn command() -> Command {
    let shown = KNOWN.iter().map(|option| {
        argument(option.name, option.place.kind())
            .help(option.help)
            .help_heading(option.group)
            .default_value_if_shown(option.default)
    });
    let hidden = options::names()
        .filter(|name| !KNOWN.iter().any(|option| option.name == *name))
        .map(|name| argument(name, options::kind(name)).hide(true));
    Command::new("revd")
        .args_override_self(true)
        .disable_version_flag(true)
        .override_usage("revd [--flag value | --flag=value ...]\n       revd COMMAND [--help]")
        .about(
            "revd is a strongly consistent key-value store that speaks etcd's v3 API. Without any \
             flag it\nserves clients at http://localhost:2379, and keeps its data in default.revd.",
        )
        .help_template(format!(
            "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{COMMANDS}\n{{all-args}}{{after-help}}"
        ))
        .after_help(forms())
        .args(shown)
        .args(hidden)
}

/// The end of the help: how values are written, and where else they may come from.
fn forms() -> String {
    let rows = FORMS
        .iter()
        .map(|(_, name, form, example)| format!("  {name:<7} {form}, such as {example}\n"));
    format!(
        "Values:\n{}\nEach flag can also be set by an environment variable: ETCD_ and the name in \
         capitals, with _ for -,\nas in ETCD_DATA_DIR; or in the file that --config-file names. \
         etcd's other flags are accepted, too.\n",
        rows.collect::<String>()
    )
}

trait ShowDefault {
    fn default_value_if_shown(self, text: &'static str) -> Self;
}

impl ShowDefault for Arg {
    /// The default is only a part of the help text. If clap knew it, an option that was not given
    /// would look as if it was.
    fn default_value_if_shown(self, text: &'static str) -> Arg {
        if text.is_empty() {
            return self;
        }
        let help = self.get_help().map(ToString::to_string).unwrap_or_default();
        self.help(format!("{help} [default: {text}]"))
    }
}

fn argument(name: &'static str, kind: Kind) -> Arg {
    let argument = Arg::new(name)
        .long(name)
        .action(ArgAction::Set)
        .require_equals(true)
        .value_name(value::form(kind).0);
    match kind {
        Kind::Switch => argument.num_args(0..=1).default_missing_value("true"),
        _ => argument,
    }
}

/// clap's message without its hints, which describe another syntax.
fn message(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let lines: Vec<&str> = text.lines().take_while(|line| !line.starts_with("Usage:")).collect();
    let mut lines = lines.join("\n");
    if let Some(end) = lines.find("\n\nFor more information") {
        lines.truncate(end);
    }
    lines.trim_end().to_owned()
}

/// The line that shows how to call the program.
#[must_use]
pub fn usage() -> String {
    format!("{}\n", command().render_usage())
}

/// The help: all flags.
#[must_use]
pub fn help() -> String {
    command().render_help().to_string()
}

/// The text of `--version`: revd's own version first, then etcd's four lines.
#[must_use]
pub fn version() -> String {
    format!(
        "revd {}\netcd Version: {}\nGit SHA: Not provided\nGo Version: none (Rust)\n\
         Go OS/Arch: {}/{}\n",
        env!("CARGO_PKG_VERSION"),
        crate::ETCD_VERSION,
        std::env::consts::OS,
        match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        },
    )
}
