//! The syntax of flags and their values in etcdctl, where it differs from clap's.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use bytes::Bytes;
use clap::{Arg, ArgAction, Command};

/// Makes a command and its subcommands accept flags as Go programs do: a switch may have a value
/// (`--prefix=false`), a value may start with a dash, and the last of repeated flags counts.
pub(crate) fn go_flags(command: Command) -> Command {
    command.args_override_self(true).mut_args(go_flag).mut_subcommands(go_flags)
}

/// [`go_flags`] for one argument.
pub(crate) fn go_flag(flag: Arg) -> Arg {
    match flag.get_action() {
        _ if flag.is_positional() => flag,
        ArgAction::SetTrue => {
            let flag = match flag.get_default_values() {
                [] => flag.default_value("false").hide_default_value(true),
                _ => flag,
            };
            let flag = flag.action(ArgAction::Set).value_name("BOOL").value_parser(boolean);
            flag.num_args(0..=1).require_equals(true).default_missing_value("true")
        }
        ArgAction::Set | ArgAction::Append => flag.allow_hyphen_values(true),
        _ => flag,
    }
}

fn boolean(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err("expected true or false"),
    }
}

/// Parses a duration such as `500ms` or `1m30s`.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    let duration = revd_net::fields::parse_duration(text).map(Duration::from_nanos);
    duration.ok_or("expected a number with a unit, such as 500ms, 5s or 1m30s")
}

/// The bytes of an argument. Keys and values need not be UTF-8.
pub(crate) fn bytes(argument: &OsStr) -> Bytes {
    Bytes::copy_from_slice(argument.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_gos_syntax() {
        for (text, milliseconds) in [("0", 0), (".5s", 500), ("30s1m", 90_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(milliseconds)));
        }
        assert!(["", "5", "-1s", "PT1S"].iter().all(|text| duration(text).is_err()));
    }
}
