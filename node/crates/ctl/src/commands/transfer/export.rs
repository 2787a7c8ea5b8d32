//! `export`: writes a prefix to standard output, or to a file that appears only when complete.
//!
//! Until an export is complete, its output ends within a line, so `import` rejects it. Only a pipe
//! is empty until the first key, because an export without keys could not take a byte back.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use revd_admin::history::{Scope, Source};
use revd_admin::read::Scan;
use revd_admin::record;
use revd_client::{Connection, KeyValue};
use revd_files::Writer;
use tokio::sync::mpsc;

use super::{counted, prefix_argument};
use crate::commands::offline::{cleanup_interruption, create_output};
use crate::commands::source::StateFlags;
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, note, progress};
use crate::output::{CLOSED_PIPE_CODE, Format};

const PART_BYTES: usize = 64 << 10;
const LINE_END: &[u8] = b"}\n";

#[derive(clap::Args)]
pub(crate) struct Export {
    /// Export the keys that start with this. The default is all keys
    #[arg(value_name = "PREFIX")]
    arguments: Vec<OsString>,
    /// Write to this file, which appears only when it is complete. .gz and .zst select compression
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    state: StateFlags,
}

impl Export {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let prefix = prefix_argument("export", &self.arguments)?;
        if !matches!(context.out.format, Format::Simple | Format::Json) {
            return Err(context.out.unsupported());
        }
        let is_redirected = !context.out.is_terminal
            && self.output.as_deref().is_none_or(revd_files::is_standard_output);
        let is_line_open = is_redirected && open_the_first_line();
        let exported = self.export(context, prefix, is_line_open).await;
        if exported.is_err() && is_redirected {
            drop(open_a_line());
        }
        exported
    }

    async fn export(self, context: &Context, prefix: Bytes, is_line_open: bool) -> Outcome {
        let path = self.output.unwrap_or_else(|| "-".into());
        if self.state.source.reads(&path) {
            return Err(Failure::bad_arguments(
                "--output would replace the snapshot; choose another",
            ));
        }
        // The rename must not replace a symbolic link.
        let is_link = path.is_symlink() && !revd_files::is_stream(&path);
        let target =
            if is_link { path.canonicalize().map_err(failed(&path))? } else { path.clone() };
        let (mut keys, revision) = Keys::open(context, self.state, prefix).await?;
        // A bar would be drawn between the lines.
        let has_bar = !(context.out.is_terminal && revd_files::is_standard_output(&path));
        let interrupted = cleanup_interruption(&target)?;
        let output = create_output(&target).map_err(failed(&path))?;
        let (exported, leased) = tokio::select! {
            counts = copy(&mut keys, has_bar, is_line_open, output, &path) => counts?,
            () = interrupted => {
                let why = format!("the export was interrupted; {} was not written", path.display());
                return Err(Failure::new(code::INTERRUPTED, why));
            }
        };
        note(format_args!("Exported {} at revision {revision}", counted(exported, "key")));
        if leased > 0 {
            let keys = counted(leased, "key");
            note(format_args!("Import will skip {keys} with a lease, unless given --keep-leased"));
        }
        Ok(())
    }
}

fn standard_output() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// Writes `{` if standard output is a regular file, and returns whether it has.
fn open_the_first_line() -> bool {
    standard_output().is_ok_and(|mut output| {
        output.metadata().is_ok_and(|it| it.is_file()) && output.write_all(b"{").is_ok()
    })
}

fn remove_last_byte(output: &mut File) -> io::Result<()> {
    let last = output.seek(io::SeekFrom::End(-1))?;
    output.set_len(last)
}

/// Ends standard output with `{`, because no keys at all would be a valid export, and so would be
/// the lines before a full disk.
fn open_a_line() -> io::Result<()> {
    let mut output = standard_output()?;
    output.write_all(b"{").or_else(|_| {
        remove_last_byte(&mut output)?;
        output.write_all(b"{")
    })
}

enum Keys {
    Live(Box<Scan<Connection>>),
    /// From the thread that reads a snapshot or an archive. It ends with `None`, or a failure.
    Stored(mpsc::Receiver<Outcome<Option<Vec<KeyValue>>>>),
}

