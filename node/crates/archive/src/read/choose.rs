//! Finds the timelines of an archive, and the one that an operator means.

use crate::format::cluster_of;
use crate::{Archive, Error, Timeline};

/// The number of timelines that an error lists.
const LISTED_MAX: usize = 10;

impl Archive {
    /// The names of the timelines, oldest first.
    pub(crate) fn timeline_names(&self) -> Result<Vec<String>, Error> {
        let mut names = self.store.directories().map_err(|error| self.failed("list", "", error))?;
        names.retain(|name| cluster_of(name).is_some());
        names.sort_unstable();
        Ok(names)
    }

    /// Lists all timelines, oldest first.
    ///
    /// # Errors
    /// [`Error::Store`]; [`Error::Empty`]; [`Error::Invalid`] for the directory of a timeline.
    pub fn timelines(&self) -> Result<Vec<Timeline>, Error> {
        let names = self.timeline_names()?;
        let all = names.iter().map(|name| Timeline::load(self, name));
        let mut all = all.collect::<Result<Vec<_>, _>>()?;
        all.retain(|timeline| timeline.highest_revision() > 0);
        if all.is_empty() {
            let url = self.store.url();
            return Err(match url.rsplit_once('/').filter(|it| cluster_of(it.1).is_some()) {
                Some((parent, name)) => Error::Invalid(format!(
                    "{url} is one timeline of an archive; use {parent} with --timeline {name}"
                )),
                None => Error::Empty(url),
            });
        }
        Ok(all)
    }
}

impl Timeline {
    /// Chooses the timeline whose name is, or ends with, `name`. Without a name, there must be only
    /// one timeline. For the ID of a running `cluster`, the timelines of other IDs do not count,
    /// nor do those that had ended before the newest began.
    ///
    /// # Errors
    /// [`Error::Invalid`], which lists the timelines.
    pub fn choose(
        mut all: Vec<Self>,
        name: Option<&str>,
        cluster: Option<u64>,
    ) -> Result<Self, Error> {
        let listed: Vec<_> = all.iter().rev().take(LISTED_MAX).map(Self::summary).collect();
        match (name, cluster) {
            (Some(name), _) => {
                all.retain(|it| it.name.ends_with(name.trim().trim_end_matches('/')))
            }
            (None, Some(cluster)) => {
                all.retain(|it| it.cluster() == cluster);
                Self::retain_current(&mut all);
            }
            (None, None) => {}
        }
        let why = match (all.len(), name) {
            (1, _) => return Ok(all.remove(0)),
            (0, Some(name)) => format!("the archive has no timeline {name:?}"),
            (0, None) => {
                format!("the archive has no timeline of cluster {:x}", cluster.unwrap_or(0))
            }
            (count, _) => {
                format!("the archive has {count} timelines, one for each cluster or restore")
            }
        };
        Err(Error::Invalid(format!("{why}; choose one with --timeline: {}", listed.join("; "))))
    }

    /// Removes the timelines that had ended before the newest began.
    pub fn retain_current(all: &mut Vec<Self>) {
        let time = |it: Option<&crate::format::Segment>| it.map(|segment| segment.stem.time);
        let start = all.last().and_then(|newest| time(newest.segments.first()));
        all.retain(|it| time(it.segments.last()) >= start);
    }

    fn summary(&self) -> String {
        match self.chains.first().zip(self.chains.last()) {
            Some((old, new)) => format!("{} has {} to {}", self.name, old.first(), new.last()),
            None => format!("{} has no base", self.name),
        }
    }
}
