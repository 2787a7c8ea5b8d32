//! Compares the output of `etcdctl` against revd with its output against etcd, and collects the
//! differences in a report.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::etcdctl::expected::{ABSENT, Row, rows};
use crate::etcdctl::normalize::{Facts, Rule, reduce, rules};
use crate::etcdctl::process::Outcome;
use crate::etcdctl::script::{Call, Expect};
use crate::support::etcds::Release;

/// A location in a script.
pub struct Location {
    /// The file.
    pub script: String,
    /// Its line.
    pub line: usize,
    /// The heading above it.
    pub heading: String,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} ({})", self.script, self.line, self.heading)
    }
}

/// The result of the comparison: what was compared, and what differed.
#[derive(Default)]
pub struct Report {
    /// The expected differences.
    rows: &'static [Row],
    /// The number of commands and of lines that were compared, by the name of the command.
    compared: BTreeMap<String, (usize, usize)>,
    /// The number of commands that were run with revd only.
    revd_only: usize,
    forms: BTreeSet<String>,
    failures: Vec<String>,
    rows_used: BTreeSet<usize>,
    rules: Vec<&'static Rule>,
    rules_used: Vec<bool>,
    /// Whether the output with revd is printed.
    is_shown: bool,
}

impl Report {
    /// An empty report. With `SHOW=1` in the environment it prints all output with revd.
    pub fn new(release: Release) -> Self {
        let is_shown = std::env::var("SHOW").is_ok_and(|value| value == "1");
        let rules = rules(release);
        let rules_used = vec![false; rules.len()];
        Self { rows: rows(release), rules, rules_used, is_shown, ..Self::default() }
    }

    /// Checks the output with one of the servers against what the script expects of both.
    pub fn check(
        &mut self,
        place: &Location,
        call: &Call,
        side: &str,
        outcome: &Outcome,
        expect: &Expect,
        exit: &str,
    ) {
        let wanted = expect.exit.as_deref().unwrap_or(exit);
        if outcome.exit != wanted {
            let shown = call.shown();
            self.fail(place, format!("`{shown}`: {side} ended {}: {outcome:?}", outcome.exit));
        }
        for text in &expect.has {
            if !outcome.output.contains(text) && !outcome.errors.contains(text) {
                self.fail(place, format!("{side} does not say `{text}`: {outcome:?}"));
            }
        }
    }

    /// Counts a command that was run with revd only.
    pub fn count_revd_only(&mut self) {
        self.revd_only += 1;
    }

