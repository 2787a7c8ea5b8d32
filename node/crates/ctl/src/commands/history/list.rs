//! `history`.

use std::ffi::OsString;

use revd_admin::history::Scope;
use revd_admin::history::versions::{self, Entry};
use revd_archive::Time;
use revd_client::KeyValue;

use super::flags::ObjectFlags;
use super::print;
use crate::commands::source::{SourceFlags, read_on_thread, target};
use crate::commands::transfer::counted;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::output::{Format, Output};
use crate::syntax;

#[derive(clap::Args)]
pub(crate) struct History {
    /// The key, or with --prefix the start of the keys
    key: OsString,
    /// List the changes to all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// The first revision or time to list. The default is the oldest
    #[arg(long, value_name = "TIME|REVISION")]
    from: Option<String>,
    /// The last revision or time to list. The default is the newest
    #[arg(long, value_name = "TIME|REVISION")]
    to: Option<String>,
    /// Print no values
    #[arg(long)]
    keys_only: bool,
    #[command(flatten)]
    objects: ObjectFlags,
    #[command(flatten)]
    source: SourceFlags,
}

impl History {
    pub(super) async fn run(mut self, context: &mut Context) -> Outcome {
        self.objects.apply(&mut context.out);
        let key = syntax::bytes(&self.key);
        if key.is_empty() && !self.prefix {
            return Err(Failure::bad_arguments("the key is empty; for all keys, add --prefix"));
        }
        let from = self.from.as_deref().map(|text| target("--from", text)).transpose()?;
        let to = self.to.as_deref().map(|text| target("--to", text)).transpose()?;
        let mut source = self.source.open(context, &key, None).await?;
        let scope = if self.prefix { Scope::Prefix(key) } else { Scope::Key(key) };
        let keys_only = self.keys_only;
        let previous = (!self.prefix && !keys_only).then(KeyValue::default);
        read_on_thread(context, move |out| {
            let mut printer = Printer { out, keys_only, line: None, changes: 0, previous };
            let last = versions::list(&mut *source, &scope, (from, to), |it| printer.add(it));
            printer.end_line()?;
            let (changes, name) = (counted(printer.changes, "change"), source.name());
            let hint = match (printer.changes, &scope) {
                (0, Scope::Key(_)) => "; check the key and the period, or add --prefix",
                (0, Scope::Prefix(it)) if !it.is_empty() => "; check the prefix and the period",
                _ => "",
            };
            printer.note(&format!("{changes} up to revision {} in {name}{hint}", last?))
        })
        .await
    }
}

/// Prints a revision's consecutive changes of one kind as one line, so that a large deletion is
/// easy to find.
struct Printer<'a> {
    out: &'a mut Output,
    keys_only: bool,
    /// The first change of the next line, and the number of further ones.
    line: Option<(Option<Time>, KeyValue, u64)>,
    changes: u64,
    /// The last printed version, if the history is that of one key and shows values.
    previous: Option<KeyValue>,
}

const fn kind(kv: &KeyValue) -> &'static str {
    match kv.version {
        0 => "delete",
        1 => "create",
        _ => "update",
    }
}

impl Printer<'_> {
    fn add(&mut self, entry: Entry) -> Outcome {
        let (time, kv) = match entry {
            Entry::Version(time, kv) => (time, kv),
            Entry::Missing(first, last) => {
                return self.note(&format!("Revisions {first} to {last} are compacted or missing"));
            }
        };
        self.changes += 1;
        if self.out.format == Format::Json {
            let mut object = print::with_bytes(print::version(&kv, self.keys_only), "key", &kv.key);
            object["change"] = kind(&kv).into();
            object["time"] = time.map(|time| time.to_string()).into();
            return self.out.json(&object);
        }
        if let Some((_, first, more)) = &mut self.line
            && (first.mod_revision, kind(first)) == (kv.mod_revision, kind(&kv))
        {
            *more += 1;
            return Ok(());
        }
        self.end_line()?;
        self.line = Some((time, kv, 0));
        Ok(())
    }

    fn end_line(&mut self) -> Outcome {
        let Some((time, kv, more)) = self.line.take() else { return Ok(()) };
        let time = time.map(|time| format!("{time}  ")).unwrap_or_default();
        let detail = match more {
            0 if kv.version == 0 || self.keys_only => String::new(),
            0 => format!("  {}", print::excerpt(self.out, &kv, 0)),
            _ => format!(" and {}", counted(more, "more key")),
        };
        let key = print::quote(self.out, &kv.key);
        self.out.line(format_args!("{}  {time}{}  {key}{detail}", kv.mod_revision, kind(&kv)))?;
        let Some(previous) = self.previous.take() else { return Ok(()) };
        // The lines above a deletion already show the object.
        if kv.version > 0 {
            print::object_change(self.out, &kv.key, [Some(&previous), Some(&kv)], usize::MAX)?;
        }
        self.previous = Some(kv);
        Ok(())
    }

    fn note(&mut self, text: &str) -> Outcome {
        self.end_line()?;
        self.out.flush()?;
        note(text);
        Ok(())
    }
}
