//! Generates `docs/reference/revctl.md` from the command tree, and tests that the page in the
//! repository is current.

use std::path::PathBuf;

use clap::{Arg, Command};

use super::builtin::documented_tree;
use super::tool::Tool;
use crate::syntax::go_flags;

const UPDATE_COMMAND: &str = "UPDATE_DOCS=1 cargo test -p revd-ctl --lib reference_page";

const INTRODUCTION: &str = "\
This page lists every command and flag of `revctl`; `revctl help COMMAND` prints the same
information. The [guide](../guides/revctl.md) explains connections, output and exit codes.

- [Global flags](#global-flags)
- [Commands](#commands)
- [As etcdutl](#as-etcdutl)";

const GLOBAL_FLAGS: &str = "\
All commands accept these flags. Each can also be set with an environment variable: `ETCDCTL_` and
the flag's name in upper case, with `_` for `-`. A switch is turned off with `--NAME=false`.";

const AS_ETCDUTL: &str = "\
Under the name `etcdutl`, the program has these flags and commands, and reads no variables.";

/// A table, unless it has no rows.
fn table<const N: usize>(header: [&str; N], rows: Vec<[String; N]>) -> Option<String> {
    let line = |cells: [String; N]| {
        format!("| {} |", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
    };
    let head = [header.map(Into::into), ["---"; N].map(Into::into)];
    let lines: Vec<String> = head.into_iter().chain(rows).map(line).collect();
    (lines.len() > 2).then(|| lines.join("\n"))
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

/// Converts a help text to Markdown: flags, paths and variables become code spans.
fn markdown(help: &str) -> String {
    let convert = |word: &str| {
        let start = word.len() - word.trim_start_matches(['(', '\'']).len();
        let end = word.trim_end_matches(['.', ',', ';', ':', ')', '\'']).len().max(start);
        let core = &word[start..end];
        let is_code = core.starts_with('-') || core.contains(['_', '<', '*', '/', '=', '[', '\\']);
        match is_code && word != "[default:" && !help.contains('`') {
            true => format!("{}{}{}", &word[..start], code(core), &word[end..]),
            false => word.to_owned(),
        }
    };
    help.split_whitespace().map(convert).collect::<Vec<_>>().join(" ")
}

/// clap drops the final full stop of a doc comment.
fn sentence(help: Option<&clap::builder::StyledStr>) -> String {
    help.map_or_else(String::new, |help| markdown(help.to_string().trim_end_matches('.')) + ".")
}

fn argument_row(argument: &Arg) -> [String; 4] {
    let takes_values = argument.get_action().takes_values();
    let placeholder = match argument.get_value_names() {
        _ if !takes_values => "",
        Some(names) => names[0].as_str(),
        None => argument.get_id().as_str(),
    };
    let default = argument.get_default_values().first().filter(|_| takes_values);
    let default = code(default.and_then(|default| default.to_str()).unwrap_or_default());
    let mut help = sentence(argument.get_long_help().or(argument.get_help()));
    let choices: Vec<_> =
        argument.get_possible_values().iter().map(|it| code(it.get_name())).collect();
    if takes_values && !choices.is_empty() {
        help += &format!(" One of {}.", choices.join(", "));
    }
    let short = argument.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
    match argument.get_long() {
        Some(name) => [format!("{short}`--{name}`"), code(placeholder), default, help],
        None => [code(placeholder), String::new(), default, help],
    }
}

/// The arguments of a command, except those that it inherits from `root`.
fn arguments(command: &Command, root: Option<&Command>) -> Option<String> {
    let is_own = |argument: &&Arg| {
        let mut inherited = root.into_iter().flat_map(Command::get_arguments);
        !argument.is_hide_set()
            && !matches!(argument.get_long(), Some("help" | "version"))
            && !inherited.any(|other| other.get_id() == argument.get_id())
    };
    let rows = command.get_arguments().filter(is_own).map(argument_row).collect();
    table(["Argument", "Value", "Default", "Description"], rows)
}

/// The commands that can be run, in the order of the help.
fn leaves(command: &Command) -> Vec<&Command> {
    let mut inner: Vec<_> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    inner.sort_by_key(|command| command.get_display_order());
    if inner.is_empty() { vec![command] } else { inner.into_iter().flat_map(leaves).collect() }
}

/// Paragraphs with indented lines, such as examples, keep their layout.
fn paragraph(text: &str) -> String {
    match text.strip_prefix("Examples:\n") {
        Some(examples) => {
            let lines: Vec<_> =
                examples.lines().map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
            format!("```sh\n{}\n```", lines.join("\n"))
        }
        None if text.lines().any(|line| line.starts_with(' ')) => format!("```text\n{text}\n```"),
        None => markdown(text),
    }
}

fn add_commands(page: &mut Vec<String>, root: &Command) {
    let row = |command: &Command| {
        let name = command.get_bin_name().unwrap();
        [format!("[`{name}`](#{})", name.replace(' ', "-")), sentence(command.get_about())]
    };
    page.extend(table(["Command", "Description"], leaves(root).into_iter().map(row).collect()));
    for command in leaves(root) {
        page.push(format!("### {}", command.get_bin_name().unwrap()));
        page.push(format!("```text\n{}\n```", command.clone().render_usage()));
        page.push(sentence(command.get_long_about().or(command.get_about())));
        page.extend(arguments(command, Some(root)));
        let details = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        page.extend(details.split_terminator("\n\n").map(paragraph));
    }
}

fn generate() -> String {
    let mut page = vec![
        "# revctl commands".to_owned(),
        format!(
            "> This page is generated from the commands in `node/crates/ctl/src`; do not edit it.\n\
             > To update it, run `{UPDATE_COMMAND}`."
        ),
        INTRODUCTION.to_owned(),
    ];
    let [mut revctl, mut etcdutl] = [Tool::Revctl, Tool::Etcdutl].map(documented_tree);
    revctl.build();
    etcdutl.build();
    page.extend(["## Global flags", GLOBAL_FLAGS].map(Into::into));
    page.extend(arguments(&revctl, None));
    page.push("## Commands".to_owned());
    add_commands(&mut page, &revctl);
    page.extend(["## As etcdutl", AS_ETCDUTL].map(Into::into));
    page.extend(arguments(&etcdutl, None));
    add_commands(&mut page, &etcdutl);
    page.join("\n\n") + "\n"
}

#[test]
fn the_page_is_current() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/revctl.md");
    let expected = generate();
    if std::env::var_os("UPDATE_DOCS").is_some_and(|value| value == "1") {
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    let line = 1 + found.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count();
    assert!(
        found == expected,
        "docs/reference/revctl.md is outdated from line {line} on; to rewrite it, run \
         `{UPDATE_COMMAND}`"
    );
}

#[test]
fn every_command_is_valid_and_has_a_description_and_examples() {
    for tool in [Tool::Revctl, Tool::Etcdutl] {
        go_flags(tool.tree()).debug_assert();
        for command in leaves(&tool.tree()) {
            let details = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let is_described = command.get_about().is_some() && details.contains("Examples:\n");
            assert!(is_described, "{}", command.get_name());
        }
    }
}
