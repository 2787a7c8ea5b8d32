//! Counts failed learner promotions by reason, for `etcd_server_learner_promote_failures`.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use revd_replica::Rejected;
use revd_replica::auth::Refused;

use super::{Family, Value, escaped};
use crate::error::{CallError, error_text};

/// The number of failed promotions for each reason.
#[derive(Debug)]
pub(crate) struct PromotionFailures(Mutex<BTreeMap<String, u64>>);

impl Default for PromotionFailures {
    /// Starts with the usual reason at 0, so that an alert sees the first failure as an increase.
    fn default() -> Self {
        Self(Mutex::new([(reason(&CallError::NotCaughtUp), 0)].into()))
    }
}

impl PromotionFailures {
    pub(crate) fn count(&self, error: &CallError) {
        *self.0.lock().entry(reason(error)).or_default() += 1;
    }

    pub(crate) fn family(&self) -> Family {
        let row = |(reason, count): (&String, &u64)| {
            (format!("Reason=\"{}\"", escaped(reason)), Value::Counter(*count))
        };
        Family {
            name: "etcd_server_learner_promote_failures",
            help: "Learner promotions that failed while this member was the leader.",
            rows: self.0.lock().iter().map(row).collect(),
        }
    }
}

/// Returns the `Reason` label. etcd uses its internal error text, which can differ from the text
/// that clients receive.
fn reason(error: &CallError) -> String {
    let CallError::Rejected(rejected) = error else { return error_text(error) };
    let text = match rejected {
        Rejected::MemberNotFound => "membership: ID not found",
        Rejected::NotLearner => "membership: can only promote a learner member",
        Rejected::Auth(Refused::Denied) => "auth: permission denied",
        Rejected::Auth(Refused::Anonymous) => "auth: user name is empty",
        Rejected::Auth(Refused::UserNotFound) => "auth: user not found",
        _ => return error_text(error),
    };
    text.to_owned()
}
