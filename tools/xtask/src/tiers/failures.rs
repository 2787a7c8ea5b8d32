//! Repeats the output of failed tests after a test run, because CI systems often show only the end
//! of a long log.

use std::io::{self, BufRead, BufReader, Write};
use std::process::{Command, Stdio};

const TESTS_MAX: usize = 6;
const LINES_PER_TEST_MAX: usize = 24;
const LINE_CHARACTERS_MAX: usize = 240;

/// Runs the `foreground` commands in turn, and `background` beside them. Prints their output in
/// that order, and then the failures again. Returns whether all have passed.
pub(crate) fn run(
    foreground: impl Iterator<Item = Command>,
    background: Option<Command>,
) -> io::Result<bool> {
    let background = background.map(|mut cargo| std::thread::spawn(move || cargo.output()));
    let (mut failures, mut has_passed) = (Failures::default(), true);
    for mut cargo in foreground {
        let mut child = cargo.stdout(Stdio::piped()).spawn()?;
        failures.print(BufReader::new(child.stdout.take().expect("the output is piped")))?;
        has_passed &= child.wait()?.success();
    }
    if let Some(thread) = background {
        let output = thread.join().expect("waiting for a process does not panic")?;
        failures.print(&output.stdout[..])?;
        io::stderr().write_all(&output.stderr)?;
        has_passed &= output.status.success();
    }
    eprint!("{}", failures.render());
    Ok(has_passed)
}

#[derive(Default)]
struct Failures {
    /// Each failed test's name, and the lines from the start of its last panic.
    tests: Vec<(String, Vec<String>)>,
    is_in_section: bool,
}

impl Failures {
    fn print(&mut self, output: impl BufRead) -> io::Result<()> {
        for line in output.split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            writeln!(io::stdout(), "{line}")?;
            self.read(&line);
        }
        Ok(())
    }

    fn read(&mut self, line: &str) {
        let name = line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----"));
        match (line, name, self.tests.last_mut()) {
            // libtest prints this heading twice: before the outputs, and before the list of names.
            ("failures:", ..) => self.is_in_section = !self.is_in_section,
            _ if !self.is_in_section => {}
            (_, Some(name), _) => self.tests.push((name.to_owned(), Vec::new())),
            (_, None, Some((_, lines))) => {
                if line.starts_with("thread '") && line.contains(" panicked at ") {
                    lines.clear();
                }
                if lines.len() < LINES_PER_TEST_MAX {
                    lines.push(line.chars().take(LINE_CHARACTERS_MAX).collect());
                }
            }
            (_, None, None) => {}
        }
    }

    fn render(&self) -> String {
        let mut text = String::new();
        for (name, lines) in self.tests.iter().take(TESTS_MAX) {
            text += &format!("---- {name} ----\n{}\n", lines.join("\n"));
        }
        // A panic's message can hold a server's log, so its location and first line are repeated.
        for (name, lines) in &self.tests {
            text += &format!("FAILED: {name}\n");
            text.extend(lines.iter().take(2).map(|line| format!("  {line}\n")));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summarize(log: &str) -> String {
        let mut failures = Failures::default();
        log.lines().for_each(|line| failures.read(line));
        failures.render()
    }

    #[test]
    fn a_failure_of_any_command_fails_the_run() {
        let exit = |code: u8| {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("exit {code}")]);
            shell
        };
        for codes @ [first, second, background] in [[0, 0, 0], [1, 0, 0], [0, 1, 0], [0, 0, 1]] {
            let has_passed = run([first, second].into_iter().map(exit), Some(exit(background)));
            assert_eq!(has_passed.unwrap(), codes == [0; 3], "{codes:?}");
        }
    }

    #[test]
    fn only_the_panics_of_failed_tests_are_repeated() {
        let log = "successes:\n---- good stdout ----\nseed 1\nfailures:\n\n---- bad stdout ----\n\
                   seed 2\nthread 'bad' (7) panicked at a.rs:1:1:\nwhy\nfailures:\n    bad\n\
                   successes:\n---- later stdout ----\n";
        let expected = "---- bad ----\nthread 'bad' (7) panicked at a.rs:1:1:\nwhy\n\
                        FAILED: bad\n  thread 'bad' (7) panicked at a.rs:1:1:\n  why\n";
        assert_eq!(summarize(log), expected);
    }

    #[test]
    fn the_output_is_limited_but_names_every_test() {
        let test = format!("---- bad stdout ----\n{}", "line\n".repeat(100));
        let summary = summarize(&format!("failures:\n{}", test.repeat(10)));
        assert_eq!(summary.matches("\nline").count(), TESTS_MAX * LINES_PER_TEST_MAX);
        assert_eq!(summary.matches("FAILED: bad\n").count(), 10);
    }
}
