//! `revd help`, and the error for an unknown subcommand.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command};
use revd_net::fields::redact;

use super::{process, tree};

pub(super) fn command() -> Command {
    Command::new("help")
        .about("Print the help of revd or of one of its commands")
        .arg(Arg::new("COMMAND").num_args(0..).help("The command, such as 'gateway start'."))
        // The usage lines of `revd --help` show it already.
        .hide(true)
}

/// The text of `revd --help`: all subcommands and all server flags.
#[must_use]
pub fn help() -> String {
    tree().render_help().to_string()
}

fn is_help_flag(argument: &OsString) -> bool {
    ["--help", "-help", "--h", "-h"].iter().any(|flag| argument == flag)
}

/// Whether any argument is a help flag, even in a position where it would be another flag's value.
/// `revd revert-to-etcd --data-dir --help` must not revert a directory named `--help`.
pub(super) fn is_requested(arguments: &[OsString]) -> bool {
    arguments.iter().any(is_help_flag)
}

pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    let path: Vec<OsString> = arguments.iter().take_while(|a| !is_help_flag(a)).cloned().collect();
    print(&path)
}

/// Prints the help of the subcommand at `path`, such as `["gateway", "start"]`.
pub(super) fn print(path: &[OsString]) -> ExitCode {
    match render(path) {
        Ok(text) => process::print(&text),
        Err(message) => {
            eprintln!("error: {message}");
            ExitCode::from(process::USAGE_EXIT_CODE)
        }
    }
}

fn render(path: &[OsString]) -> Result<String, String> {
    let mut root = tree();
    // Building gives each subcommand its full name for the usage line.
    root.build();
    let mut command = &mut root;
    for name in path {
        let parent = command.get_bin_name().unwrap_or("revd").to_owned();
        command = command.find_subcommand_mut(name).ok_or_else(|| {
            let name = name.to_string_lossy();
            format!(
                "'{parent}' has no command '{}'; see '{parent} --help'",
                redact::addresses(&name)
            )
        })?;
    }
    Ok(command.render_help().to_string())
}

/// The error for a word among the server's arguments that is not a flag. It starts with etcd's
/// text.
pub(super) fn describe_stray_word(word: &str) -> String {
    if tree().find_subcommand(word).is_some() {
        return format!(
            "'{word}' is not a valid flag; a command must be the first argument, as in \
             'revd {word} ...'"
        );
    }
    if revd_ctl::has_command(word) {
        return format!("'{word}' is not a valid flag or command; see 'revctl {word} --help'");
    }
    let suggestion = similar_subcommand(word).map(|name| format!(" (did you mean '{name}'?)"));
    let suggestion = suggestion.unwrap_or_default();
    format!("'{word}' is not a valid flag or command{suggestion}; see 'revd --help'")
}

/// The subcommand that clap suggests for a misspelled name.
fn similar_subcommand(word: &str) -> Option<String> {
    if !word.starts_with(char::is_alphabetic) {
        return None;
    }
    let error = tree().try_get_matches_from(["revd", word]).err()?;
    match error.get(ContextKind::SuggestedSubcommand)? {
        // The closest match is the last one.
        ContextValue::Strings(names) => names.last().cloned(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn help_of(line: &str) -> Result<String, String> {
        render(&line.split_whitespace().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn every_subcommand_has_a_help_and_a_one_line_description() {
        let overview = help();
        assert_eq!(help_of("").as_ref(), Ok(&overview));
        for command in tree().get_subcommands().filter(|command| !command.is_hide_set()) {
            let (name, about) = (command.get_name(), command.get_about().unwrap().to_string());
            // On a narrow terminal, the description starts on the next line.
            let is_listed = |end| overview.contains(&format!("\n  {name}{end}"));
            assert!(is_listed(' ') || is_listed('\n'), "{name} is not listed");
            assert!(about.len() <= 58, "the description of {name} wraps at 80 columns");
            let text = help_of(name).unwrap();
            assert!(text.contains(&format!("Usage: revd {name}")), "{text}");
        }
        assert!(help_of("gateway start").unwrap().contains("--retry-delay"));
    }

    #[test]
    fn help_for_an_unknown_command_is_an_error_without_passwords() {
        let expected = "'revd gateway' has no command 'stop'; see 'revd gateway --help'";
        assert_eq!(help_of("gateway stop").unwrap_err(), expected);
        assert!(help_of("http://u:s3cret@a").unwrap_err().contains("u:***@a"));
    }

    #[test]
    fn a_stray_word_gets_advice() {
        for (word, advice) in [
            ("restoer", "did you mean 'restore'?"),
            ("snapshot", "see 'revctl snapshot --help'"),
            ("restore", "must be the first argument"),
            ("xyz", "or command; see 'revd --help'"),
            ("-", "or command; see 'revd --help'"),
        ] {
            let message = describe_stray_word(word);
            assert!(message.starts_with(&format!("'{word}' is not a valid flag")), "{message}");
            assert!(message.contains(advice), "{message}");
        }
    }
}
