//! What applies only on a terminal: escaping of control characters, colour and progress bars.

use std::fmt::{Display, Write as _};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Replaces control characters, except line feeds and tabs, and invalid UTF-8 by `\xNN`.
pub(crate) fn escape(bytes: &[u8]) -> String {
    escape_if(bytes, |character| character.is_control() && !matches!(character, '\n' | '\t'))
}

/// Also replaces line feeds and direction marks, with which a name could imitate other output.
pub(crate) fn escape_line(bytes: &[u8]) -> String {
    escape_if(bytes, revd_net::fields::shell::is_control)
}

fn escape_if(bytes: &[u8], is_escaped: fn(char) -> bool) -> String {
    fn push_escaped(text: &mut String, bytes: &[u8]) {
        bytes.iter().for_each(|byte| write!(text, "\\x{byte:02x}").expect("a string can grow"));
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match is_escaped(character) {
                true => push_escaped(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
                false => text.push(character),
            }
        }
        push_escaped(&mut text, chunk.invalid());
    }
    text
}

/// Whether the user has not turned colour off (<https://no-color.org>).
pub(crate) fn allows_colour() -> bool {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    variable("NO_COLOR").is_empty() && variable("TERM") != "dumb"
}

/// Writes a line to standard error. Unlike `eprintln!`, it escapes control characters on a
/// terminal, and does not panic on a closed pipe.
pub(crate) fn note(text: impl Display) {
    let line = format!("{text}\n");
    let line = if io::stderr().is_terminal() { escape(line.as_bytes()) } else { line };
    // There is no other place to report the failure.
    let _ = io::stderr().write_all(line.as_bytes());
}

/// What a progress bar counts.
#[derive(Clone, Copy)]
pub(crate) enum Unit {
    Items,
    Bytes,
}

/// A progress bar on standard error, which is drawn only on a terminal and erased when dropped.
pub(crate) fn progress(label: &'static str, unit: Unit, total: Option<u64>) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let template = match (unit, total) {
        (Unit::Items, Some(_)) => "{prefix} {wide_bar} {human_pos}/{human_len} {eta} left",
        (Unit::Bytes, Some(_)) => "{prefix} {wide_bar} {bytes}/{total_bytes} {eta} left",
        (Unit::Items, None) => "{spinner} {prefix} {human_pos} {elapsed}",
        (Unit::Bytes, None) => "{spinner} {prefix} {bytes} {elapsed}",
    };
    let style = ProgressStyle::with_template(template).expect("the templates are valid");
    let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
    let bar = bar.with_style(style).with_prefix(label).with_finish(ProgressFinish::AndClear);
    bar.tick();
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_invalid_bytes_are_escaped() {
        let escaped = escape(b"a\x1b[2J\r\xc2\x9b\xff\t\xc3\xa9\n");
        assert_eq!(escaped, "a\\x1b[2J\\x0d\\xc2\\x9b\\xff\t\u{e9}\n");
        assert_eq!(escape_line("a\n\u{202e}\u{5d0}".as_bytes()), "a\\x0a\\xe2\\x80\\xae\u{5d0}");
    }
}
