//! Parses the command line, runs the command, and reports its failure.
//!
//! | module | purpose |
//! | --- | --- |
//! | `tool` | the program's name, and the command tree that it selects |
//! | `words` | finds the command among the arguments, and expands abbreviations |
//! | `variables` | the `ETCDCTL_*` environment variables |
//! | `builtin` | `help`, `options`, `version`, `completion` and `man` |
//! | `secrets` | keeps passwords out of error messages |

mod builtin;
#[cfg(test)]
mod reference_page_tests;
mod secrets;
mod tool;
mod variables;
mod words;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, FromArgMatches};

use crate::commands::{self, offline, v2};
use crate::context::{Context, ServerCommands};
use crate::failure::{Failure, Outcome};
use crate::globals::{Globals, non_empty};
use crate::output::terminal::note;
use crate::output::{Format, Output};
use crate::syntax::go_flags;
use tool::Tool;
use variables::Variables;
use words::Line;

/// The ID of the words that follow a group of commands but name none of them.
const UNKNOWN_WORDS: &str = "unknown-words";

#[derive(clap::Parser)]
struct Cli {
    #[command(subcommand)]
    command: commands::Command,
    #[command(flatten)]
    globals: Globals,
}

/// Whether `revctl` has a command of this name.
#[must_use]
pub fn has_command(name: &str) -> bool {
    Tool::Revctl.tree().find_subcommand(name).is_some()
}

/// Runs `revctl`. If the first argument names a file called `etcdctl` or `etcdutl`, it acts as that
/// tool.
pub fn run(arguments: &[OsString], server: ServerCommands) -> ExitCode {
    revd_disk::report_bus_errors();
    revd_net::use_builtin_name_lookup();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.map_err(|error| Failure::from_error(&error)).and_then(|runtime| {
        let outcome = runtime.block_on(dispatch(arguments, server));
        // A thread that is blocked on standard input must not delay the exit.
        runtime.shutdown_background();
        outcome
    });
    let failure = match outcome {
        Ok(None) => return ExitCode::SUCCESS,
        Ok(Some(arguments)) => return (server.run)(&arguments),
        Err(failure) => failure,
    };
    if !failure.message.is_empty() {
        note(format_args!("Error: {}", secrets::redact_message(&failure.message, arguments)));
    }
    failure.code.into()
}

/// Runs the command, and returns its [`Context::server_arguments`].
async fn dispatch(
    arguments: &[OsString],
    server: ServerCommands,
) -> Outcome<Option<Vec<OsString>>> {
    let tool = Tool::named(arguments.first());
    if tool != Tool::Etcdutl && variables::selects_v2() {
        return v2::run(arguments.to_vec()).await.map(|()| None);
    }
    let tree = tool.tree();
    let line = Line::resolve(tool, &tree, arguments.get(1..).unwrap_or_default());
    let variables = match tool {
        Tool::Etcdutl => Variables::default(),
        Tool::Revctl | Tool::Etcdctl => Variables::read(&tree),
    };
    let tree = tool.narrow(tree, line.path.first());
    let Some(matches) = parse(tool, variables.attach(tree), &line)? else { return Ok(None) };
    if let Some(outcome) = builtin::run(tool, &matches) {
        return outcome.map(|()| None);
    }
    if tool == Tool::Etcdutl {
        return offline::run_etcdutl(&matches, server).await.map(|()| None);
    }
    variables.check(&matches)?;
    let Cli { command, mut globals } = Cli::from_arg_matches(&matches).map_err(Failure::error)?;
    globals.prompts_on_stdout = tool.is_original(line.path.get(..1).unwrap_or_default());
    if globals.debug {
        variables.print_settings(&matches);
    }
    check_password_has_user(&globals)?;
    let out = Output::new(Format::parse(&globals.write_out)?, globals.hex);
    let mut context = Context { globals, out, server, server_arguments: None };
    let outcome = command.run(&mut context).await;
    outcome.and(context.out.flush()).map(|()| context.server_arguments)
}

/// A password without a user would leave the command anonymous. etcdctl accepts that for
/// `--password`, so it only causes a warning.
fn check_password_has_user(globals: &Globals) -> Outcome {
    match non_empty(&globals.user) {
        None if globals.password_file.is_some() => {
            let text = "--password-file is set without --user; set --user to the user's name";
            return Err(Failure::bad_arguments(text));
        }
        None if non_empty(&globals.password).is_some() => {
            note("Warning: --password is ignored, because --user is not set");
        }
        _ => {}
    }
    Ok(())
}

/// Returns `None` if the line only asks for help, after printing it.
fn parse(tool: Tool, mut tree: Command, line: &Line) -> Outcome<Option<ArgMatches>> {
    if line.lacks_subcommand {
        tree = accept_any_words(tree, &line.path);
    }
    let (result, is_long) =
        (go_flags(tree).try_get_matches_from(line.words(tool)), !line.has("-h"));
    match result {
        Ok(matches) if !line.lacks_subcommand => return Ok(Some(matches)),
        Ok(matches) => {
            let innermost = std::iter::successors(Some(&matches), |it| Some(it.subcommand()?.1));
            builtin::print_help(tool, &line.path, false);
            // etcdctl succeeds here, so a job that runs `snapshot FILE` never has a backup.
            if innermost.last().is_some_and(|matches| matches.contains_id(UNKNOWN_WORDS)) {
                return Err(Failure::error("unknown or ambiguous subcommand; nothing was done"));
            }
        }
        Err(error) if error.kind() == ErrorKind::DisplayHelp => {
            builtin::print_help(tool, &line.path, is_long);
        }
        Err(error) if error.kind() == ErrorKind::DisplayVersion => builtin::print_version(tool)?,
        Err(error) => return Err(Failure::error(secrets::describe(error, &line.words(tool)[1..]))),
    }
    Ok(None)
}

/// Makes the group at `path` valid without a subcommand, so that only its flags are checked.
fn accept_any_words(command: Command, path: &[String]) -> Command {
    match path {
        [first, rest @ ..] => command.mut_subcommand(first, |inner| accept_any_words(inner, rest)),
        [] => {
            let words = Arg::new(UNKNOWN_WORDS).num_args(1..).action(clap::ArgAction::Append);
            let words = words.value_parser(clap::value_parser!(OsString)).hide(true);
            command.subcommand_required(false).arg_required_else_help(false).arg(words)
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_password_file_requires_a_user() {
        let check = |user: &str| {
            let cli = Cli::try_parse_from(["revctl", "get", "a", "--password-file=f", user]);
            check_password_has_user(&cli.unwrap().globals)
        };
        assert!(check("--user=root").is_ok());
        assert!(check("--user=").is_err() && check("--hex").is_err());
    }
}
