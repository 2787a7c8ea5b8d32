//! Standard output, in the format that `--write-out` selects.
//!
//! All output passes through [`Output`]. It escapes control characters on a terminal, so that keys
//! and values cannot inject escape sequences, and writes exact bytes anywhere else.

mod fields;
pub(crate) mod json;
pub(crate) mod table;
pub(crate) mod terminal;

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Write};

use clap::builder::styling::Style;
use prost::Message;
use revd_admin::kubernetes::Secrets;
pub(crate) use revd_admin::text;

use crate::failure::{Failure, Outcome, code};

const BUFFER_BYTES: usize = 64 << 10;

/// The exit code that shells report for a process that SIGPIPE ended, as it ends etcdctl.
pub(crate) const CLOSED_PIPE_CODE: u8 = 141;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

const FORMATS: [(&str, Format); 5] = [
    ("simple", Format::Simple),
    ("json", Format::Json),
    ("fields", Format::Fields),
    ("table", Format::Table),
    ("protobuf", Format::Protobuf),
];

impl Format {
    pub(crate) fn parse(name: &str) -> Outcome<Self> {
        let found = FORMATS.iter().find(|(known, _)| *known == name);
        found.map(|(_, format)| *format).ok_or_else(|| {
            let known = "simple, json, fields, table or protobuf";
            Failure::new(
                code::BAD_FEATURE,
                format!("unsupported output format {name:?}; use {known}"),
            )
        })
    }
}

/// Buffered standard output. A command that waits must [flush](Self::flush) it first.
pub(crate) struct Output {
    pub(crate) format: Format,
    pub(crate) hex: bool,
    pub(crate) is_terminal: bool,
    /// Set if Kubernetes objects are printed as YAML.
    pub(crate) objects: Option<Secrets>,
    /// Whether an excerpt of a value must not show a Kubernetes Secret.
    pub(crate) hides_secrets: bool,
    writer: BufWriter<io::Stdout>,
}

impl Output {
    pub(crate) fn new(format: Format, hex: bool) -> Self {
        let writer = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
        let is_terminal = io::stdout().is_terminal();
        Self { format, hex, is_terminal, objects: None, hides_secrets: false, writer }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Outcome {
        match self.is_terminal {
            true => self.writer.write_all(terminal::escape(bytes).as_bytes()),
            false => self.writer.write_all(bytes),
        }
        .map_err(write_failure)
    }

    pub(crate) fn line(&mut self, text: impl Display) -> Outcome {
        self.write(format!("{text}\n").as_bytes())
    }

    /// Writes a line that has names in it. On a terminal it stays one line, from left to right.
    pub(crate) fn name_line(&mut self, text: impl Display) -> Outcome {
        self.names(text.to_string().as_bytes())?;
        self.write(b"\n")
    }

    /// Writes a part of such a line.
    pub(crate) fn names(&mut self, bytes: &[u8]) -> Outcome {
        self.write(&self.on_one_line(bytes))
    }

    fn on_one_line<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        if self.is_terminal {
            terminal::escape_line(bytes).into_bytes().into()
        } else {
            bytes.into()
        }
    }

    /// Writes text without a line break, in colour if the output is a terminal that allows it.
    pub(crate) fn styled(&mut self, style: Style, text: impl Display) -> Outcome {
        if !self.is_terminal || !terminal::allows_colour() {
            return self.write(text.to_string().as_bytes());
        }
        let text = terminal::escape(text.to_string().as_bytes());
        write!(self.writer, "{style}{text}{style:#}").map_err(write_failure)
    }

    /// Empties a terminal, and moves its cursor to the top.
    pub(crate) fn clear_screen(&mut self) -> Outcome {
        self.writer.write_all(b"\x1b[H\x1b[J").map_err(write_failure)
    }

    /// Writes a key or a value and a line break, as `\x66\x6f` with `--hex`.
    pub(crate) fn data_line(&mut self, bytes: &[u8]) -> Outcome {
        match self.hex {
            true => self.write(text::hex(bytes).as_bytes())?,
            false => self.write(bytes)?,
        }
        self.write(b"\n")
    }

    pub(crate) fn json(&mut self, value: &serde_json::Value) -> Outcome {
        self.line(json::to_string(value))
    }

    /// Writes a response of the protobuf type `name` as JSON or protobuf, and rejects the other
    /// formats. A command calls this for all formats that it does not print itself.
    pub(crate) fn message(&mut self, name: &str, message: &impl Message) -> Outcome {
        match self.format {
            Format::Json => self.json(&json::of(name, message)),
            Format::Protobuf => self.write(&message.encode_to_vec()),
            _ => Err(self.unsupported()),
        }
    }

    /// The failure of a command that cannot print the selected format.
    pub(crate) fn unsupported(&self) -> Failure {
        let found = FORMATS.iter().find(|(_, format)| *format == self.format);
        let (name, _) = found.expect("every format has a name");
        Failure::new(code::BAD_FEATURE, format!("{name} not supported as output format"))
    }

    pub(crate) fn flush(&mut self) -> Outcome {
        self.writer.flush().map_err(write_failure)
    }
}

fn write_failure(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::silent(CLOSED_PIPE_CODE),
        _ => Failure::error(format!("cannot write to standard output: {error}")),
    }
}
