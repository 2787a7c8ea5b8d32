//! The kinds of Raft log entries, and how each is expected to fail on a full disk.

use revd_replica::auth::Change;
use revd_replica::downgrade::DowngradeChange;
use revd_replica::v2::{self, Operation, Rule, Write};
use revd_replica::{AlarmAction, Follow, Membership, RaftCommand};

/// A log entry. The commands that [`RaftCommand`] boxes are unboxed, so that patterns can match
/// them.
#[derive(Clone)]
pub(super) enum Step {
    /// The empty entry of a new leader.
    NewTerm,
    Plain(RaftCommand),
    V2(Operation),
    Migration(Follow),
}

/// The time of all v2 commands.
pub(super) const NOW: v2::Moment = v2::Moment(100);

impl Step {
    pub(super) fn command(&self) -> Option<RaftCommand> {
        match self.clone() {
            Self::NewTerm => None,
            Self::Plain(command) => Some(command),
            Self::V2(operation) => {
                Some(RaftCommand::V2(Box::new(v2::Change { at: NOW, operation })))
            }
            Self::Migration(step) => Some(RaftCommand::Migration(Box::new(step))),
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

/// Defines `KINDS`, and fails to compile unless the patterns cover v2 and the migration steps.
/// `every_kind_of_command_has_a_case` checks the other commands.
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

use Step::{Migration, NewTerm, Plain, V2};

// For a new command, add a line here and a case in `cases.rs`.
kinds! {
    NewTerm => EachWrite,
    Plain(RaftCommand::Put(_)) => Reservation,
    Plain(RaftCommand::DeleteRange(_)) => Reservation,
    Plain(RaftCommand::Txn(_)) => Reservation,
    Plain(RaftCommand::Compact { .. }) => EachWrite,
    Plain(RaftCommand::LeaseGrant { .. }) => Reservation,
    Plain(RaftCommand::LeaseRevoke { .. }) => Reservation,
    Plain(RaftCommand::LeaseExpire { .. }) => Reservation,
    Plain(RaftCommand::LeaseCheckpoint { .. }) => Reservation,
    Plain(RaftCommand::TokenKey(_)) => EachWrite,
    Plain(RaftCommand::Downgrade(DowngradeChange::Cancel)) => Never,
    Plain(RaftCommand::MigrationState(_)) => Reservation,
    Plain(RaftCommand::Noop) => Never,
    Plain(RaftCommand::Alarm { action: AlarmAction::Get, .. }) => Never,
    Plain(RaftCommand::Alarm { action: AlarmAction::Activate, .. }) => EachWrite,
    Plain(RaftCommand::Alarm { action: AlarmAction::Deactivate, .. }) => Never,
    Plain(RaftCommand::Attributes { .. }) => EachWrite,
    Plain(RaftCommand::ClusterVersion(_)) => EachWrite,
    Plain(RaftCommand::MemberUpdate { .. }) => EachWrite,
    Plain(RaftCommand::Membership(Membership::Found(_))) => Reservation,
    Plain(RaftCommand::Membership(Membership::Add(_))) => EachWrite,
    Plain(RaftCommand::Membership(Membership::Remove(_))) => EachWrite,
    Plain(RaftCommand::Membership(Membership::Promote(_))) => EachWrite,
    Plain(RaftCommand::Membership(Membership::Survive(_))) => Reservation,
    Plain(RaftCommand::Auth(Change::Enable { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::Disable)) => EachWrite,
    Plain(RaftCommand::Auth(Change::AddUser { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::DeleteUser { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::SetPassword { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::GrantRole { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::RevokeRole { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::AddRole { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::DeleteRole { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::Grant { .. })) => EachWrite,
    Plain(RaftCommand::Auth(Change::Revoke { .. })) => EachWrite,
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
