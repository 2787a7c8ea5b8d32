//! The commands that describe the program itself: `help`, `options`, `version`, `completion` and
//! `man`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use clap_complete::Shell;

use super::tool::Tool;
use super::words::Line;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::output::{Format, Output};
use crate::syntax::go_flag;

/// The release of etcdctl and etcdutl whose interface this is.
const ETCD_VERSION: &str = "3.7.0";
const API_VERSION: &str = "3.7";

pub(super) fn commands(tool: Tool) -> Vec<Command> {
    let command = |name: &'static str, about: &'static str, example: &str| {
        Command::new(name).about(about).after_help(format!("Examples:\n  revctl {name}{example}"))
    };
    let words = Arg::new("COMMAND").action(ArgAction::Append).value_parser(value_parser!(OsString));
    let shell = Arg::new("SHELL").required(true).help("The shell that loads the script");
    let directory = Arg::new("DIRECTORY").required(true).help("Created if it does not exist");
    let mut commands = vec![
        command("version", "Print the version", ""),
        command("completion", "Print a completion script for a shell", " bash > completion.bash")
            .arg(shell.value_parser(["bash", "zsh", "fish", "powershell"])),
        command("help", "Print the help of a command", " snapshot restore")
            .arg(words.help("The command and its subcommand")),
    ];
    if tool != Tool::Etcdutl {
        commands.extend([
            command("options", "List the options that all commands accept", ""),
            command("man", "Write a man page for each command", " /usr/local/share/man/man1")
                .arg(directory.value_parser(value_parser!(PathBuf)).value_hint(ValueHint::DirPath)),
        ]);
    }
    commands
}

/// Runs the command that `matches` selects, if it is one of [`commands`].
pub(super) fn run(tool: Tool, matches: &ArgMatches) -> Option<Outcome> {
    let (name, matches) = matches.subcommand()?;
    Some(match name {
        "version" => print_version(tool),
        "options" => print_options(tool),
        "completion" => print_completion(tool, matches.get_one::<String>("SHELL")?.parse().ok()?),
        "man" => write_man_pages(tool, matches.get_one::<PathBuf>("DIRECTORY")?),
        "help" => {
            let words: Vec<OsString> =
                matches.get_many("COMMAND").into_iter().flatten().cloned().collect();
            let path = Line::resolve(tool, &tool.tree(), &words).path;
            match path.is_empty() && !words.is_empty() {
                true => note(format_args!("No such command; '{} help' lists them", tool.name())),
                false => print_help(tool, &path, true),
            }
            Ok(())
        }
        _ => return None,
    })
}

fn print(text: &[u8]) -> Outcome {
    let mut out = Output::new(Format::Simple, false);
    out.write(text)?;
    out.flush()
}

pub(super) fn print_version(tool: Tool) -> Outcome {
    let lines = |name| format!("{name} version: {ETCD_VERSION}\nAPI version: {API_VERSION}\n");
    let text = match tool {
        // Scripts read etcdctl's version from the first line.
        Tool::Revctl => {
            format!("{}revctl version: {}\n", lines("etcdctl"), env!("CARGO_PKG_VERSION"))
        }
        Tool::Etcdctl | Tool::Etcdutl => lines(tool.name()),
    };
    print(text.as_bytes())
}

/// The tree as people read it: examples have the tool's name, and a switch shows its optional value
/// only if that is the way to change it.
pub(super) fn documented_tree(tool: Tool) -> Command {
    fn adapt(mut command: Command, name: &str) -> Command {
        if let Some(text) = command.get_after_help().map(ToString::to_string) {
            let rename = |line: &str| match line.starts_with(' ') {
                true => line.replace("revctl ", &format!("{name} ")),
                false => line.to_owned(),
            };
            command = command.after_help(text.lines().map(rename).collect::<Vec<_>>().join("\n"));
        }
        let show_value = |flag: Arg| match flag.get_default_values() {
            [default] if *default == "true" => go_flag(flag),
            _ => flag,
        };
        command.mut_args(show_value).mut_subcommands(|inner| adapt(inner, name))
    }
    adapt(tool.tree(), tool.name())
}

/// For the help of a command, which the long list of global flags would bury.
pub(super) fn without_global_flags(tool: Tool) -> Command {
    fn add_hint(command: Command, hint: &str) -> Command {
        let text = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        command.after_help(text + hint).mut_subcommands(|inner| add_hint(inner, hint))
    }
    let tree = documented_tree(tool);
    if tool == Tool::Etcdutl {
        return tree;
    }
    let hint = format!("'{} options' lists the options that all commands accept.", tool.name());
    add_hint(tree.mut_args(|flag| flag.hide(true)), &hint)
}

pub(super) fn print_help(tool: Tool, path: &[String], is_long: bool) {
    let tree = if path.is_empty() { documented_tree(tool) } else { without_global_flags(tool) };
    let flag = if is_long { "--help" } else { "-h" };
    let words = [tool.name()].into_iter().chain(path.iter().map(String::as_str)).chain([flag]);
    if let Err(help) = tree.try_get_matches_from(words) {
        // The help may go to a closed pipe.
        let _ = help.print();
    }
}

fn print_options(tool: Tool) -> Outcome {
    let tree = documented_tree(tool);
    let mut options = Command::new(tool.name())
        .args(tree.get_arguments())
        .disable_help_flag(true)
        .max_term_width(100)
        .help_template("{all-args}{after-help}")
        .after_help(
            "Each option can also be set with a variable, such as ETCDCTL_DIAL_TIMEOUT for \
             --dial-timeout.",
        );
    print(options.render_help().to_string().as_bytes())
}

fn print_completion(tool: Tool, shell: Shell) -> Outcome {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut documented_tree(tool), tool.name(), &mut script);
    print(&script)
}

fn write_man_pages(tool: Tool, directory: &Path) -> Outcome {
    let write = || {
        std::fs::create_dir_all(directory)?;
        clap_mangen::generate_to(without_global_flags(tool), directory)?;
        // Replaces the first page with one that has the global flags.
        clap_mangen::Man::new(documented_tree(tool)).generate_to(directory).map(drop)
    };
    write().map_err(|error| {
        Failure::error(format!("cannot write the man pages to {}: {error}", directory.display()))
    })
}
