//! `diff`.

use std::ffi::OsString;

use revd_admin::history::Scope;
use revd_admin::history::diff::{NO_KEYS, compare};
use revd_client::KeyValue;
use serde_json::json;

use super::flags::{ObjectFlags, PrefixFlag};
use super::print;
use crate::commands::source::{SourceFlags, read_on_thread, target};
use crate::commands::transfer::counted;
use crate::context::Context;
use crate::failure::Outcome;
use crate::output::terminal::note;
use crate::output::{Format, Output};
use crate::syntax;

#[derive(clap::Args)]
pub(crate) struct Diff {
    /// Compare the keys that start with this
    prefix: OsString,
    #[command(flatten)]
    _prefix_flag: PrefixFlag,
    /// The old state
    #[arg(long, value_name = "TIME|REVISION")]
    from: String,
    /// The new state
    #[arg(long, value_name = "TIME|REVISION", default_value = "latest")]
    to: String,
    /// Print no values
    #[arg(long)]
    keys_only: bool,
    #[command(flatten)]
    objects: ObjectFlags,
    #[command(flatten)]
    source: SourceFlags,
}

impl Diff {
    pub(super) async fn run(mut self, context: &mut Context) -> Outcome {
        self.objects.apply(&mut context.out);
        let (from, to) = (target("--from", &self.from)?, target("--to", &self.to)?);
        let prefix = syntax::bytes(&self.prefix);
        let mut source = self.source.open(context, &prefix, None).await?;
        read_on_thread(context, move |out| {
            let (from, to, mut keys) = (source.resolve(from)?, source.resolve(to)?, 0_u64);
            let has_keys =
                compare(&mut *source, &Scope::Prefix(prefix), [from, to], |key, pair| {
                    keys += 1;
                    self.print(out, key, &pair)
                })?;
            out.flush()?;
            let (keys, name) = (counted(keys, "key"), source.name());
            note(format_args!("{keys} changed from revision {from} to {to} in {name}"));
            if !has_keys {
                note(format_args!("Warning: {NO_KEYS}"));
            }
            Ok(())
        })
        .await
    }

    fn print(&self, out: &mut Output, key: &[u8], pair: &[Option<KeyValue>; 2]) -> Outcome {
        let (sign, change, equal_bytes) = match pair {
            [None, _] => ('+', "create", 0),
            [_, None] => ('-', "delete", 0),
            [Some(old), Some(new)] => {
                let bytes = old.value.iter().zip(new.value.iter());
                ('~', "update", bytes.take_while(|(a, b)| a == b).count())
            }
        };
        if out.format == Format::Json {
            let version = |kv: &KeyValue| print::version(kv, self.keys_only);
            let [from, to] = pair.each_ref().map(|kv| kv.as_ref().map(version));
            let object = json!({ "change": change, "from": from, "to": to });
            return out.json(&print::with_bytes(object, "key", key));
        }
        let shown = pair.iter().flatten().filter(|_| !self.keys_only);
        let mut values: Vec<_> = shown.map(|kv| print::excerpt(out, kv, equal_bytes)).collect();
        values.dedup();
        let line = format!("{sign} {}  {}", print::quote(out, key), values.join(" -> "));
        out.line(line.trim_end())?;
        match self.keys_only {
            true => Ok(()),
            false => {
                print::object_change(out, key, pair.each_ref().map(Option::as_ref), usize::MAX)
            }
        }
    }
}
