//! The kinds of Raft log entries, and how each is expected to fail on a full disk.

use revd_replica::DowngradeChange;
use revd_replica::auth::Change;
use revd_replica::v2::{self, Operation, Rule, Write};
use revd_replica::{AlarmAction, AlarmType, Command, Follow, Membership};

/// A log entry. Commands with variants of their own are separate from [`Command`], which is
/// non-exhaustive, so that the compiler can check that each variant has a kind.
#[derive(Clone)]
pub(super) enum Step {
    /// The empty entry of a new leader.
    NewTerm,
    Plain(Command),
    /// The grant of a lease to the user with this name.
    OwnedLease(String),
    Alarm(AlarmAction),
    Members(Membership),
    Auth(Change),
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
            Self::OwnedLease(_) => Some(Command::LeaseGrant { id: 3, ttl: 60 }),
            Self::Alarm(action) => {
                Some(Command::Alarm { action, member: 3, alarm: AlarmType::NoSpace })
            }
            Self::Members(change) => Some(Command::Membership(change)),
            Self::Auth(change) => Some(Command::Auth(change)),
            Self::V2(operation) => Some(Command::V2(Box::new(v2::Change { at: NOW, operation }))),
            Self::Migration(step) => Some(Command::Migration(Box::new(step))),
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

/// Defines `KINDS`, and fails to compile unless the patterns cover each step but `Plain`.
/// `every_kind_of_command_has_a_case` checks those.
macro_rules! kinds {
    ($($pattern:pat => $failures:ident,)*) => {
        pub(super) const KINDS: &[Kind] = &[$(Kind {
            pattern: stringify!($pattern),
            matches: |step| matches!(step, $pattern),
            failures: Failures::$failures,
        }),*];

        const _: fn(&Step) = |step| match step {
            $($pattern)|* | Plain(_) => {}
        };
    };
}

use Step::{Alarm, Auth, Members, Migration, NewTerm, OwnedLease, Plain, V2};

// For a new command, add a line here and a case in `cases.rs`.
kinds! {
    NewTerm => EachWrite,
    Plain(Command::Put(_)) => Reservation,
    Plain(Command::DeleteRange(_)) => Reservation,
    Plain(Command::Txn(_)) => Reservation,
    Plain(Command::Compact { .. }) => EachWrite,
    Plain(Command::LeaseGrant { .. }) => Reservation,
    OwnedLease(_) => Reservation,
    Plain(Command::LeaseRevoke { .. }) => Reservation,
    Plain(Command::LeaseExpire { .. }) => Reservation,
    Plain(Command::LeaseCheckpoint { .. }) => Reservation,
    Plain(Command::TokenKey(_)) => EachWrite,
    Plain(Command::Downgrade(DowngradeChange::Enable(_))) => Reservation,
    Plain(Command::Downgrade(DowngradeChange::Cancel)) => Never,
    Plain(Command::MigrationState(_)) => Reservation,
    Plain(Command::Noop) => Never,
    Plain(Command::Limits(_)) => EachWrite,
    Alarm(AlarmAction::Get) => Never,
    Alarm(AlarmAction::Activate) => EachWrite,
    Alarm(AlarmAction::Deactivate) => Never,
    Plain(Command::Attributes { .. }) => EachWrite,
    Plain(Command::ClusterVersion(_)) => EachWrite,
    Plain(Command::MemberUpdate { .. }) => EachWrite,
    Members(Membership::Found(_)) => Reservation,
    Members(Membership::Add(_)) => EachWrite,
    Members(Membership::Remove(_)) => EachWrite,
    Members(Membership::Promote(_)) => EachWrite,
    Members(Membership::Survive(_)) => Reservation,
    Auth(Change::Enable { .. }) => EachWrite,
    Auth(Change::Disable) => EachWrite,
    Auth(Change::AddUser { .. }) => EachWrite,
    Auth(Change::DeleteUser { .. }) => EachWrite,
    Auth(Change::SetPassword { .. }) => EachWrite,
    Auth(Change::GrantRole { .. }) => EachWrite,
    Auth(Change::RevokeRole { .. }) => EachWrite,
    Auth(Change::AddRole { .. }) => EachWrite,
    Auth(Change::DeleteRole { .. }) => EachWrite,
    Auth(Change::Grant { .. }) => EachWrite,
    Auth(Change::Revoke { .. }) => EachWrite,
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
