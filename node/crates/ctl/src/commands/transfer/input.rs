//! The first pass of `import`: checks the whole input, and copies its keys to a temporary file.
//!
//! The second pass reads that copy, so it works for pipes, and writes exactly what was checked even
//! if the file changes meanwhile.

use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use revd_admin::sort::Sorter;
use revd_admin::sort::spool::{Reader, Writer};

use super::dump;
use super::record::{self, Record};
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, note, progress};
use crate::output::text::quote;

/// Fits etcd's largest recommended request, 10 MiB, even if JSON needs six bytes for each byte.
pub(super) const LINE_BYTES_MAX: u64 = 64 << 20;
/// Enough to recognize the format.
const START_BYTES: u64 = 256;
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
        let is_stdin = revd_files::is_standard_input(path);
        let name = if is_stdin { "standard input".into() } else { path.to_string_lossy() };
        let unreadable = |error| Failure::error(format!("cannot read {name}: {error}"));
        let stored = revd_files::Reader::open_exact(path).map_err(unreadable)?;
        let bytes = path.metadata().ok().filter(|it| it.is_file() && !is_stdin).map(|it| it.len());
        let text = match is_stdin && io::stdin().is_terminal() {
            // A bar would overwrite what the user types.
            true => revd_files::Reader::new(stored),
            false => {
                revd_files::Reader::new(progress("Checking", Unit::Bytes, bytes).wrap_read(stored))
            }
        };
        let mut text = text.and_then(revd_files::Reader::text).map_err(unreadable)?;
        let mut start = Vec::new();
        let started = text.by_ref().take(START_BYTES).read_to_end(&mut start);
        let mut check = Check::new(&name, selection, dump::is_dump(&start))?;
        started.map_err(|error| check.invalid(1, format!("cannot read it: {error}")))?;
        let text = BufReader::new(io::Cursor::new(start).chain(text));
        let lines = if check.is_dump { check.read_dump(text)? } else { check.read_lines(text)? };
        check.finish(lines)
    }

    pub(super) fn next(&mut self) -> Outcome<Option<Put>> {
        if self.puts.has_ended()? {
            return Ok(None);
        }
        let (line, key, value) = (self.puts.number()?, self.puts.bytes()?, self.puts.bytes()?);
        Ok(Some(Put { line, key: key.into(), value: value.into() }))
    }
}

/// Collects the keys of an input. Each entry of a dump counts as a line.
struct Check<'a> {
    name: &'a str,
    selection: &'a Selection,
    is_dump: bool,
    puts: Writer,
    lines_of_keys: Sorter<1>,
    keys: u64,
    skipped_leased: u64,
    has_value: bool,
    is_all_base64: bool,
}

impl<'a> Check<'a> {
    fn new(name: &'a str, selection: &'a Selection, is_dump: bool) -> Outcome<Self> {
        Ok(Self {
            name,
            selection,
            is_dump,
            puts: Writer::new()?,
            lines_of_keys: Sorter::default(),
            keys: 0,
            skipped_leased: 0,
            has_value: false,
            is_all_base64: !is_dump,
        })
    }

    fn invalid(&self, line: u64, why: impl std::fmt::Display) -> Failure {
        let (name, unit) = (self.name, if self.is_dump { "entry" } else { "line" });
        let message = format!("nothing was imported: {name}, {unit} {line}: {why}");
        Failure::new(code::INVALID_INPUT, message)
    }

    fn repeated(&self, key: &[u8], first: u64, second: u64) -> Failure {
        let key = quote(&key[..key.len().min(200)]);
        let place = if self.is_dump { "in entry" } else { "on line" };
        self.invalid(second, format!("the key {key} is also {place} {first}; remove one of them"))
    }

    /// Returns the number of lines.
    fn read_lines(&mut self, mut text: impl BufRead) -> Outcome<u64> {
        let (mut buffer, mut line) = (Vec::new(), 0);
        while let Some(text) =
            read_line(&mut text, &mut buffer).map_err(|why| self.invalid(line + 1, why))?
        {
            line += 1;
            if !text.is_empty() {
                self.add(line, &record::parse(text).map_err(|why| self.invalid(line, why))?)?;
            }
        }
        Ok(line)
    }

    fn read_dump(&mut self, text: impl BufRead) -> Outcome<u64> {
        let (mut entries, mut added) = (0, Ok(()));
        let read = dump::read(text, &mut |record| {
            entries += 1;
            added = self.add(entries, &record);
            added.is_ok()
        });
        added.and(read.map_err(|why| self.invalid(entries + 1, why)))?;
        if entries > 0 && !self.has_value {
            let why = "no key has a value, as with --keys-only, so the import would erase values";
            return Err(self.invalid(entries, why));
        }
        Ok(entries)
    }

    fn add(&mut self, line: u64, record: &Record) -> Outcome {
        let [first] = std::mem::replace(self.lines_of_keys.entry(&record.key)?, [line]);
        if first != 0 {
            return Err(self.repeated(&record.key, first, line));
        }
        self.has_value |= !record.value.is_empty();
        self.is_all_base64 = self.is_all_base64
            && STANDARD.decode(&record.key).is_ok_and(|key| key.iter().all(u8::is_ascii_graphic))
            && STANDARD.decode(&record.value).is_ok();
        if line < self.selection.from_line {
            return Ok(());
        }
        if record.is_leased && !self.selection.keep_leased {
            self.skipped_leased += 1;
            return Ok(());
        }
        self.keys += 1;
        self.puts.number(line)?;
        self.puts.bytes(&record.key)?;
        self.puts.bytes(&record.value)
    }

    fn finish(mut self, lines: u64) -> Outcome<Input> {
        if self.selection.from_line > lines.max(1) {
            let why = "the input ends before the line that --from-line names";
            return Err(self.invalid(lines, why));
        }
        // Repetitions that are far apart meet only when the sorter merges its runs.
        let mut sorted = std::mem::take(&mut self.lines_of_keys).finish()?;
        let mut previous = (Vec::new(), 0);
        while let Some((key, [line])) = sorted.next_if(|_| true)? {
            if key == previous.0 {
                return Err(self.repeated(&key, previous.1, line));
            }
            previous = (key, line);
        }
        let Self { puts, keys, skipped_leased, is_all_base64, .. } = self;
        if is_all_base64 && keys > 0 {
            note(
                "Warning: all keys and values look like base64, but count as text; to decode them, \
                 name the fields key_base64 and value_base64",
            );
        }
        Ok(Input { puts: puts.into_reader()?, keys, skipped_leased })
    }
}

/// The next line without a byte order mark and trailing white space, or `None` at the end.
fn read_line<'a>(
    source: &mut impl BufRead,
    buffer: &'a mut Vec<u8>,
) -> Result<Option<&'a [u8]>, String> {
    buffer.clear();
    let read = source.take(LINE_BYTES_MAX).read_until(b'\n', buffer);
    read.map_err(|error| format!("cannot read it: {error}"))?;
    if buffer.len() as u64 == LINE_BYTES_MAX {
        return Err("the line is longer than 64 MiB; write one JSON object on each line".to_owned());
    }
    // After files were concatenated, any line may start with the mark.
    let line = buffer.strip_prefix(BYTE_ORDER_MARK).unwrap_or(buffer).trim_ascii_end();
    Ok((!buffer.is_empty()).then_some(line))
}
