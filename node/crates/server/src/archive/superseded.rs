//! Keeps a new cluster from starting with an older state than its own archive has. The settings
//! that name that state outlast the recovery for which they were meant.

use revd_archive::{Error, Location};

/// The newest timeline that a deployment has written to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnTimeline {
    name: String,
    lowest_revision: i64,
    highest_revision: i64,
}

/// What a new cluster is about to start from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seed {
    Empty,
    /// The newest of several backups, at this revision.
    Newest(i64),
    /// A state that the operator has chosen, at this revision.
    Chosen(i64),
}

impl OwnTimeline {
    /// Blocks, for as long as the store hangs.
    pub(crate) fn find(location: &Location, deployment: u16) -> Result<Option<Self>, Error> {
        let all = super::plan::timelines(location)?;
        let own = all.iter().rfind(|it| it.deployment() == deployment && it.highest_revision() > 1);
        Ok(own.map(|it| Self {
            name: it.name().to_owned(),
            lowest_revision: it.lowest_revision(),
            highest_revision: it.highest_revision(),
        }))
    }

    /// `abandoned` is a timeline that the operator has named, or the end of its name.
    pub(crate) fn check(&self, seed: Seed, abandoned: Option<&str>) -> Result<(), String> {
        let Self { name, lowest_revision, highest_revision } = self;
        let has = format!("--archive-url has revision {highest_revision} in timeline {name}");
        match seed {
            _ if abandoned.is_some_and(|abandoned| name.ends_with(abandoned)) => Ok(()),
            Seed::Empty => Err(format!(
                "the new cluster would be empty, but {has}, which a cluster at this address \
                 wrote. Mount the right volume, or restore the archive. To start empty, set \
                 --archive-url to a new location"
            )),
            Seed::Newest(revision) if revision >= *highest_revision => Ok(()),
            // Going back to a state of the running timeline is what a recovery is for.
            Seed::Chosen(revision) if revision >= *lowest_revision => Ok(()),
            Seed::Newest(revision) | Seed::Chosen(revision) => Err(format!(
                "the state to restore is at revision {revision}, but {has}. To continue from \
                 there, set --cluster-restore-from to that URL, without --cluster-restore-at. To \
                 go back, name a timeline with --cluster-restore-timeline: that one for a \
                 snapshot, and the one to restore for an archive"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_or_a_named_step_back_is_allowed() {
        let own = OwnTimeline { name: "a-1f".into(), lowest_revision: 100, highest_revision: 200 };
        for (seed, abandoned, is_allowed) in [
            (Seed::Empty, None, false),
            (Seed::Newest(199), None, false),
            (Seed::Newest(200), None, true),
            (Seed::Chosen(100), None, true),
            (Seed::Chosen(99), None, false),
            (Seed::Chosen(99), Some("1f"), true),
            (Seed::Chosen(99), Some("2f"), false),
        ] {
            assert_eq!(own.check(seed, abandoned).is_ok(), is_allowed, "{seed:?} {abandoned:?}");
        }
    }
}
