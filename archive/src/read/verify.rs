//! Proves what a timeline can restore, by reading all of it.

use std::collections::HashSet;
use std::ops::ControlFlow::Continue;

use super::replay::Fingerprint;
use crate::format::{Id, Kind, Segment};
use crate::{Error, Timeline};

/// After this many problems, the verification stops.
const PROBLEMS_MAX: usize = 100;

/// The result of [`Timeline::verify`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Verification {
    /// The corrupt and missing files. A gap that the archiver has recorded is not one of them.
    pub problems: Vec<Error>,
    /// Whether all files were read, and [`Timeline::spans`] is proven. That is so unless there are
    /// 100 problems.
    pub is_complete: bool,
    /// The number of bases that are equal to the previous base with the changes since.
    pub compared_bases: usize,
    /// The number of keys in the newest restorable state.
    pub keys: u64,
}

impl Timeline {
    /// Reads every file, replays all changes, and compares the result with each later base.
    /// Afterwards [`Timeline::spans`] omits what the damage has made unrestorable.
    ///
    /// # Errors
    /// The store fails, or a file needs another key.
    pub fn verify(&mut self) -> Result<Verification, Error> {
        let mut result = Verification { problems: self.missing_files(), ..Verification::default() };
        let mut replayed = HashSet::new();
        while result.problems.len() < PROBLEMS_MAX && !result.is_complete {
            match self.replay_all(&mut replayed, &mut result).and_then(|()| self.read_unused()) {
                Ok(()) => result.is_complete = true,
                Err(error) if self.exclude(&error) => result.problems.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(result)
    }

    fn missing_files(&self) -> Vec<Error> {
        let all = || self.segments.iter().chain(&self.incomplete);
        let ids: HashSet<Id> = all().map(|segment| segment.id).chain([Id::NONE]).collect();
        // Retention deletes the parents of the changes up to the first base, and of short branches.
        let first_base = all().filter(|it| it.stem.kind == Kind::Base).map(|it| it.stem.sequence);
        let first_base = first_base.min().unwrap_or(0);
        let orphans =
            all().filter(|it| it.stem.sequence > first_base && !ids.contains(&it.stem.parent));
        let is_covered = |it: &&Segment| {
            let mut chains = self.chains.iter().map(|chain| &chain.nodes);
            let order = it.stem.order();
            chains
                .any(|all| all[0].stem.order() < order && order <= all[all.len() - 1].stem.order())
        };
        let orphans = orphans.filter(|it| !is_covered(it)).map(|it| {
            let file = format!("{}/changes/*-{}-*.seg", self.name, it.stem.parent);
            Error::corrupt(&file, format!("{} follows it", it.name(&self.name)))
        });
        let incomplete = self.incomplete.iter().map(|it| it.name(&self.name));
        let incomplete =
            incomplete.map(|name| Error::corrupt(&name, "one of its parts is missing"));
        incomplete.chain(orphans).take(PROBLEMS_MAX).collect()
    }

    /// `replayed` has the pairs of bases that an earlier call has compared.
    fn replay_all(
        &self,
        replayed: &mut HashSet<(Id, Id)>,
        result: &mut Verification,
    ) -> Result<(), Error> {
        result.keys = 0;
        for (number, chain) in self.chains.iter().enumerate() {
            let mut state = |base, node| -> Result<u64, Error> {
                let mut fingerprint = Fingerprint::default();
                let position = self.position(number, node);
                let tables = self.replay(base, &position, &|_| true, &mut |change| {
                    fingerprint.add_key(change);
                    Ok(())
                })?;
                result.keys = fingerprint.keys;
                Ok(fingerprint.finish(&tables, position.moment.revision))
            };
            for pair in chain.bases.windows(2) {
                let ((node, later), ids) = (pair[1], (pair[0].1.id, pair[1].1.id));
                if !replayed.contains(&ids) && state(pair[0], node)? != state(pair[1], node)? {
                    let why = "the changes since the previous base do not lead to the next base";
                    return Err(Error::corrupt(&later.name(&self.name), why));
                }
                replayed.insert(ids);
            }
            state(chain.bases[chain.bases.len() - 1], chain.nodes.len() - 1)?;
        }
        result.compared_bases = replayed.len();
        Ok(())
    }

    /// Reads the segments that are in no chain.
    fn read_unused(&self) -> Result<(), Error> {
        let used = self.chains.iter().flat_map(|chain| chain.segments());
        let used: HashSet<_> = used.map(|segment| (segment.stem, segment.id)).collect();
        let unused = self.segments.iter().filter(|it| !used.contains(&(it.stem, it.id)));
        let unused: Vec<_> = unused.copied().collect();
        self.archive.read(&self.name, &unused, &mut |_, _| Ok(Continue(())))
    }
}
