//! `put`, `del` and `compaction`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb::{DeleteRangeRequest, PutRequest};
use revd_client::request;

use super::{input, select_keys};
use crate::commands::cluster::arguments::reject_surplus;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{Unit, note, progress};
use crate::output::text::quote;
use crate::syntax::bytes;

/// The time to interrupt a `del` whose second operand may be meant as a key, not as a range end.
const RANGE_DELAY: Duration = Duration::from_secs(2);

const PUT_EXAMPLES: &str = "Examples:
  revctl put app/name revd
  revctl put app/config < config.json
  revctl put app/offset -- -1
  revctl put app/alive yes --lease 694d7a3c5e1b2f04";

/// Write a key
#[derive(clap::Args)]
#[command(after_help = PUT_EXAMPLES)]
pub(crate) struct Put {
    /// The key and its value. Without a value, all of standard input is the value
    #[arg(value_name = "KEY [VALUE]")]
    operands: Vec<OsString>,
    /// Attach the key to the lease with this hexadecimal ID
    #[arg(long, value_name = "ID")]
    lease: Option<String>,
    /// Print the key and the value that it had before
    #[arg(long)]
    prev_kv: bool,
    /// Keep the key's value
    #[arg(long)]
    ignore_value: bool,
    /// Keep the key's lease
    #[arg(long)]
    ignore_lease: bool,
}

impl Put {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let request = self.request(input::read_all)?;
        let response = context.client().await?.put_with(request).await?;
        context.out.put(&response)
    }

    /// `read_value` is called if the operands lack a value.
    pub(super) fn request(&self, read_value: fn() -> Outcome<Bytes>) -> Outcome<PutRequest> {
        let lease = self.lease.as_deref().unwrap_or("0");
        let lease = i64::from_str_radix(lease, 16).map_err(|_| {
            Failure::bad_arguments(format!("--lease {lease:?} is not a hexadecimal lease ID"))
        })?;
        let (key, value) = match (&self.operands[..], self.ignore_value) {
            ([], _) => return Err(Failure::bad_arguments("put needs a key and a value")),
            ([key], true) => (key, Bytes::new()),
            (_, true) => return Err(Failure::bad_arguments("--ignore-value allows no value")),
            ([key, value, surplus @ ..], false) => {
                reject_surplus(surplus)?;
                (key, bytes(value))
            }
            ([key], false) => match read_value()? {
                value if value.is_empty() => {
                    let problem = "the value is missing; for an empty value, write \"\"";
                    return Err(Failure::bad_arguments(problem));
                }
                value => (key, value),
            },
        };
        let Self { prev_kv, ignore_value, ignore_lease, .. } = *self;
        Ok(PutRequest { key: bytes(key), value, lease, prev_kv, ignore_value, ignore_lease })
    }
}

const DEL_EXAMPLES: &str = "Examples:
  revctl del app/name
  revctl del app/ --prefix --prev-kv
  revctl del a c --range";

/// Delete a key or a range of keys, and print their number
#[derive(clap::Args)]
#[command(after_help = DEL_EXAMPLES)]
pub(crate) struct Del {
    /// The key, and optionally the end of a range, which is not included
    #[arg(value_name = "KEY [RANGE_END]")]
    operands: Vec<OsString>,
    /// Delete all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Delete KEY and all keys after it
    #[arg(long)]
    from_key: bool,
    /// Delete up to RANGE_END without a warning and a delay of 2 seconds
    #[arg(long)]
    range: bool,
    /// Print the deleted keys and their values
    #[arg(long)]
    prev_kv: bool,
}

impl Del {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let request = self.request().await?;
        let response = context.client().await?.delete_with(request).await?;
        context.out.deletion(&response)
    }

    pub(super) async fn request(&self) -> Outcome<DeleteRangeRequest> {
        if self.operands.len() > 2 {
            let problem = "del takes one key or one range; delete several keys with txn";
            return Err(Failure::bad_arguments(problem));
        }
        let keys = select_keys(&self.operands, self.prefix, self.from_key)?;
        if let ([key, end], false) = (&self.operands[..], self.range) {
            if ["true", "false"].iter().any(|value| end.eq_ignore_ascii_case(value)) {
                return Err(Failure::bad_arguments(
                    "give a switch its value as in --prev-kv=true; if that word is the end of a \
                     range, add --range",
                ));
            }
            note(format_args!(
                "Warning: deleting all keys from {} up to {} in {RANGE_DELAY:?}; press Ctrl-C to \
                 cancel, or use --range to skip this delay",
                quote(key.as_bytes()),
                quote(end.as_bytes()),
            ));
            tokio::time::sleep(RANGE_DELAY).await;
        }
        Ok(DeleteRangeRequest { prev_kv: self.prev_kv, ..request::delete(keys) })
    }
}

/// Discard the history before a revision
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  revctl compaction 1234\n  revctl compaction 1234 --physical")]
pub(crate) struct Compaction {
    /// The oldest revision that stays readable
    #[arg(value_name = "REVISION")]
    operands: Vec<String>,
    /// Wait until the member has removed the history from its database
    #[arg(long)]
    physical: bool,
}

impl Compaction {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let [revision] = &self.operands[..] else {
            return Err(Failure::bad_arguments("compaction needs exactly one revision"));
        };
        let revision: i64 = revision.parse().map_err(|_| {
            Failure::error(format!("the revision {revision:?} is not a decimal number"))
        })?;
        let client = context.client().await?;
        let spinner = self.physical.then(|| progress("Compacting to revision", Unit::Items, None));
        spinner.iter().for_each(|spinner| spinner.set_position(revision.unsigned_abs()));
        client.compact(revision, self.physical).await?;
        drop(spinner);
        context.out.line(format_args!("compacted revision {revision}"))
    }
}
