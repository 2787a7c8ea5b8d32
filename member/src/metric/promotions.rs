//! `etcd_server_learner_promote_failures`, by etcd's reasons.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use revd_replica::Rejected;
use revd_replica::auth::Refused;

use super::{Family, Value, escaped};
use crate::driver::CallError;
use crate::questions::change::refusal_text;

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

    pub(super) fn family(&self) -> Family {
        let row = |(reason, count): (&String, &u64)| {
            (format!("Reason=\"{}\"", escaped(reason)), Value::Counter(*count))
        };
        Family {
            name: "etcd_server_learner_promote_failures",
            help: "Promotions of learners that failed while this member was the leader.",
            rows: self.0.lock().iter().map(row).collect(),
        }
    }
}

/// etcd's label is its internal error, which is not always the text that clients get.
fn reason(error: &CallError) -> String {
    let CallError::Rejected(rejected) = error else { return refusal_text(error) };
    let text = match rejected {
        Rejected::MemberNotFound => "membership: ID not found",
        Rejected::NotLearner => "membership: can only promote a learner member",
        Rejected::Auth(Refused::Denied) => "auth: permission denied",
        Rejected::Auth(Refused::Anonymous) => "auth: user name is empty",
        Rejected::Auth(Refused::UserNotFound) => "auth: user not found",
        _ => return refusal_text(error),
    };
    text.to_owned()
}
