//! The commands that read, write and watch keys.

mod get;
mod input;
mod objects;
mod print;
mod range;
mod stored;
mod txn;
mod watch;
mod write;

use std::ffi::OsString;

use revd_client::Keys;

use self::objects::ObjectFlags;
use crate::commands::cluster::arguments::reject_surplus;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::syntax::bytes;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    Get(Box<get::Get>),
    Put(write::Put),
    Del(write::Del),
    Txn(txn::Txn),
    Watch(watch::Watch),
    Compaction(write::Compaction),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Get(command) => command.run(context).await,
            Self::Put(command) => command.run(context).await,
            Self::Del(command) => command.run(context).await,
            Self::Txn(command) => command.run(context).await,
            Self::Watch(command) => command.run(context).await,
            Self::Compaction(command) => command.run(context).await,
        }
    }
}

/// The keys that the operands `KEY [RANGE_END]` select together with `--prefix` and `--from-key`.
fn select_keys(operands: &[OsString], prefix: bool, from_key: bool) -> Outcome<Keys> {
    let problem = match (operands, prefix, from_key) {
        ([], ..) => "the key is missing; for all keys, use \"\" with --prefix",
        (_, true, true) => "--prefix and --from-key exclude each other; use one of them",
        ([key], true, _) => return Ok(Keys::prefix(bytes(key))),
        ([key], _, true) => return Ok(Keys::from_on(bytes(key))),
        ([key], ..) => return Ok(Keys::one(bytes(key))),
        ([key, end, surplus @ ..], false, false) => {
            reject_surplus(surplus)?;
            return Ok(Keys::from_wire(bytes(key), bytes(end)));
        }
        (_, true, _) => "a range end and --prefix exclude each other; use one of them",
        _ => "a range end and --from-key exclude each other; use one of them",
    };
    Err(Failure::bad_arguments(problem))
}
