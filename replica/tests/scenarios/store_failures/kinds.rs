//! The kinds of Raft log entries, and how each is expected to fail on a full disk.

use revd_replica::auth::Change;
use revd_replica::v2::{self, Operation, Rule, Write};
use revd_replica::{AlarmAction, Command, Follow, Membership};

/// A log entry. The commands that [`Command`] boxes are unboxed, so that patterns can match them.
#[derive(Clone)]
pub(super) enum Step {
    /// The empty entry of a new leader.
    NewTerm,
    Plain(Command),
    V2(Operation),
    Migration(Follow),
}

/// The time of all v2 commands.
pub(super) const NOW: v2::Moment = v2::Moment(100);

impl Step {
    pub(super) fn command(&self) -> Option<Command> {
        match self.clone() {
            Self::NewTerm => None,
            Self::Plain(command) => Some(command),
            Self::V2(operation) => Some(Command::V2(Box::new(v2::Change { at: NOW, operation }))),
            Self::Migration(step) => Some(Command::Follow(Box::new(step))),
        }
    }
}

/// Which store writes of a command can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failures {
    /// Each write checks for space itself. The test must see each of them fail.
    EachWrite,
    /// The command first reserves the space for all its writes. The test must see that fail.
    Reservation,
    /// The command only reads or deletes rows. It must not allocate space.
    Never,
}

pub(super) struct Kind {
    pub(super) pattern: &'static str,
    pub(super) matches: fn(&Step) -> bool,
    pub(super) failures: Failures,
}

/// Defines `KINDS`, and fails to compile unless the patterns are exhaustive.
macro_rules! kinds {
    ($($pattern:pat => $failures:ident,)*) => {
        pub(super) const KINDS: &[Kind] = &[$(Kind {
            pattern: stringify!($pattern),
            matches: |step| matches!(step, $pattern),
            failures: Failures::$failures,
        }),*];

        const _: fn(&Step) = |step| match step {
            $($pattern)|* | Plain(Command::V2(_) | Command::Follow(_)) => {}
        };
    };
}

use Step::{Migration, NewTerm, Plain, V2};

// For a new command, add a line here and a case in `cases.rs`.
kinds! {
    NewTerm => EachWrite,
    Plain(Command::Put(_)) => Reservation,
    Plain(Command::DeleteRange(_)) => Reservation,
    Plain(Command::Txn(_)) => Reservation,
    Plain(Command::Compact { .. }) => EachWrite,
    Plain(Command::LeaseGrant { .. }) => Reservation,
    Plain(Command::LeaseRevoke { .. }) => Reservation,
    Plain(Command::LeaseExpire { .. }) => Reservation,
    Plain(Command::LeaseCheckpoint { term: 1.., .. }) => Reservation,
    // A change of the token keys.
    Plain(Command::LeaseCheckpoint { term: 0, .. }) => EachWrite,
    Plain(Command::Alarm { action: AlarmAction::Get, .. }) => Never,
    Plain(Command::Alarm { action: AlarmAction::Activate, .. }) => EachWrite,
    Plain(Command::Alarm { action: AlarmAction::Deactivate, .. }) => Never,
    Plain(Command::Attributes { .. }) => EachWrite,
    Plain(Command::ClusterVersion(_)) => EachWrite,
    Plain(Command::MemberUpdate { .. }) => EachWrite,
    Plain(Command::Membership(Membership::Found(_))) => Reservation,
    Plain(Command::Membership(Membership::Add(_))) => EachWrite,
    Plain(Command::Membership(Membership::Remove(_))) => EachWrite,
    Plain(Command::Membership(Membership::Promote(_))) => EachWrite,
    Plain(Command::Membership(Membership::Survive(_))) => Reservation,
    Plain(Command::Auth(Change::Enable { .. })) => EachWrite,
    Plain(Command::Auth(Change::Disable)) => EachWrite,
    Plain(Command::Auth(Change::AddUser { .. })) => EachWrite,
    Plain(Command::Auth(Change::DeleteUser { .. })) => EachWrite,
    Plain(Command::Auth(Change::SetPassword { .. })) => EachWrite,
    Plain(Command::Auth(Change::GrantRole { .. })) => EachWrite,
    Plain(Command::Auth(Change::RevokeRole { .. })) => EachWrite,
    Plain(Command::Auth(Change::AddRole { .. })) => EachWrite,
    Plain(Command::Auth(Change::DeleteRole { .. })) => EachWrite,
    Plain(Command::Auth(Change::Grant { .. })) => EachWrite,
    Plain(Command::Auth(Change::Revoke { .. })) => EachWrite,
    V2(Operation::Write(Write { is_refresh: true, .. })) => EachWrite,
    V2(Operation::Write(Write { is_refresh: false, rule: Rule::Any, .. })) => Reservation,
    V2(Operation::Write(Write { is_refresh: false, rule: Rule::Absent, .. })) => Reservation,
    V2(Operation::Write(Write { is_refresh: false, rule: Rule::Present, .. })) => Reservation,
    V2(Operation::Write(Write { is_refresh: false, rule: Rule::Same(_), .. })) => Reservation,
    V2(Operation::Write(Write { is_refresh: false, rule: Rule::InOrder, .. })) => Reservation,
    V2(Operation::Delete(_)) => EachWrite,
    V2(Operation::Expire) => EachWrite,
    V2(Operation::Inherit(_)) => EachWrite,
    Migration(Follow::Begin { .. }) => Reservation,
    Migration(Follow::Batch(_)) => Reservation,
    Migration(Follow::Account { .. }) => EachWrite,
    Migration(Follow::End) => EachWrite,
    Migration(Follow::EndIn { .. }) => EachWrite,
}