impl Keys {
    /// Also returns the revision.
    async fn open(context: &Context, flags: StateFlags, prefix: Bytes) -> Outcome<(Self, i64)> {
        if flags.source.is_live() {
            let (_, scan) = flags.scan(context, prefix).await?;
            let revision = scan.revision;
            return Ok((Self::Live(Box::new(scan)), revision));
        }
        let (source, revision) = flags.source.open_at(context, flags.rev.as_deref()).await?;
        let (sender, receiver) = mpsc::channel(1);
        tokio::task::spawn_blocking(move || {
            let send = |part| sender.blocking_send(part).map_err(|_| Failure::silent(code::ERROR));
            let read = read_parts(source, prefix, revision, |part| send(Ok(Some(part))));
            send(read.map(|()| None))
        });
        Ok((Self::Stored(receiver), revision))
    }

    async fn next(&mut self) -> Outcome<Option<Vec<KeyValue>>> {
        match self {
            Self::Live(scan) => scan.next().await,
            Self::Stored(parts) => {
                parts.recv().await.unwrap_or_else(|| Err(Failure::error("its reader has stopped")))
            }
        }
    }
}

fn read_parts(
    mut source: Box<dyn Source + Send>,
    prefix: Bytes,
    revision: i64,
    send: impl Fn(Vec<KeyValue>) -> Outcome,
) -> Outcome {
    let (mut part, mut bytes) = (Vec::new(), 0);
    source.sorted_state(&Scope::Prefix(prefix), revision, &mut |kv| {
        bytes += kv.key.len() + kv.value.len();
        part.push(kv);
        if bytes >= PART_BYTES {
            bytes = 0;
            send(std::mem::take(&mut part))?;
        }
        Ok(())
    })?;
    send(part)
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| match (revd_files::is_standard_output(path), error.kind()) {
        (true, io::ErrorKind::BrokenPipe) => Failure::silent(CLOSED_PIPE_CODE),
        (true, _) => Failure::error(format!("cannot write to standard output: {error}")),
        (false, _) => Failure::error(format!("cannot write {}: {error}", path.display())),
    }
}

/// Returns the number of keys, and of those that have a lease. With `is_line_open`, the output
/// already has the first byte.
async fn copy(
    keys: &mut Keys,
    has_bar: bool,
    is_line_open: bool,
    mut output: Writer,
    path: &Path,
) -> Outcome<(u64, u64)> {
    let total = if let Keys::Live(scan) = keys { Some(scan.total) } else { None };
    let bar = has_bar.then(|| progress("Exporting", Unit::Items, total));
    let is_terminal = revd_files::is_standard_output(path) && !has_bar;
    let mut write = |lines: &[u8]| match is_terminal {
        true => output.write_all(crate::output::terminal::escape(lines).as_bytes()),
        false => output.write_all(lines),
    };
    let incomplete = |why| Failure::error(format!("the export is incomplete: {why}"));
    let (mut lines, mut exported, mut leased) = (Vec::new(), 0, 0);
    while let Some(kvs) = keys.next().await.map_err(incomplete)? {
        for kv in &kvs {
            record::write(kv, &mut lines);
            leased += u64::from(kv.lease != 0);
            exported += 1;
            if exported == 1 || lines.len() >= PART_BYTES {
                let start = usize::from(exported == 1 && is_line_open);
                let written = lines.len() - LINE_END.len();
                write(&lines[start..written]).map_err(failed(path))?;
                lines.drain(..written);
            }
        }
        bar.iter().for_each(|bar| bar.set_position(exported));
    }
    write(&lines).map_err(failed(path))?;
    if exported == 0 && is_line_open {
        standard_output().and_then(|mut it| remove_last_byte(&mut it)).map_err(failed(path))?;
    }
    output.finish().map_err(failed(path))?;
    Ok((exported, leased))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_key_is_written_at_once_without_its_line_end() {
        let (dir, (sender, receiver)) = (tempfile::tempdir().unwrap(), mpsc::channel(1));
        let kv = KeyValue { key: "k".into(), ..KeyValue::default() };
        assert!(sender.try_send(Ok(Some(vec![kv]))).is_ok());
        let (mut keys, path) = (Keys::Stored(receiver), dir.path().join("export"));
        let copy = copy(&mut keys, false, false, Writer::create(&path).unwrap(), &path);
        let mut copy = std::pin::pin!(copy);
        assert!(tokio::time::timeout(std::time::Duration::ZERO, &mut copy).await.is_err());
        let part = std::fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
        assert_eq!(std::fs::read_to_string(part).unwrap(), r#"{"key":"k","value":"""#);
    }
}
