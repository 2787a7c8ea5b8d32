//! Generates `docs/reference/flags.md` from the option tables and the command tree, and tests that
//! the page in the repository is current.

use std::path::PathBuf;

use clap::{Arg, Command};

use super::tree;
use crate::config::value::{self, FORMATS};
use crate::config::{feature_gates, legacy, no_effect, options, table};

const UPDATE_COMMAND: &str = "UPDATE_DOCS=1 cargo test -p revd --lib flags_page";

const CONTENTS: &str = "\
This page lists every flag of `revd`. [Configuration](configuration.md) explains how flags,
environment variables and the configuration file are combined.

- [Server flags](#server-flags)
- [Feature gates](#feature-gates)
- [Flags without effect](#flags-without-effect)
- [Former flag names](#former-flag-names)
- [Commands](#commands)";

const SERVER_FLAGS: &str = "\
A server flag can also be set in the configuration file, or with an environment variable: `ETCD_`
and the flag's name in upper case, with `_` for `-`. For example, `--data-dir` is `ETCD_DATA_DIR`.
`--version` and `--check-config` work only as flags. etcd does not have the flags that are marked
*revd only*.";

const WITHOUT_EFFECT: &str = "\
These etcd flags are accepted, so that an existing configuration works unchanged. At startup, one
warning lists those with a value other than etcd's default or `false`.";

const FORMER_NAMES: &str = "\
These flags of earlier etcd releases are accepted, and mean the same as their replacements.";

/// A Markdown document under construction.
#[derive(Default)]
struct Page {
    blocks: Vec<String>,
}

impl Page {
    fn add(&mut self, block: impl Into<String>) {
        self.blocks.push(block.into());
    }

    /// Adds a table, unless it has no rows.
    fn table<const N: usize>(
        &mut self,
        header: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        let line = |cells: [String; N]| {
            format!("| {} |", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
        };
        let mut lines = vec![line(header.map(Into::into)), line(["---"; N].map(Into::into))];
        lines.extend(rows.into_iter().map(line));
        if lines.len() > 2 {
            self.add(lines.join("\n"));
        }
    }
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

fn flag(name: &str) -> String {
    format!("`--{name}`")
}

/// Converts a help text to Markdown: quoted text, flags, paths and variables become code spans.
fn markdown(help: &str) -> String {
    let mut is_quoted = false;
    let convert = |word: &str| {
        let start = word.len() - word.trim_start_matches('(').len();
        let end = word.trim_end_matches(['.', ',', ';', ':', ')']).len().max(start);
        let mut core = word[start..end].to_owned();
        if is_quoted || core.starts_with('\'') {
            is_quoted = !core.ends_with('\'');
            core = core.replace('\'', "`");
        } else if core.starts_with("--") || core.contains(['_', '<', '*', '/', '=']) {
            core = code(&core);
        }
        format!("{}{core}{}", &word[..start], &word[end..])
    };
    help.split(' ').map(convert).collect::<Vec<_>>().join(" ")
}

/// A help text as a Markdown sentence. clap drops the final full stop of a doc comment.
fn sentence(help: &str) -> String {
    let help = help.trim_end_matches('.');
    markdown(&format!("{}{}.", help[..1].to_uppercase(), &help[1..]))
}

fn add_server_flags(page: &mut Page) {
    page.add("## Server flags");
    page.add(SERVER_FLAGS);
    let format = |(_, name, format, example)| [code(name), markdown(format), code(example)];
    page.table(["Value", "Format", "Example"], FORMATS.map(format));
    let mut groups = Vec::new();
    for option in table::options() {
        if !groups.contains(&option.group) {
            groups.push(option.group);
        }
    }
    for group in groups {
        let rows = table::options().filter(|option| option.group == group).map(|option| {
            let marker = if option.is_revd_only { " *revd only*" } else { "" };
            let value = code(value::format_of(option.field.kind()).0);
            [flag(option.name), value, code(option.default), markdown(option.help) + marker]
        });
        page.add(format!("### {group}"));
        page.table(["Flag", "Value", "Default", "Description"], rows);
    }
}

fn add_compatibility_flags(page: &mut Page) {
    let gate = |(name, text): &(&str, &str)| [code(name), markdown(text)];
    page.add("## Feature gates");
    page.add("Set them with `--feature-gates=Name=true`. An unknown gate causes a warning.");
    page.table(["Gate", "Effect"], feature_gates::SUPPORTED.iter().map(gate));
    page.add("These gates are accepted, but have no effect:");
    page.table(["Gate", "Reason"], feature_gates::NO_EFFECT.iter().map(gate));

    page.add("## Flags without effect");
    page.add(WITHOUT_EFFECT);
    let rows = no_effect::NO_EFFECT.chunk_by(|a, b| a.reason == b.reason).map(|options| {
        let names: Vec<String> = options.iter().map(|option| flag(option.name)).collect();
        [names.join(", "), markdown(options[0].reason)]
    });
    let ignored: Vec<String> = legacy::IGNORED.iter().copied().map(flag).collect();
    let ignored =
        [ignored.join(", "), "etcd ignores these flags too. Each causes a warning.".to_owned()];
    page.table(["Flag", "Reason"], rows.chain([ignored]));

    page.add("## Former flag names");
    page.add(FORMER_NAMES);
    let (debug, option, level) = legacy::DEBUG_FLAG;
    let renamed = legacy::RENAMED.iter().map(|(old, new)| [flag(old), flag(new)]);
    let gates = legacy::LEGACY_GATE_FLAGS
        .iter()
        .map(|(old, gate)| [flag(old), flag(&format!("feature-gates={gate}=true"))]);
    let debug = [flag(debug), flag(&format!("{option}={level}"))];
    page.table(["Former flag", "Replacement"], [debug].into_iter().chain(renamed).chain(gates));
}

fn add_commands(page: &mut Page) {
    let mut root = tree();
    root.build();
    page.add("## Commands");
    page.add("`revd help COMMAND` and `revd COMMAND --help` print the same information.");
    let rows = root.get_subcommands().map(|command| {
        let name = runnable(command).get_bin_name().unwrap().to_owned();
        let link = format!("[`{name}`](#{})", name.replace(' ', "-"));
        [link, sentence(&command.get_about().unwrap().to_string())]
    });
    page.table(["Command", "Description"], rows);
    root.get_subcommands().for_each(|command| add_command(page, runnable(command)));
}

/// The `start` subcommand of a proxy, or else the command itself.
fn runnable(command: &Command) -> &Command {
    command.get_subcommands().next().unwrap_or(command)
}

fn add_command(page: &mut Page, command: &Command) {
    page.add(format!("### {}", command.get_bin_name().unwrap()));
    page.add(format!("```text\n{}\n```", command.clone().render_usage()));
    page.add(sentence(&command.get_about().unwrap().to_string()));
    if let Some(details) = command.get_after_help() {
        details.to_string().split("\n\n").for_each(|paragraph| page.add(markdown(paragraph)));
    }
    let arguments = || command.get_arguments().filter(|argument| argument.get_id() != "help");
    let shown = arguments().filter(|argument| !argument.is_hide_set());
    page.table(["Argument", "Value", "Default", "Description"], shown.map(argument_row));
    let hidden = arguments().filter(|argument| argument.is_hide_set()).map(|argument| {
        let [name, _, _, reason] = argument_row(argument);
        [name, reason]
    });
    page.table(["Flag without effect", "Reason"], hidden);
}

fn argument_row(argument: &Arg) -> [String; 4] {
    let placeholder = match argument.get_value_names() {
        _ if !argument.get_action().takes_values() => "",
        Some(names) => names[0].as_str(),
        None => argument.get_id().as_str(),
    };
    let default = argument.get_default_values().first().and_then(|default| default.to_str());
    let help = argument.get_help().unwrap().to_string();
    let help = sentence(help.trim_end_matches(" [revd only]"));
    match argument.get_long() {
        Some(name) => [flag(name), code(placeholder), code(default.unwrap_or_default()), help],
        None => [code(placeholder), String::new(), String::new(), help],
    }
}

fn generate() -> String {
    let mut page = Page::default();
    page.add("# Flags and commands");
    page.add(format!(
        "> This page is generated from the tables in `node/src`; do not edit it.\n\
         > To update it, run `{UPDATE_COMMAND}`."
    ));
    page.add(CONTENTS);
    add_server_flags(&mut page);
    add_compatibility_flags(&mut page);
    add_commands(&mut page);
    page.blocks.join("\n\n") + "\n"
}

#[test]
fn the_page_is_current() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/flags.md");
    let expected = generate();
    if std::env::var_os("UPDATE_DOCS").is_some_and(|value| value == "1") {
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    let line = 1 + found.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count();
    assert!(
        found == expected,
        "docs/reference/flags.md is outdated from line {line} on; to rewrite it, run \
         `{UPDATE_COMMAND}`"
    );
}

#[test]
fn the_page_lists_every_accepted_flag() {
    let page = generate();
    for name in options::names() {
        assert!(page.contains(&flag(name)), "--{name} is missing");
    }
}

#[test]
fn every_option_without_effect_has_its_reason_in_the_documentation() {
    let page = generate();
    let options = no_effect::NO_EFFECT.iter().map(|option| (flag(option.name), option.reason));
    let gates = feature_gates::NO_EFFECT.iter().map(|(name, reason)| (code(name), *reason));
    let ignored = legacy::IGNORED.iter().map(|name| (flag(name), "etcd ignores these flags too."));
    for (name, reason) in options.chain(gates).chain(ignored) {
        let has_both = |row: &str| row.contains(&name) && row.contains(&markdown(reason));
        assert!(!reason.is_empty() && page.lines().any(has_both), "{name} has no reason");
    }
}

#[test]
fn help_texts_become_markdown() {
    let help = "The cluster's URL ('revctl take-over'), as in --a-b; see /x_y. '*' or 'new'.";
    let expected =
        "The cluster's URL (`revctl take-over`), as in `--a-b`; see `/x_y`. `*` or `new`.";
    assert_eq!(markdown(help), expected);
}
