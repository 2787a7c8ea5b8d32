//! Translates the flag syntax of the v2 commands to clap's.
//!
//! Every flag may have one dash or two (`-ttl`, `--r`). Global flags precede the command. After the
//! first operand, a word that is not a flag of the command is an operand, as in `set key -1`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::Command;

use super::code;
use crate::failure::{Failure, Outcome};

pub(super) fn for_clap(mut command: &Command, words: Vec<OsString>) -> Outcome<Vec<OsString>> {
    let mut words = words.into_iter();
    let mut translated: Vec<OsString> = words.next().into_iter().collect();
    let (mut operands, mut are_flags_over) = (Vec::new(), false);
    while let Some(word) = words.next() {
        let may_be_flag = !are_flags_over && word.len() > 1 && word.as_bytes().starts_with(b"-");
        if may_be_flag && word == "--" {
            are_flags_over = true;
        } else if may_be_flag && let Some(flag) = flag(command, &word, &mut words) {
            translated.push(flag);
        } else if may_be_flag && operands.is_empty() {
            // clap reports the unknown flag. With one dash, it would read `-user` as `-u ser`.
            translated.push(format!("--{}", word.to_string_lossy().trim_start_matches('-')).into());
            return Ok(translated);
        } else if !command.has_subcommands() {
            operands.push(word);
        } else if word == "help" || word == "h" {
            return Ok(translated.into_iter().chain(["help".into()]).chain(words).collect());
        } else {
            command = command.find_subcommand(&word).ok_or_else(|| unknown_command(&word))?;
            translated.push(word);
            are_flags_over = false;
        }
    }
    if command.has_subcommands() {
        translated.push("--help".into());
    } else if !operands.is_empty() {
        translated.push("--".into());
    }
    Ok([translated, operands].concat())
}

/// Returns `--name` or `--name=value` if `word` is a flag of the command. The value may be the next
/// of the `following` words.
fn flag(
    command: &Command,
    word: &OsStr,
    following: &mut impl Iterator<Item = OsString>,
) -> Option<OsString> {
    let word = word.as_bytes();
    let word = word.strip_prefix(b"--").or_else(|| word.strip_prefix(b"-"))?;
    let mut parts = word.splitn(2, |byte| *byte == b'=');
    let name = str::from_utf8(parts.next()?).ok()?;
    if matches!(name, "h" | "help") {
        return Some("--help".into());
    }
    let short = |flag: &clap::Arg| flag.get_short().map(String::from);
    let flag = command
        .get_arguments()
        .find(|flag| flag.get_long() == Some(name) || short(flag).as_deref() == Some(name))?;
    let mut translated: OsString =
        flag.get_long().map_or_else(|| format!("-{name}"), |long| format!("--{long}")).into();
    let value = match parts.next() {
        None if flag.get_action().takes_values() => following.next(),
        attached => attached.map(|value| OsStr::from_bytes(value).to_owned()),
    };
    if let Some(value) = value {
        translated.push("=");
        translated.push(value);
    }
    Some(translated)
}

fn unknown_command(word: &OsStr) -> Failure {
    let remedy = "see 'revctl --help', or unset ETCDCTL_API for the v3 commands";
    Failure::new(code::UNKNOWN_COMMAND, format!("there is no v2 command {word:?}; {remedy}"))
}
