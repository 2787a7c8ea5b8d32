//! Parses the `etcdctl` test scripts.
//!
//! ```text
//! # A comment. The next line is a heading for the commands below it, for reports:
//! == put and get
//! put a 1                          runs etcdctl with these arguments, against both servers
//! put b                            indented lines belong to the command above:
//!   < some text                      writes a line to its standard input
//!   << some text                     the same, without a trailing newline
//!   bytes 1000                       writes this many bytes to its standard input
//!   exit 1                           expects this exit code (else 0), or `signal 15`
//!   has some text                    expects this text in the output with either server
//!   lease L                          lets $L stand for the lease in the output from now on
//!   only revd                        runs it only against revd; needs `exit` and `has`
//!   at last                          repeats the command until it succeeds
//!   in any order                     does not compare the order of the lines
//!   or late                          compares neither the order of the lines nor how often each
//!                                    occurs, because they depend on timing
//! revision NEXT + 1                lets $NEXT stand for the current revision, plus 1
//! start W watch a --rev=$NEXT      starts a command in the background
//! await W 3                        waits until it has printed three lines
//! await W 3 6                      the same, for three lines with etcd and six with revd
//! tell W progress                  writes a line to its standard input
//! stop W                           ends it with SIGTERM, and compares its output, all of which
//!                                  must have been awaited
//! join W                           waits until it ends, and compares its output
//! alarm                            raises the alarm NOSPACE, for which etcdctl has no command
//! kill                             kills both servers, and starts them again
//! lead 0                           transfers the leadership to the member m0 of each cluster
//! enter 3                          starts the member m3, which was added to each cluster before
//! 3.4 await W 3                    runs this line only with etcd 3.4 (or, with `3.7`, etcd 3.7)
//!   3.7 exit 1                       the same for an indented line
//! ```
//!
//! `$ENDPOINT` is the server's address, and `$DIR` its directory. In a cluster, `$m0` is the id of
//! member m0, `$PEER0` its peer URL, and `$ENDPOINT0` its client address. Words are quoted as in a
//! shell: `'literal'` and `"with \n \" \\ \x00 escapes"`.

use crate::support::etcds::Release;

/// A parsed script file.
pub struct Script {
    /// Its name, for reports.
    pub name: String,
    /// What to do, in order.
    pub steps: Vec<Step>,
}

/// One step of a script.
pub struct Step {
    /// The line of the file.
    pub line: usize,
    /// What is done.
    pub action: Action,
    /// The expected result.
    pub expect: Expect,
}

/// What a step does.
pub enum Action {
    /// A new heading.
    Heading(String),
    /// Runs a command to completion.
    Run(Call),
    /// A command in the background.
    Start(String, Call),
    /// Waits until a background command has printed this many lines with each server.
    Await { name: String, etcd: usize, revd: usize },
    /// A line for a background command.
    Tell(String, String),
    /// Ends a background command.
    Stop(String),
    /// Waits for the end of a background command.
    Join(String),
    /// Binds a name to the current revision plus an offset.
    Revision(String, i64),
    /// Raises the alarm NOSPACE, for which `etcdctl` has no command.
    Alarm,
    /// Kills and restarts both servers.
    Kill,
    /// Transfers leadership to this member in each cluster.
    Lead(usize),
    /// Starts a member that was added to each cluster.
    Enter(usize),
}

/// A command line and its input.
#[derive(Clone, Default)]
pub struct Call {
    /// The arguments.
    pub words: Vec<Vec<u8>>,
    /// The whole of standard input.
    pub input: Vec<u8>,
}

impl Call {
    /// The command as a person would write it.
    pub fn shown(&self) -> String {
        let shown: Vec<String> = self.words.iter().map(|word| super::process::text(word)).collect();
        shown.join(" ")
    }
}

/// What both results must satisfy, in addition to being equal.
#[derive(Default)]
pub struct Expect {
    /// The exit code, if the script gives one.
    pub exit: Option<String>,
    /// Texts on either stream.
    pub has: Vec<String>,
    /// The name to bind to the lease id in the output.
    pub lease: Option<String>,
    /// Whether the command runs only against revd.
    pub is_for_revd_only: bool,
    /// Whether to ignore the order and repetition of lines.
    pub is_untimed: bool,
    /// Whether to retry the command until it succeeds.
    pub retries: bool,
}

impl Script {
    /// Parses a script for a release of etcdctl. A syntax error panics with its line number.
    pub fn parse(name: &str, text: &str, release: Release) -> Self {
        let mut steps: Vec<Step> = Vec::new();
        for (i, line) in text.lines().enumerate() {
            let place = format!("{name}:{}", i + 1);
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let detail = line.strip_prefix("  ");
            let Some(text) = text_for(release, detail.unwrap_or(line)) else { continue };
            if detail.is_some() {
                let step = steps.last_mut().unwrap_or_else(|| panic!("{place}: nothing above"));
                refine(step, text, &place);
            } else {
                let action = action(text, &place);
                steps.push(Step { line: i + 1, action, expect: Expect::default() });
            }
        }
        for step in &steps {
            let expect = &step.expect;
            let is_stated = expect.exit.is_some() && !expect.has.is_empty();
            assert!(
                !expect.is_for_revd_only || is_stated,
                "{name}:{}: `only revd` requires `exit` and `has`",
                step.line
            );
        }
        Self { name: name.to_owned(), steps }
    }
}

