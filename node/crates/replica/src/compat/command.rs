//! The released command type, which mirrors the entry format.

use revd_mvcc as mvcc;
use revd_raft::Position;

pub use crate::CommandResponse as Answer;
use crate::command::cluster::DowngradeChange;
use crate::command::shared_tags;
use crate::migration::step;
use crate::recovery::import::NewLog;
use crate::{
    AlarmAction, AlarmType, Author, Demand, Membership, MigrationState, OpenError, RaftCommand,
    auth, v2,
};

#[deprecated(note = "use `RaftCommand`")]
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    Put(mvcc::Put),
    DeleteRange(mvcc::DeleteRange),
    Txn(mvcc::Txn),
    Compact { revision: i64, physical: bool },
    LeaseGrant { id: i64, ttl: i64 },
    LeaseRevoke { id: i64 },
    LeaseExpire { id: i64, term: u64 },
    LeaseCheckpoint { remaining: Vec<(i64, i64)>, term: u64 },
    Alarm { action: AlarmAction, member: u64, alarm: AlarmType },
    Attributes { member: u64, name: String, client_urls: Vec<String> },
    ClusterVersion(String),
    MemberUpdate { member: u64, peer_urls: Vec<String> },
    Membership(Membership),
    Auth(auth::Change),
    V2(Box<v2::Change>),
    Follow(Box<step::Follow>),
}

#[deprecated(note = "use `CommandType`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandKind {
    Put,
    DeleteRange,
    Txn,
    Compact,
    LeaseGrant,
    LeaseRevoke,
    LeaseExpire,
    LeaseCheckpoint,
    Alarm,
    Attributes,
    ClusterVersion,
    MemberUpdate,
    Membership,
    Auth,
    V2,
    Follow,
}

impl CommandKind {
    pub const COUNT: usize = Self::Follow as usize + 1;
}

/// Generates the conversions from the variants that both command types have.
macro_rules! convert {
    ($($name:ident $fields:tt)+) => {
        impl Command {
            pub const fn kind(&self) -> CommandKind {
                match self {
                    $(Self::$name { .. } => CommandKind::$name,)+
                    Self::Follow(_) => CommandKind::Follow,
                }
            }
        }

        impl From<Command> for RaftCommand {
            fn from(command: Command) -> Self {
                shared_tags::unwrap(match command {
                    $(Command::$name $fields => Self::$name $fields,)+
                    Command::Follow(step) => Self::Migration(step),
                })
            }
        }

        impl From<RaftCommand> for Command {
            fn from(command: RaftCommand) -> Self {
                match command {
                    $(RaftCommand::$name $fields => Self::$name $fields,)+
                    RaftCommand::Migration(step) => Self::Follow(step),
                    RaftCommand::MigrationState(_)
                    | RaftCommand::TokenKey(_)
                    | RaftCommand::Downgrade(_)
                    | RaftCommand::Noop => shared_tags::wrap(command).into(),
                }
            }
        }
    };
}

convert! {
    Put(put)
    DeleteRange(delete)
    Txn(txn)
    Compact { revision, physical }
    LeaseGrant { id, ttl }
    LeaseRevoke { id }
    LeaseExpire { id, term }
    LeaseCheckpoint { remaining, term }
    Alarm { action, member, alarm }
    Attributes { member, name, client_urls }
    ClusterVersion(version)
    MemberUpdate { member, peer_urls }
    Membership(change)
    Auth(change)
    V2(change)
}

impl From<auth::KeyChange> for Command {
    fn from(change: auth::KeyChange) -> Self {
        RaftCommand::TokenKey(change).into()
    }
}

impl From<DowngradeChange> for Command {
    fn from(change: DowngradeChange) -> Self {
        RaftCommand::Downgrade(change).into()
    }
}

#[doc(hidden)]
impl MigrationState {
    #[deprecated(note = "use `RaftCommand::MigrationState`")]
    pub fn step(&self) -> step::Follow {
        step::Follow::Begin { source: self.encode() }
    }
}

#[doc(hidden)]
impl Membership {
    #[deprecated(note = "use `conf_change`")]
    pub fn change(&self) -> revd_raft::Change {
        self.conf_change().into()
    }
}

#[doc(hidden)]
impl Demand {
    #[deprecated(note = "use `RaftCommand::demand`")]
    pub fn of(command: &Command) -> Self {
        RaftCommand::from(command.clone()).demand()
    }
}

#[doc(hidden)]
impl NewLog {
    #[deprecated(note = "use `append`")]
    pub fn push(
        &mut self,
        position: Position,
        command: &Command,
        author: &Author,
    ) -> Result<(), OpenError> {
        self.append(position, &command.clone().into(), author)
    }
}

#[doc(hidden)]
impl v2::Expiry {
    #[deprecated(note = "use `poll`")]
    pub fn due(&mut self, store: &v2::Store, now: v2::Moment) -> Option<Command> {
        self.poll(store, now).map(Into::into)
    }
}
