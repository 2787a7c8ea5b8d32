//! The replicated state that records the progress of a live migration from etcd.

/// Distinguishes an encoded state from a list of endpoints, which never starts with it.
const STATE_PREFIX: &str = "\0migration\n";

/// How the cluster's data relates to the source cluster's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationPhase {
    /// The first copy is incomplete, or has not been compared yet.
    #[default]
    Copying = 0,
    /// A later copy is incomplete, so the data may be a state that the source never had.
    Recopying = 1,
    /// Replication has resumed, and the data has not been compared since.
    Unverified = 2,
    /// The last comparison found equal data, and replication has not been interrupted since.
    Verified = 3,
}

/// The state of a live migration. It stays in the store after cutover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MigrationState {
    /// The sequence number, starting at 1. A state is applied only directly after its predecessor,
    /// so proposals are idempotent: a repeated or late one has no effect.
    pub sequence: u64,
    /// The cluster id of the source; 0 until the leader has reached it.
    pub source_cluster_id: u64,
    /// See [`MigrationPhase`].
    pub phase: MigrationPhase,
    /// The revision at the last cutover attempt; 0 before the first.
    pub cutover_revision: i64,
    /// The revision to which a restore bumped the source cluster; 0 if none did. It is an input to
    /// the source's hash.
    pub bumped_revision: u64,
    /// The endpoints of the source, for messages. Must not be empty or contain a line break.
    pub endpoints: String,
    /// How the source was found to differ from the copy; empty if it was not.
    pub mismatch: String,
}

impl MigrationState {
    /// The text that log entries and the database hold.
    pub(crate) fn encode(&self) -> String {
        let Self { sequence, source_cluster_id, cutover_revision, bumped_revision, .. } = self;
        let (phase, endpoints, mismatch) = (self.phase as u8, &self.endpoints, &self.mismatch);
        format!(
            "{STATE_PREFIX}{sequence}\n{source_cluster_id}\n{phase}\n{cutover_revision}\n\
             {bumped_revision}\n{endpoints}\n{mismatch}"
        )
    }

    /// Decodes a state; `None` if the text is just the name of a source cluster.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        use MigrationPhase::{Copying, Recopying, Unverified, Verified};
        let mut fields = text.strip_prefix(STATE_PREFIX)?.splitn(7, '\n');
        let phases = [Copying, Recopying, Unverified, Verified];
        Some(Self {
            sequence: fields.next()?.parse().ok()?,
            source_cluster_id: fields.next()?.parse().ok()?,
            phase: *phases.get(fields.next()?.parse::<usize>().ok()?)?,
            cutover_revision: fields.next()?.parse().ok()?,
            bumped_revision: fields.next()?.parse().ok()?,
            endpoints: fields.next().filter(|endpoints| !endpoints.is_empty())?.to_owned(),
            mismatch: fields.next()?.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_of_a_state_does_not_change() {
        let text = "\0migration\n7\n99\n3\n12\n5\nhttp://a:1,http://b:1\ntwo\nlines";
        let state = MigrationState {
            sequence: 7,
            source_cluster_id: 99,
            phase: MigrationPhase::Verified,
            cutover_revision: 12,
            bumped_revision: 5,
            endpoints: "http://a:1,http://b:1".to_owned(),
            mismatch: "two\nlines".to_owned(),
        };
        assert_eq!(state.encode(), text);
        assert_eq!(MigrationState::decode(text), Some(state));
        assert_eq!(MigrationState::decode("http://a:1"), None);
    }
}
