//! The first pass of `import`: checks the whole input, and copies its keys to a temporary file.
//!
//! The second pass reads that copy, so it works for pipes, and writes exactly what was checked even
//! if the file changes meanwhile.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::Path;

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use revd_admin::sort::Sorter;
use revd_admin::sort::spool::{Reader, Writer};

use super::record;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, progress};
use crate::output::text::quote;

/// Fits etcd's largest recommended request, 10 MiB, even if JSON needs six bytes for each byte.
const LINE_BYTES_MAX: u64 = 64 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Which of the valid lines to import.
#[derive(clap::Args)]
pub(super) struct Selection {
    /// Import keys that had a lease too, as permanent keys
    #[arg(long)]
    keep_leased: bool,
    /// Skip the lines before this one, to continue an import that stopped
    #[arg(long, value_name = "LINE", default_value_t = 1)]
    from_line: u64,
}

pub(super) struct Put {
    pub(super) line: u64,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

/// The keys to import, in the order of their lines.
pub(super) struct Input {
    puts: Reader,
    pub(super) keys: u64,
    pub(super) skipped_leased: u64,
}

impl Input {
    /// Reads a file, or standard input for `-`.
    pub(super) fn check(path: &Path, selection: &Selection) -> Outcome<Self> {
        let is_stdin = path.as_os_str() == "-";
        let name = if is_stdin { "standard input".into() } else { path.to_string_lossy() };
        let unreadable = |error| Failure::error(format!("cannot read {name}: {error}"));
        let (source, bytes): (Box<dyn Read>, _) = if is_stdin {
            (Box::new(io::stdin()), None)
        } else {
            let file = File::open(path).map_err(unreadable)?;
            let bytes = file.metadata().ok().filter(|it| it.is_file()).map(|it| it.len());
            (Box::new(file), bytes)
        };
        let source: Box<dyn Read> = match is_stdin && io::stdin().is_terminal() {
            // A bar would overwrite what the user types.
            true => source,
            false => Box::new(progress("Checking", Unit::Bytes, bytes).wrap_read(source)),
        };
        Self::read(BufReader::new(decode(source).map_err(unreadable)?), &name, selection)
    }

    fn read(mut source: impl BufRead, name: &str, selection: &Selection) -> Outcome<Self> {
        let invalid = |line: u64, why: String| {
            let message = format!("nothing was imported: {name}, line {line}: {why}");
            Failure::new(code::INVALID_INPUT, message)
        };
        let repeated = |key: &[u8], first: u64, second: u64| {
            let key = quote(&key[..key.len().min(200)]);
            invalid(second, format!("the key {key} is also on line {first}; remove one of them"))
        };
        let (mut puts, mut lines_of_keys) = (Writer::new()?, Sorter::<1>::default());
        let (mut buffer, mut keys, mut skipped_leased) = (Vec::new(), 0, 0);
        for line in 1.. {
            let text = read_line(&mut source, &mut buffer).map_err(|why| invalid(line, why))?;
            let Some(text) = text else {
                if selection.from_line >= line.max(2) {
                    let why = "the input ends before the line that --from-line names";
                    return Err(invalid(line - 1, why.to_owned()));
                }
                break;
            };
            if text.is_empty() {
                continue;
            }
            let record = record::parse(text).map_err(|why| invalid(line, why))?;
            let [first] = std::mem::replace(lines_of_keys.entry(&record.key)?, [line]);
            if first != 0 {
                return Err(repeated(&record.key, first, line));
            }
            if line < selection.from_line {
                continue;
            }
            if record.is_leased && !selection.keep_leased {
                skipped_leased += 1;
                continue;
            }
            puts.number(line)?;
            puts.bytes(&record.key)?;
            puts.bytes(&record.value)?;
            keys += 1;
        }
        // Repetitions that are far apart meet only when the sorter merges its runs.
        let (mut sorted, mut previous) = (lines_of_keys.finish()?, (Vec::new(), 0));
        while let Some((key, [line])) = sorted.next_if(|_| true)? {
            if key == previous.0 {
                return Err(repeated(&key, previous.1, line));
            }
            previous = (key, line);
        }
        Ok(Self { puts: puts.into_reader()?, keys, skipped_leased })
    }

    pub(super) fn next(&mut self) -> Outcome<Option<Put>> {
        if self.puts.has_ended()? {
            return Ok(None);
        }
        let (line, key, value) = (self.puts.number()?, self.puts.bytes()?, self.puts.bytes()?);
        Ok(Some(Put { line, key: key.into(), value: value.into() }))
    }
}

/// Decompresses gzip.
fn decode(mut source: Box<dyn Read>) -> io::Result<Box<dyn Read>> {
    let mut start = Vec::new();
    source.by_ref().take(2).read_to_end(&mut start)?;
    let is_gzip = start == b"\x1f\x8b";
    let whole = io::Cursor::new(start).chain(source);
    Ok(if is_gzip { Box::new(MultiGzDecoder::new(whole)) } else { Box::new(whole) })
}

/// The next line without a byte order mark and trailing white space, or `None` at the end.
fn read_line<'a>(
    source: &mut impl BufRead,
    buffer: &'a mut Vec<u8>,
) -> Result<Option<&'a [u8]>, String> {
    buffer.clear();
    let read = source.take(LINE_BYTES_MAX).read_until(b'\n', buffer);
    read.map_err(|error| format!("cannot read it: {error}"))?;
    let advice = match buffer[..] {
        [] => return Ok(None),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, ..] | [0, b'{', ..] => {
            "the text is UTF-16; save it as UTF-8, or convert it with `iconv -f UTF-16 -t UTF-8`"
        }
        [b'P', b'K', 3, 4, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [0xfd, b'7', b'z', b'X', ..] => {
            "the file is compressed, and not with gzip; decompress it first"
        }
        _ if buffer.len() as u64 == LINE_BYTES_MAX => {
            "the line is longer than 64 MiB; write one JSON object on each line"
        }
        // After files were concatenated, any line may start with the mark.
        _ => {
            return Ok(Some(
                buffer.strip_prefix(BYTE_ORDER_MARK).unwrap_or(buffer).trim_ascii_end(),
            ));
        }
    };
    Err(advice.to_owned())
}
