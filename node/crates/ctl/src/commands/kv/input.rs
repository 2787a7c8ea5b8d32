//! Reads standard input, and parses the lines that `txn` and `watch --interactive` accept.

use std::ffi::OsString;
use std::io::{self, BufRead, IsTerminal, Read};
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use revd_files::Reader;
use revd_net::task::spawn_blocking;

use crate::failure::{Failure, Outcome, code};
use crate::stdin;
use crate::syntax::go_flags;

/// The limit for the input of one request. It is far more than servers accept by default.
pub(super) const INPUT_BYTES_MAX: usize = 64 << 20;

const REST_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(250);

pub(super) fn invalid(problem: impl std::fmt::Display) -> Failure {
    Failure::new(code::INVALID_INPUT, problem)
}

pub(super) fn too_long() -> Failure {
    Failure::error(format!("the input exceeds {} MiB; split it up", INPUT_BYTES_MAX >> 20))
}

pub(super) fn read_all() -> Outcome<Bytes> {
    let mut bytes = Vec::new();
    let read = |input: Reader| input.take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    match Reader::open_exact("-".as_ref()).and_then(read) {
        Ok(..=INPUT_BYTES_MAX) => Ok(bytes.into()),
        Ok(_) => Err(too_long()),
        Err(error) => Err(Failure::bad_arguments(format!("cannot read standard input: {error}"))),
    }
}

/// Reads a line with its line feed. Returns `None` at the end of the input, also within a line.
/// Not cancel safe.
pub(super) async fn read_line() -> Outcome<Option<Vec<u8>>> {
    let read = || {
        let mut line = Vec::new();
        match stdin::with_text(|text| {
            text.take(INPUT_BYTES_MAX as u64).read_until(b'\n', &mut line)
        }) {
            Ok(INPUT_BYTES_MAX) => Err(too_long()),
            Ok(_) => Ok(line.ends_with(b"\n").then_some(line)),
            Err(error) => Err(invalid(format!("cannot read standard input: {error}"))),
        }
    };
    spawn_blocking(read).await.map_err(Failure::error)?
}

/// Whether anything but white space follows in a file or a pipe. Whoever writes to a pipe may keep
/// it open until the result arrives, so this waits only briefly.
pub(super) async fn has_more_text() -> bool {
    let read = || {
        let is_text = |byte: io::Result<u8>| !byte.is_ok_and(|it| it.is_ascii_whitespace());
        stdin::with_text(|text| Ok(text.take(INPUT_BYTES_MAX as u64).bytes().any(is_text)))
    };
    let wait = async || tokio::time::timeout(REST_TIMEOUT, spawn_blocking(read)).await;
    !io::stdin().is_terminal() && matches!(wait().await, Ok(Ok(Ok(true))))
}

/// Parses the words of a line as a command line. The error is the first line of clap's message.
pub(super) fn parse<T: clap::Parser>(words: &[OsString]) -> Result<T, String> {
    let matches = go_flags(T::command()).try_get_matches_from(words);
    matches.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| {
        let text = error.to_string();
        let line = text.lines().next().and_then(|line| line.strip_prefix("error: "));
        line.unwrap_or("help is only available on the command line").to_owned()
    })
}

/// Splits a line at white space. A word in double quotes may have Go's escapes, and one in single
/// quotes is literal. As in etcdctl, a quote within a word is literal.
pub(super) fn words(line: &[u8]) -> Result<Vec<OsString>, String> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while let [first, ..] = rest {
        let word;
        (word, rest) = match first {
            b'"' | b'\'' => match split_quoted(rest) {
                Some((inner, rest)) if *first == b'"' => (unescape(inner)?, rest),
                Some((inner, rest)) => (inner.to_vec(), rest),
                None => return Err("a quote is not closed on its line".to_owned()),
            },
            _ => {
                let (word, rest) = split_word(rest);
                (word.to_vec(), rest)
            }
        };
        words.push(OsString::from_vec(word));
        rest = rest.trim_ascii_start();
    }
    Ok(words)
}

/// Splits before the first white space.
pub(super) fn split_word(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(u8::is_ascii_whitespace).unwrap_or(text.len()))
}

/// Parses a Go string literal after optional white space. Returns its value and the rest.
pub(super) fn string_literal(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let text = text.trim_ascii_start();
    let (inner, rest) = split_quoted(text)?;
    match text[0] {
        b'"' => Some((unescape(inner).ok()?, rest)),
        b'`' => Some((inner.to_vec(), rest)),
        _ => None,
    }
}

/// Takes the first byte as a quote. Returns what is between the quotes, and what follows them.
fn split_quoted(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (quote, text) = text.split_first()?;
    let mut end = 0;
    while text.get(end)? != quote {
        end += if *quote == b'"' && text[end] == b'\\' { 2 } else { 1 };
    }
    Some((&text[..end], &text[end + 1..]))
}

fn unescape(mut text: &[u8]) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while let Some(index) = text.iter().position(|byte| *byte == b'\\') {
        bytes.extend(&text[..index]);
        text = push_escape(&mut bytes, &text[index + 1..])
            .ok_or(r"a string in double quotes has an invalid escape; write a backslash as \\")?;
    }
    bytes.extend(text);
    Ok(bytes)
}

/// Decodes the escape that follows a backslash, and returns the rest.
fn push_escape<'a>(bytes: &mut Vec<u8>, text: &'a [u8]) -> Option<&'a [u8]> {
    let (kind, after) = text.split_first()?;
    let ((digits, rest), radix) = match kind {
        b'0'..=b'7' => (text.split_at_checked(3)?, 8),
        b'x' => (after.split_at_checked(2)?, 16),
        b'u' => (after.split_at_checked(4)?, 16),
        b'U' => (after.split_at_checked(8)?, 16),
        _ => {
            let index = b"abtnvfr\\\"".iter().position(|known| known == kind)?;
            bytes.push(b"\x07\x08\t\n\x0b\x0c\r\\\""[index]);
            return Some(after);
        }
    };
    let push_digit = |sum, digit: &u8| Some(sum * radix + char::from(*digit).to_digit(radix)?);
    let number = digits.iter().try_fold(0, push_digit)?;
    match kind {
        b'u' | b'U' => bytes.extend(char::from_u32(number)?.encode_utf8(&mut [0; 4]).bytes()),
        _ => bytes.push(number.try_into().ok()?),
    }
    Some(rest)
}

/// Parses the value of a flag as Go does, where a prefix selects the base.
pub(super) fn integer(text: &str) -> Result<i64, &'static str> {
    let text = text.to_ascii_lowercase().replace('_', "");
    let (sign, number) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let prefixed = |(prefix, radix)| Some((number.strip_prefix(prefix)?, radix));
    let prefixed = [("0x", 16), ("0b", 2), ("0o", 8)].into_iter().find_map(prefixed);
    let (digits, radix) =
        prefixed.unwrap_or((number, if number.starts_with('0') { 8 } else { 10 }));
    i64::from_str_radix(&format!("{sign}{digits}"), radix).map_err(|_| "expected an integer")
}