fn action(line: &str, place: &str) -> Action {
    let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
    let (name, tail) = rest.split_once(' ').unwrap_or((rest, ""));
    match verb {
        "==" => Action::Heading(rest.to_owned()),
        "start" => Action::Start(name.to_owned(), call(tail, place)),
        "await" => {
            let (etcd, revd) = tail.split_once(' ').unwrap_or((tail, tail));
            let (etcd, revd) = (number(etcd, place), number(revd, place));
            Action::Await { name: name.to_owned(), etcd, revd }
        }
        "tell" => Action::Tell(name.to_owned(), tail.to_owned()),
        "stop" => Action::Stop(name.to_owned()),
        "join" => Action::Join(name.to_owned()),
        "alarm" if rest.is_empty() => Action::Alarm,
        "kill" => Action::Kill,
        "lead" => Action::Lead(number(rest, place)),
        "enter" => Action::Enter(number(rest, place)),
        "revision" => {
            let plus = tail.strip_prefix("+ ").map_or(0, |plus| number(plus, place));
            Action::Revision(name.to_owned(), plus as i64)
        }
        _ => Action::Run(call(line, place)),
    }
}

/// Strips the release prefix of a line. Returns `None` if the line is for another release.
fn text_for(release: Release, line: &str) -> Option<&str> {
    let releases = [("3.4 ", Release::Debian), ("3.7 ", Release::Newest)];
    let named = releases.iter().find_map(|(name, of)| Some((line.strip_prefix(name)?, of)));
    match named {
        Some((rest, of)) => (*of == release).then_some(rest),
        None => Some(line),
    }
}

/// Adds an indented line to the step above it.
fn refine(step: &mut Step, detail: &str, place: &str) {
    let (verb, rest) = detail.split_once(' ').unwrap_or((detail, ""));
    match (verb, &mut step.action) {
        ("<", Action::Run(call) | Action::Start(_, call)) => {
            call.input.extend_from_slice(rest.as_bytes());
            call.input.push(b'\n');
        }
        ("<<", Action::Run(call) | Action::Start(_, call)) => {
            call.input.extend_from_slice(rest.as_bytes());
        }
        ("bytes", Action::Run(call)) => call.input.resize(number(rest, place), b'e'),
        ("exit", _) => step.expect.exit = Some(rest.to_owned()),
        ("has", _) => step.expect.has.push(rest.to_owned()),
        ("lease", _) => step.expect.lease = Some(rest.to_owned()),
        ("only", _) if rest == "revd" => step.expect.is_for_revd_only = true,
        ("or", _) if rest == "late" => step.expect.is_untimed = true,
        ("in", _) if rest == "any order" => step.expect.is_untimed = true,
        ("at", Action::Run(_)) if rest == "last" => step.expect.retries = true,
        _ => panic!("{place}: what is `{detail}`?"),
    }
}

fn number(text: &str, place: &str) -> usize {
    text.parse().unwrap_or_else(|_| panic!("{place}: `{text}` is not a number"))
}

fn call(line: &str, place: &str) -> Call {
    Call { words: words(line, place), input: Vec::new() }
}

/// The words of a line, without their quotes.
fn words(line: &str, place: &str) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut word: Option<Vec<u8>> = None;
    let mut quote: Option<u8> = None;
    let mut bytes = line.bytes();
    while let Some(byte) = bytes.next() {
        match (quote, byte) {
            (None, b' ') => words.extend(word.take()),
            (None, b'\'' | b'"') => {
                quote = Some(byte);
                word.get_or_insert_default();
            }
            (Some(open), _) if open == byte => quote = None,
            (Some(b'"'), b'\\') => word.get_or_insert_default().push(escape(&mut bytes, place)),
            _ => word.get_or_insert_default().push(byte),
        }
    }
    assert!(quote.is_none(), "{place}: a quote is open");
    words.extend(word);
    words
}

fn escape(bytes: &mut std::str::Bytes<'_>, place: &str) -> u8 {
    match bytes.next() {
        Some(b'n') => b'\n',
        Some(b'x') => {
            let digits: Vec<u8> = bytes.take(2).collect();
            let digits = String::from_utf8_lossy(&digits);
            u8::from_str_radix(&digits, 16).unwrap_or_else(|_| panic!("{place}: \\x{digits}"))
        }
        Some(byte @ (b'"' | b'\\' | b'$')) => byte,
        other => panic!("{place}: unknown escape {other:?}"),
    }
}
