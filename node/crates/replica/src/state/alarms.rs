//! The active alarms: their rows, and the commands that they forbid.

use std::collections::BTreeMap;

use revd_btree::Key;
use revd_mvcc::Store;

use super::apply;
use super::machine::Machine;
use super::members::ALARMS;
use crate::command::{Alarm, AlarmType, Command, Rejected};

impl Machine {
    /// Whether any member has an active alarm of this type.
    pub(crate) fn has_alarm(&self, alarm: AlarmType) -> bool {
        self.alarms.keys().any(|active| active.alarm == alarm)
    }

    /// Rejects a command that an active alarm forbids.
    pub(crate) fn check_alarms(&self, command: &Command) -> Result<(), Rejected> {
        if self.alarms.is_empty() {
            return Ok(());
        }
        if self.has_alarm(AlarmType::Corrupt) && apply::changes_keys_or_leases(command) {
            return Err(Rejected::Corrupt);
        }
        if self.has_alarm(AlarmType::NoSpace) && command.cost() > 0 {
            return Err(Rejected::NoSpace);
        }
        Ok(())
    }
}

/// Who has raised a NOSPACE alarm. A member clears only its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RaisedBy {
    Member,
    Client,
}

impl RaisedBy {
    /// The value of the alarm's row.
    pub(crate) const fn row(self) -> &'static [u8] {
        match self {
            Self::Member => &[],
            Self::Client => &[1],
        }
    }
}

/// The key of an alarm's row in the tree.
pub(crate) fn alarm_key(alarm: Alarm) -> Key {
    Key { main: alarm.member, sub: u64::from(alarm.alarm.number()), kind: 0 }
}

pub(super) fn load_alarms(
    store: &Store,
) -> Result<BTreeMap<Alarm, RaisedBy>, revd_mvcc::store::Fatal> {
    let mut alarms = BTreeMap::new();
    store.scan_rows(ALARMS, Key { main: 0, sub: 0, kind: 0 }, &mut |key, row| {
        let by = if row == RaisedBy::Client.row() { RaisedBy::Client } else { RaisedBy::Member };
        let alarm = i32::try_from(key.sub).ok().and_then(AlarmType::from_number);
        alarms.extend(alarm.map(|alarm| (Alarm { member: key.main, alarm }, by)));
        true
    })?;
    Ok(alarms)
}
