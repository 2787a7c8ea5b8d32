//! Writes exactly one audit line for each write and each download. It never has a value.

use std::sync::Arc;

use serde_json::Value;

use super::Context;
use crate::error::{Error, Kind, Result};
use crate::host::{Audited, Host};
use crate::wire::key;

/// The arguments that say what a call changes, and their maximum lengths. Together they fit into
/// the log's field, so that one cannot displace another.
const SUBJECTS: [(&str, usize); 8] = [
    ("key", 330),
    ("prefix", 330),
    ("revision", 20),
    ("member", 20),
    ("alarm", 20),
    ("lease", 20),
    ("user", 100),
    ("address", 50),
];

pub(super) struct AuditEntry {
    /// `None` once the line is written.
    host: Option<Arc<dyn Host>>,
    user: String,
    method: &'static str,
    subject: String,
}

impl AuditEntry {
    pub(super) fn new(context: &Context, method: &'static str) -> Self {
        let parts = SUBJECTS.iter().filter_map(|&(name, bytes_max)| {
            let (text, is_cut) = key::start(&context.arguments.key(name).ok()?, bytes_max);
            Some(format!("{name}={text}{}", if is_cut { "..." } else { "" }))
        });
        let (host, user) = (Some(Arc::clone(&context.host)), context.user().to_owned());
        Self { host, user, method, subject: parts.collect::<Vec<_>>().join(" ") }
    }

    /// For a download, whose request has no arguments.
    pub(super) fn for_prefix(mut self, prefix: &[u8]) -> Self {
        self.subject = format!("prefix={}", key::start(prefix, SUBJECTS[1].1).0);
        self
    }

    pub(super) fn finish(mut self, result: Result<Value>) -> Result<Value> {
        match &result {
            // An undo that stops also reports what it has done.
            Ok(response) => {
                self.write(response["problem"].as_str().map_or(Audited::Done, Audited::Failed));
            }
            Err(error) => self.fail(error),
        }
        result
    }

    pub(super) fn fail(&mut self, Error { kind, message }: &Error) {
        self.write(match kind {
            Kind::Denied | Kind::Login | Kind::Invalid => Audited::Refused(message),
            Kind::Uncertain => Audited::Unknown(message),
            _ => Audited::Failed(message),
        });
    }

    pub(super) fn write(&mut self, outcome: Audited<'_>) {
        if let Some(host) = self.host.take() {
            host.audit(&self.user, self.method, &self.subject, outcome);
        }
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        self.write(Audited::Unknown("the request was interrupted"));
    }
}
