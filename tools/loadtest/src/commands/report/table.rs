//! The tables of `tables.txt`: which figures of which commands they have.

/// A table whose figures are not measured yet.
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) has_chart: bool,
    pub(super) is_grid: bool,
    pub(super) commands: Vec<Command>,
}

pub(super) struct Command {
    /// Starts with `loadtest` or `rivals`.
    pub(super) line: &'static str,
    /// Each figure's name in the output, and its label in the table.
    pub(super) figures: Vec<(&'static str, &'static str)>,
}

impl Table {
    pub(super) fn all() -> Vec<Self> {
        let paragraphs = include_str!("tables.txt").split("\n\n");
        let tables = paragraphs.filter(|text| !text.starts_with('#'));
        tables.map(|text| Self::parse(text).expect("a test parses tables.txt")).collect()
    }

    fn parse(text: &'static str) -> Option<Self> {
        let mut parts = text.split("\n$ ");
        let (head, title) = parts.next()?.split_once(": ")?;
        let (kind, name) = head.split_once(' ')?;
        let commands = parts.map(|part| {
            let mut lines = part.lines();
            let line = lines.next()?;
            let figures = lines.map(|it| it.split_once(" | ").unwrap_or((it, it))).collect();
            Some(Command { line, figures })
        });
        let commands = commands.collect::<Option<_>>()?;
        Some(Self { name, title, has_chart: kind == "chart", is_grid: kind == "grid", commands })
    }

    pub(super) fn is_of_crates(&self) -> bool {
        self.commands.iter().any(|command| command.line.starts_with("rivals "))
    }
}

/// Splits a command line at spaces outside double quotes.
pub(super) fn words(line: &str) -> Vec<&str> {
    let parts = line.split('"').enumerate();
    parts
        .flat_map(
            |(n, part)| if n % 2 == 0 { part.split_whitespace().collect() } else { vec![part] },
        )
        .collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn each_table_has_a_place_in_a_page() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let pages =
            super::super::PAGES.map(|page| std::fs::read_to_string(root.join(page)).unwrap());
        for Table { name, has_chart, .. } in Table::all() {
            assert!(pages.concat().contains(&format!("<!-- generated: {name} -->")), "{name}");
            assert_eq!(pages.concat().contains(&format!("images/{name}.svg")), has_chart, "{name}");
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: the subcommand `large`")]
    fn the_commands_of_loadtest_are_valid() {
        let tables = Table::all().into_iter().filter(|table| !table.is_of_crates());
        for Command { line, .. } in tables.flat_map(|table| table.commands) {
            let parsed = crate::commands::Command::try_parse_from(words(line));
            assert!(parsed.is_ok(), "{line}: {}", parsed.err().unwrap());
        }
    }
}
