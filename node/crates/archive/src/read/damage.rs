//! Tells damage from the deletions of a running cluster, and reads around both.

use std::collections::HashSet;

use crate::format::{Id, Kind, Name, Segment};
use crate::{Error, Timeline};

/// How often one call lists a timeline again because files were deleted.
pub(super) const REFRESHES_MAX: usize = 100;

/// How often a listing is repeated while each one lacks other files.
const LISTINGS_MAX: usize = 5;

/// The number of problems that are reported.
pub(super) const PROBLEMS_MAX: usize = 100;

impl Timeline {
    /// Runs `read`. If it finds a corrupt file, runs it again without that file, so that it uses an
    /// older base, or reports the nearest restorable points. If a file has expired or was merged
    /// since the listing, runs it again with a new listing. `read` must resolve its own positions.
    ///
    /// # Errors
    /// That of the last run.
    pub fn avoiding_damage<T>(
        &mut self,
        mut read: impl FnMut(&Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (mut damage, mut refreshes) = (None, 0..REFRESHES_MAX);
        loop {
            match read(self) {
                Err(error) if refreshes.next().is_some() && self.refresh_after(&error)? => {}
                Err(error) if self.exclude(&error) => damage = Some(Box::new(error)),
                Err(Error::Unavailable { target, before, after, damage: known }) => {
                    let damage = damage.or(known);
                    return Err(Error::Unavailable { target, before, after, damage });
                }
                result => return result,
            }
        }
    }

    /// Stops using the segment that `error` reports as corrupt. Returns whether there was one.
    pub(crate) fn exclude(&mut self, error: &Error) -> bool {
        let Error::Corrupt { file, .. } = error else { return false };
        let stem = Name::parse(file).map(Name::stem);
        let removed = self.remove(|it| Some(*it) == stem);
        self.excluded.extend(stem.filter(|_| !removed.is_empty()));
        self.incomplete.extend(&removed);
        !removed.is_empty()
    }

    /// Takes a new listing if `error` is about a file that it no longer has, and returns whether it
    /// has. A cluster never deletes its newest files, so their loss stays damage.
    pub(crate) fn refresh_after(&mut self, error: &Error) -> Result<bool, Error> {
        let Some(name) = error.missing_file().and_then(Name::parse) else { return Ok(false) };
        let fresh = self.list_again()?;
        let is_listed = fresh.listed().any(|it| match name {
            Name::Segment(segment) => *it == segment,
            name => it.stem == name.stem(),
        });
        let [old, new] = [&*self, &fresh].map(|it| it.newest().map(|it| it.stem.order()));
        let is_deleted = !is_listed && old <= new;
        if is_deleted {
            *self = fresh;
        }
        Ok(is_deleted)
    }

    /// A listing is not atomic, so one during deletions can seem to lack files. This repeats it
    /// until it lacks none, or the same ones as before.
    pub(super) fn list_again(&self) -> Result<Self, Error> {
        let texts = |it: &Self| Vec::from_iter(it.missing_files().iter().map(Error::to_string));
        let (mut missing, mut listings) = (texts(self), 1..LISTINGS_MAX);
        loop {
            let mut fresh = Self::load(&self.archive, &self.name)?;
            if fresh.newest().is_none() {
                return Err(self.archive.unmounted());
            }
            fresh.excluded.clone_from(&self.excluded);
            let excluded = fresh.remove(|stem| self.excluded.contains(stem));
            fresh.incomplete.extend(excluded);
            let previous = std::mem::replace(&mut missing, texts(&fresh));
            if missing.is_empty() || missing == previous || listings.next().is_none() {
                return Ok(fresh);
            }
        }
    }

    /// The files whose loss the listing proves.
    pub(super) fn missing_files(&self) -> Vec<Error> {
        let is_base = |it: &&Segment| it.stem.kind == Kind::Base;
        let states = self.listed().filter(|it| !is_base(it)).map(Segment::state);
        let states: HashSet<Id> = states.chain([Id::NONE]).collect();
        // Retention deletes the parents of the changes up to the first base, and of short branches.
        let first_base =
            self.listed().filter(is_base).map(|it| it.stem.sequence).min().unwrap_or(0);
        let bases: HashSet<Id> = self.listed().filter(is_base).map(Segment::state).collect();
        let is_orphan = |it: &&Segment| {
            let has_base = !is_base(it) && bases.contains(&it.stem.parent);
            it.stem.sequence > first_base && !states.contains(&it.stem.parent) && !has_base
        };
        let is_covered = |it: &&Segment| {
            let mut chains = self.chains.iter().map(|chain| &chain.nodes);
            let order = it.stem.order();
            chains
                .any(|all| all[0].stem.order() < order && order <= all[all.len() - 1].stem.order())
        };
        let orphans = self.listed().filter(is_orphan).filter(|it| !is_covered(it)).map(|it| {
            let file = format!("{}/*/*-{}-*.seg", self.name, it.stem.parent);
            Error::corrupt(&file, format!("{} follows it", it.name(&self.name)))
        });
        let incomplete = self.incomplete.iter().filter(|it| !self.excluded.contains(&it.stem));
        let incomplete = incomplete
            .map(|it| Error::corrupt(&it.name(&self.name), "one of its parts is missing"));
        incomplete.chain(orphans).take(PROBLEMS_MAX).collect()
    }
}
