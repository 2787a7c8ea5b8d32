//! The encoding of the four commands that have no tag of their own.
//!
//! Release 0.1.1 must be able to replay them, so each is wrapped in a command that it knows.
//! `FORMAT.md` has the details. A new command gets a new tag instead.

use super::Command;
use crate::auth::{KeyChange, TokenKey};
use crate::command::cluster::DowngradeChange;
use crate::migration::state::MigrationState;
use crate::migration::step::Follow;

/// A lease checkpoint takes effect only in the term that it names, and no leader has this term.
const NO_TERM: u64 = 0;

const REGISTER_KEY: i64 = 1;
const EXPIRE_KEY: i64 = 2;
const RETIRE_SECRET: i64 = 3;
const ROTATE_KEYS: i64 = 4;
const ENABLE_DOWNGRADE: i64 = 5;
const CANCEL_DOWNGRADE: i64 = 6;

/// A lease id and a remaining TTL.
type Pair = (i64, i64);

/// Returns the command that is encoded in place of `command`.
pub(crate) fn wrap(command: Command) -> Command {
    let remaining = match command {
        Command::Noop => Vec::new(),
        Command::TokenKey(KeyChange::Register(key)) => {
            let [low, high] = split_key(key.public);
            let times = (key.created_unix_ms as i64, key.lifetime_ms as i64);
            vec![(REGISTER_KEY, key.member as i64), times, low, high]
        }
        Command::TokenKey(KeyChange::Expire(public)) => {
            let [low, high] = split_key(public);
            vec![(EXPIRE_KEY, 0), low, high]
        }
        Command::TokenKey(KeyChange::RetireSecret) => vec![(RETIRE_SECRET, 0)],
        Command::TokenKey(KeyChange::Rotate) => vec![(ROTATE_KEYS, 0)],
        Command::Downgrade(DowngradeChange::Enable(version)) => {
            let [major, minor, patch] = version.map(i64::from);
            vec![(ENABLE_DOWNGRADE, major), (minor, patch)]
        }
        Command::Downgrade(DowngradeChange::Cancel) => vec![(CANCEL_DOWNGRADE, 0)],
        Command::MigrationState(state) => {
            return Command::Migration(Box::new(Follow::Begin { source: state.encode() }));
        }
        command => return command,
    };
    Command::LeaseCheckpoint { remaining, term: NO_TERM }
}

/// The inverse of [`wrap`].
pub(crate) fn unwrap(command: Command) -> Command {
    let wrapped = match &command {
        Command::LeaseCheckpoint { remaining, term: NO_TERM } => decode_pairs(remaining),
        Command::Migration(step) if let Follow::Begin { source } = &**step => {
            MigrationState::decode(source).map(Box::new).map(Command::MigrationState)
        }
        _ => None,
    };
    wrapped.unwrap_or(command)
}

/// Whether a command may decode as another one, if its caller has put invalid values in it. The
/// proposer must then apply the decoded entry, as its peers do.
pub(crate) fn is_ambiguous(command: &Command) -> bool {
    match command {
        Command::LeaseCheckpoint { term: NO_TERM, .. } | Command::MigrationState(_) => true,
        Command::Migration(step) => matches!(**step, Follow::Begin { .. }),
        _ => false,
    }
}

fn decode_pairs(pairs: &[Pair]) -> Option<Command> {
    use Command::Downgrade;
    let number = |number: i64| u32::try_from(number).ok();
    Some(match *pairs {
        [] => Command::Noop,
        [(REGISTER_KEY, member), (created, lifetime), low, high] => {
            let key =
                TokenKey::new(join_key(low, high), member as u64, created as u64, lifetime as u64);
            Command::TokenKey(KeyChange::Register(key))
        }
        [(EXPIRE_KEY, 0), low, high] => Command::TokenKey(KeyChange::Expire(join_key(low, high))),
        [(RETIRE_SECRET, 0)] => Command::TokenKey(KeyChange::RetireSecret),
        [(ROTATE_KEYS, 0)] => Command::TokenKey(KeyChange::Rotate),
        [(ENABLE_DOWNGRADE, major), (minor, patch)] => {
            Downgrade(DowngradeChange::Enable([number(major)?, number(minor)?, number(patch)?]))
        }
        [(CANCEL_DOWNGRADE, 0)] => Downgrade(DowngradeChange::Cancel),
        _ => return None,
    })
}

fn split_key(public: [u8; 32]) -> [Pair; 2] {
    let word = |at: usize| i64::from_le_bytes(public.as_chunks().0[at]);
    [(word(0), word(1)), (word(2), word(3))]
}

fn join_key(low: Pair, high: Pair) -> [u8; 32] {
    let words = [low.0, low.1, high.0, high.1].map(i64::to_le_bytes);
    std::array::from_fn(|at| words.as_flattened()[at])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Author, DecodedEntry, RequestId};

    #[test]
    fn commands_are_encoded_as_the_lease_checkpoints_of_earlier_releases() {
        let encode = |command: &Command| command.encode(RequestId(1), &Author::default());
        let checkpoint = |remaining| Command::LeaseCheckpoint { remaining, term: 0 };
        let public = std::array::from_fn(|at| if at % 8 == 0 { at as u8 } else { 0 });
        let register = KeyChange::Register(TokenKey::new(public, u64::MAX, 5, 60));
        for (command, pairs) in [
            (Command::Noop, vec![]),
            (Command::TokenKey(register), vec![(1, -1), (5, 60), (0, 8), (16, 24)]),
            (Command::TokenKey(KeyChange::Expire(public)), vec![(2, 0), (0, 8), (16, 24)]),
            (Command::TokenKey(KeyChange::RetireSecret), vec![(3, 0)]),
            (Command::TokenKey(KeyChange::Rotate), vec![(4, 0)]),
            (Command::Downgrade(DowngradeChange::Enable([0, 1, 2])), vec![(5, 0), (1, 2)]),
            (Command::Downgrade(DowngradeChange::Cancel), vec![(6, 0)]),
            (checkpoint(vec![(5, -1), (0, 0)]), vec![(5, -1), (0, 0)]),
            (checkpoint(vec![(7, 0)]), vec![(7, 0)]),
        ] {
            let entry = encode(&checkpoint(pairs));
            assert_eq!(encode(&command), entry, "{command:?}");
            assert_eq!(DecodedEntry::decode(&entry).unwrap().command, command);
        }
    }
}
