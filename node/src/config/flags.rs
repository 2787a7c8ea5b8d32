//! Parses the server's command line, which has the syntax of Go's `flag` package.
//!
//! A flag has one or two dashes, and is written `--name value` or `--name=value`. The first
//! argument that is not a flag ends the flags. [`normalize`] rewrites every flag to `--name=value`,
//! and clap parses that form.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use revd_net::fields::redact;

use super::option_values::{AddError, OptionValues, Origin};
use super::options::{self, OptionSpec, Support};
use super::table;
use super::value::{self, FORMATS, Kind};
use super::{Error, Stop};

/// Parses the arguments that follow the name of the binary.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<OptionValues, Stop> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let shown = visible(arguments.iter().map(|raw| raw.to_string_lossy().into_owned()));
    // Whether an argument is a password depends on the flag in front of it, so errors quote
    // arguments from the redacted command line.
    let quote = |word: &OsStr| {
        let position = arguments.iter().rposition(|argument| argument == word);
        position.map_or_else(String::new, |position| shown[position].clone())
    };
    let (tokens, positional) = normalize(arguments.iter().cloned(), &quote)?;
    let mut matches = match command().args_override_self(true).try_get_matches_from(tokens) {
        Ok(matches) => matches,
        Err(error) if error.kind() == ErrorKind::DisplayHelp => return Err(Stop::Help),
        Err(error) => return Err(Stop::Usage(message(&error))),
    };
    if let Some(word) = positional {
        let word = quote(word.as_ref());
        let command = word == "gateway" || word == "grpc-proxy";
        let error = if command { Error::Command(word) } else { Error::Positional(word) };
        return Err(Stop::Refused(error));
    }
    let mut values = OptionValues::default();
    for name in options::names() {
        let Some(text) = matches.remove_one::<String>(name) else { continue };
        values.add(name, &text, Origin::Flag(name)).map_err(|error| match error {
            AddError::Conflict(error) => Stop::Refused(error),
            AddError::InvalidValue(reason) => {
                let text = redact::value(name, &text);
                Stop::Usage(format!("invalid value {text:?} for --{name}: {reason}"))
            }
        })?;
    }
    if values.take_bool("version") {
        return Err(Stop::Version);
    }
    Ok(values)
}

/// The arguments with all passwords redacted, for logging.
pub fn visible(arguments: impl IntoIterator<Item = String>) -> Vec<String> {
    redact::arguments(arguments)
}

/// Rewrites the flags to `--name=value`. Also returns the first argument that is not a flag.
///
/// Unknown flags are passed on for clap to reject.
fn normalize(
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
        // A boolean flag needs no value, but `--flag true` is common enough to accept.
        let is_value = |next: &Result<String, Stop>| {
            let is_bool = matches!(next.as_deref(), Ok("true" | "false"));
            is_option && (is_bool || options::kind(flag) != Kind::Bool)
        };
        let token = match arguments.next_if(is_value).transpose()? {
            Some(value) => format!("--{flag}={value}"),
            None if flag == "h" => "--help".to_owned(),
            None => format!("--{flag}"),
        };
        push_flag(&mut tokens, token);
    }
    Ok((tokens, None))
}

/// Appends a flag. If a flag is repeated, the last value wins, except that `--feature-gates`
/// accumulates.
fn push_flag(tokens: &mut Vec<String>, token: String) {
    const GATES: &str = "--feature-gates=";
    let earlier = tokens.iter_mut().find(|earlier| earlier.starts_with(GATES));
    match (earlier, token.strip_prefix(GATES)) {
        (Some(earlier), Some(gates)) => {
            earlier.push(',');
            earlier.push_str(gates);
        }
        _ => tokens.push(token),
    }
}

/// The server's flags as a clap command, which is also the root of the command tree.
pub(crate) fn command() -> Command {
    let shown = table::options().map(|option| {
        argument(option.name, option.field.kind())
            .help(help_text(option))
            .help_heading(option.group)
    });
    let hidden = options::names()
        .filter(|name| !table::options().any(|option| option.name == *name))
        .map(|name| {
            let argument = argument(name, options::kind(name)).hide(true);
            match options::look_up(name) {
                Some(Support::NoEffect(option)) => argument.help(option.reason),
                _ => argument,
            }
        });
    Command::new("revd")
        .disable_version_flag(true)
        .override_usage(
            "revd [--flag value | --flag=value ...]\n       revd <COMMAND> [ARGUMENTS]\n       \
             revd help [COMMAND]",
        )
        .about(
            "revd is a strongly consistent key-value store that implements the etcd v3 API. \
             Without a command, it runs a cluster member. By default, that member serves clients \
             at http://localhost:2379 and stores its data in ./default.revd.",
        )
        .after_help(epilogue())
        .args(shown)
        .args(hidden)
}

/// The help of one flag. The default is only part of the text: if clap knew it, every option would
/// appear to be set.
fn help_text(option: &OptionSpec) -> String {
    let default = match option.default {
        "" => String::new(),
        default => format!(" [default: {default}]"),
    };
    let marker = if option.is_revd_only { " [revd only]" } else { "" };
    format!("{}{default}{marker}", option.help)
}

/// The end of the help: value formats, environment variables and the configuration file.
fn epilogue() -> String {
    let rows = FORMATS
        .iter()
        .map(|(_, name, format, example)| format!("  {name:<9} {format}, such as {example}\n"));
    format!(
        "Value formats:\n{}\nA flag can also be set with an environment variable (ETCD_DATA_DIR \
         for --data-dir), or in the file given by --config-file. etcd flags that are not listed \
         here are accepted too: they are former names, or have no effect.\n",
        rows.collect::<String>()
    )
}

/// The clap definition of a flag in the form `--name=value`.
pub(crate) fn argument(name: &'static str, kind: Kind) -> Arg {
    let argument = Arg::new(name)
        .long(name)
        .action(ArgAction::Set)
        .require_equals(true)
        .value_name(value::format_of(kind).0);
    match kind {
        Kind::Bool => argument.num_args(0..=1).default_missing_value("true"),
        _ => argument,
    }
}

/// clap's error message without the usage and the hints, which describe clap's syntax.
fn message(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let lines: Vec<&str> = text.lines().take_while(|line| !line.starts_with("Usage:")).collect();
    let mut lines = lines.join("\n");
    if let Some(end) = lines.find("\n\nFor more information") {
        lines.truncate(end);
    }
    lines.trim_end().to_owned()
}

/// The usage lines, which are printed after an invalid flag.
#[must_use]
pub fn usage() -> String {
    format!("{}\n", command().render_usage())
}

/// The text of `--version`: revd's own version first, then etcd's four lines.
#[must_use]
pub fn version() -> String {
    format!(
        "revd {}\netcd Version: {}\nGit SHA: Not provided\nGo Version: none (Rust)\n\
         Go OS/Arch: {}/{}\n",
        env!("CARGO_PKG_VERSION"),
        revd_server::ETCD_VERSION,
        std::env::consts::OS,
        match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        },
    )
}
