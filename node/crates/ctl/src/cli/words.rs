//! Finds the command among the arguments as cobra, the parser of etcdctl, does: a command can be
//! shortened to a unique prefix, and its flags can precede it.

use std::ffi::OsString;

use clap::{Arg, Command};

use super::tool::Tool;

/// A command line, split into the command and the other arguments.
pub(super) struct Line {
    /// The full names of the command and its subcommands, as far as they were recognized.
    pub(super) path: Vec<String>,
    /// The arguments, with the full names of the commands, moved to the front where possible.
    arguments: Vec<OsString>,
    /// Whether `path` ends at a group of commands, in a way for which etcdctl prints the help.
    pub(super) lacks_subcommand: bool,
}

impl Line {
    pub(super) fn resolve(tool: Tool, tree: &Command, arguments: &[OsString]) -> Self {
        let (mut path, mut arguments) = (Vec::new(), arguments.to_vec());
        let (mut command, mut flags, mut start) = (tree, Vec::new(), 0);
        let mut has_unknown_word = false;
        while command.has_subcommands() && command.get_positionals().next().is_none() {
            flags.extend(command.get_arguments());
            let Some(offset) = first_word(&arguments[start..], &flags) else { break };
            let word = arguments[start + offset].to_string_lossy();
            let Some(found) = find(tool, &path, command, &word) else {
                has_unknown_word = true;
                break;
            };
            arguments[start + offset] = found.get_name().into();
            // clap accepts the other flags of a group only before its subcommand.
            match command.get_arguments().all(Arg::is_global_set) {
                true => arguments[start..=start + offset].rotate_right(1),
                false => start += offset,
            }
            start += 1;
            path.push(found.get_name().to_owned());
            command = found;
        }
        let is_error = has_unknown_word && path.is_empty();
        let lacks_subcommand = command.has_subcommands() && tool.is_original(&path) && !is_error;
        Self { path, arguments, lacks_subcommand }
    }

    /// The line for clap, starting with the program.
    pub(super) fn words(&self, tool: Tool) -> Vec<OsString> {
        std::iter::once(tool.name().into()).chain(self.arguments.iter().cloned()).collect()
    }

    pub(super) fn has(&self, argument: &str) -> bool {
        self.arguments.iter().any(|other| other == argument)
    }
}

/// The index of the first argument that is neither a flag nor its value. A flag that is not known
/// yet is assumed to have a value.
fn first_word(arguments: &[OsString], flags: &[&Arg]) -> Option<usize> {
    let is_switch = |text: &str| {
        let is_named = |flag: &&&Arg| match text.strip_prefix("--") {
            Some(name) => flag.get_long() == Some(name),
            None => flag.get_short().is_some_and(|letter| text.ends_with(letter)),
        };
        matches!(text, "-h" | "--help")
            || flags.iter().find(is_named).is_some_and(|flag| !flag.get_action().takes_values())
    };
    let mut rest = arguments.iter().map(|argument| argument.to_string_lossy()).enumerate();
    while let Some((index, text)) = rest.next() {
        let is_one_flag = text.starts_with("--") || text.starts_with('-') && text.len() == 2;
        match &*text {
            "--" => break,
            _ if is_one_flag && !text.contains('=') && !is_switch(&text) => drop(rest.next()),
            _ if text.is_empty() || text.starts_with('-') => {}
            _ => return Some(index),
        }
    }
    None
}

/// The subcommand that a word names. The commands of etcd's tools take precedence, so that further
/// commands do not make a known abbreviation ambiguous.
fn find<'a>(tool: Tool, path: &[String], group: &'a Command, word: &str) -> Option<&'a Command> {
    group.find_subcommand(word).or_else(|| {
        let is_original = |command: &&Command| {
            let path = path.iter().map(String::as_str).chain([command.get_name()]);
            tool.is_original(&path.collect::<Vec<_>>())
        };
        let candidates = group.get_subcommands().filter(|it| it.get_name().starts_with(word));
        let (original, added): (Vec<_>, Vec<_>) = candidates.partition(is_original);
        match (&original[..], &added[..]) {
            ([only], _) | ([], [only]) => Some(*only),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::*;

    fn resolve(line: &str) -> String {
        let commands = |names: &'static str| names.split(' ').map(Command::new);
        let tree = Command::new("revctl")
            .arg(Arg::new("hex").long("hex").global(true).action(ArgAction::SetTrue))
            .subcommands(commands("get downgrade doctor du make-mirror man member role restore"))
            .subcommand(Command::new("snapshot").subcommands(commands("save status restore")));
        let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
        let words = Line::resolve(Tool::Revctl, &tree, &arguments).words(Tool::Revctl);
        words[1..].iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_commands_of_etcdctl_keep_their_abbreviations() {
        for (line, expected) in [
            ("do", "downgrade"),
            ("doc", "doctor"),
            ("ma", "make-mirror"),
            ("man", "man"),
            ("r", "role"),
            ("m", "m"),
            ("s s", "snapshot save"),
            ("s st s", "snapshot status s"),
            ("--hex --limit 1 -w json g g", "get --hex --limit 1 -w json g"),
            ("-- g", "-- g"),
        ] {
            assert_eq!(resolve(line), expected);
        }
    }
}