    /// Compares two outputs line by line.
    pub fn compare(
        &mut self,
        place: &Location,
        etcd: (&Facts<'_>, &Outcome),
        revd: (&Facts<'_>, &Outcome),
        is_untimed: bool,
    ) {
        let command = etcd.0.command;
        let verb = self.note_form(command);
        let mut lines = 0;
        if self.is_shown {
            println!("$ etcdctl {command}\n{}{}[{}]", revd.1.output, revd.1.errors, revd.1.exit);
        }
        if etcd.1.exit != revd.1.exit {
            let (etcd, revd) = (&etcd.1.exit, &revd.1.exit);
            self.fail(place, format!("`{command}` exit: etcd {etcd}, revd {revd}"));
        }
        for (stream, text) in [
            ("stdout", (|outcome| &outcome.output) as fn(&Outcome) -> &String),
            ("stderr", |outcome| &outcome.errors),
        ] {
            let etcd = self.lines(etcd.0, text(etcd.1), is_untimed);
            let revd = self.lines(revd.0, text(revd.1), is_untimed);
            for i in 0..etcd.len().max(revd.len()) {
                let line =
                    |lines: &[String]| lines.get(i).map_or(ABSENT, String::as_str).to_owned();
                let (etcd, revd) = (line(&etcd), line(&revd));
                lines += usize::from(!(etcd.is_empty() && revd.is_empty()));
                self.compare_line(place, command, &format!("{stream} {}", i + 1), &etcd, &revd);
            }
        }
        let tally = self.compared.entry(verb).or_default();
        *tally = (tally.0 + 1, tally.1 + lines);
    }

    /// Records which flags a command was used with. Returns the name of the command.
    fn note_form(&mut self, command: &str) -> String {
        let words: Vec<&str> = command.split(' ').collect();
        let plain: Vec<&str> =
            words.iter().filter(|word| !word.starts_with('-')).copied().collect();
        let has_two =
            ["lease", "member", "endpoint", "alarm", "check", "user", "role", "auth", "downgrade"];
        let count = if plain.first().is_some_and(|word| has_two.contains(word)) { 2 } else { 1 };
        let verb = plain[..count.min(plain.len())].join(" ");
        self.forms.insert(verb.clone());
        for (i, flag) in words.iter().enumerate().filter(|(_, word)| word.starts_with('-')) {
            let flag = match *flag {
                "-w" => format!("-w {}", words.get(i + 1).unwrap_or(&"")),
                flag => flag.split('=').next().unwrap_or(flag).to_owned(),
            };
            self.forms.insert(format!("{verb} {flag}"));
        }
        verb
    }

    /// The lines of an output, without what changes from run to run.
    fn lines(&mut self, facts: &Facts<'_>, text: &str, is_untimed: bool) -> Vec<String> {
        // A client that is stopped during a call sometimes logs this line.
        let printed = text.split('\n').filter(|line| !line.contains("desc = context canceled"));
        let lines = printed.map(|line| reduce(&self.rules, facts, line, &mut self.rules_used));
        match is_untimed {
            false => lines.collect(),
            true => lines.collect::<BTreeSet<String>>().into_iter().collect(),
        }
    }

    fn compare_line(
        &mut self,
        place: &Location,
        command: &str,
        line: &str,
        etcd: &str,
        revd: &str,
    ) {
        if etcd == revd {
            return;
        }
        match explain(&rows_for(self.rows, &place.heading, command), etcd, revd) {
            Some(rows) => self.rows_used.extend(rows),
            None => {
                self.fail(
                    place,
                    format!("`{command}` {line}:\n   etcd `{etcd}`\n   revd `{revd}`"),
                );
            }
        }
    }

    /// Records a failure.
    pub fn fail(&mut self, place: &Location, what: String) {
        println!("DIFFERENT {place}: {what}");
        self.failures.push(format!("{place}: {what}"));
    }

    /// Prints the totals. Panics if there was an unexpected difference, if an expected one did not
    /// occur, or if a rule or one of `forms` was not used.
    pub fn finish(mut self, forms: &[&str]) {
        let end = Location { script: "end".to_owned(), line: 0, heading: "tally".to_owned() };
        for form in forms {
            if !self.forms.contains(*form) {
                self.fail(&end, format!("no script has used `{form}`"));
            }
        }
        for (i, row) in self.rows.iter().enumerate() {
            if !self.rows_used.contains(&i) {
                self.fail(&end, format!("the expected difference did not show: {row:?}"));
            }
        }
        for (rule, _) in
            self.rules.clone().iter().zip(self.rules_used.clone()).filter(|(_, used)| !used)
        {
            self.fail(&end, format!("no line needed the rule `{}`", rule.name));
        }
        for (verb, (commands, lines)) in &self.compared {
            println!("{commands:>6} commands {lines:>6} lines  {verb}");
        }
        let sum = |(commands, lines): (usize, usize), next: &(usize, usize)| {
            (commands + next.0, lines + next.1)
        };
        let (commands, lines) = self.compared.values().fold((0, 0), sum);
        println!(
            "{commands:>6} commands {lines:>6} lines compared; {} of {} expected differences seen, \
             {} unexpected; {} rules used; {} commands only for revd",
            self.rows_used.len(),
            self.rows.len(),
            self.failures.len(),
            self.rules_used.iter().filter(|used| **used).count(),
            self.revd_only
        );
        let failures = self.failures;
        assert!(failures.is_empty(), "revd differs:\n{}", failures.join("\n"));
    }
}

/// The rows that together explain the difference between two lines, if there are any.
fn explain(rows: &[(usize, &Row)], etcd: &str, revd: &str) -> Option<Vec<usize>> {
    rows.iter().enumerate().find_map(|(place, (number, row))| {
        let is_there = if row.etcd.is_empty() { etcd.is_empty() } else { etcd.contains(row.etcd) };
        if !is_there {
            return None;
        }
        let line = etcd.replacen(row.etcd, row.revd, 1);
        let mut used = match matches(&line, revd) {
            true => Vec::new(),
            false => explain(&rows[place + 1..], &line, revd)?,
        };
        used.push(*number);
        Some(used)
    })
}

/// The rows that apply to a command, with their numbers.
fn rows_for(rows: &'static [Row], heading: &str, command: &str) -> Vec<(usize, &'static Row)> {
    let is_for = |row: &Row| heading.starts_with(row.heading) && command.starts_with(row.command);
    rows.iter().enumerate().filter(|(_, row)| is_for(row)).collect()
}

/// Whether a text matches a pattern, in which `*` stands for any characters or none.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, rest)) => text.strip_prefix(start).is_some_and(|tail| {
            (0..=tail.len()).any(|i| tail.is_char_boundary(i) && matches(rest, &tail[i..]))
        }),
    }
}
