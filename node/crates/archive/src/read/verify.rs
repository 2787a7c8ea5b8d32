//! Proves what a timeline can restore, by reading all of it.

use std::collections::HashSet;
use std::ops::ControlFlow::Continue;

use super::damage::{PROBLEMS_MAX, REFRESHES_MAX};
use super::replay::Fingerprint;
use crate::format::Id;
use crate::{Error, Timeline};

/// The result of [`Timeline::verify`].
#[derive(Debug, Default)]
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
    /// Afterwards [`Timeline::spans`] omits what the damage has made unrestorable. It may also
    /// differ by what the cluster has written and deleted meanwhile.
    ///
    /// # Errors
    /// The store fails, or a file needs another key.
    pub fn verify(&mut self) -> Result<Verification, Error> {
        if !self.missing_files().is_empty() {
            *self = self.list_again()?;
        }
        let (mut result, mut replayed) = (Verification::default(), HashSet::new());
        let mut refreshes = 0..REFRESHES_MAX;
        while result.problems.len() < PROBLEMS_MAX && !result.is_complete {
            match self.replay_all(&mut replayed, &mut result).and_then(|()| self.read_unused()) {
                Ok(()) => result.is_complete = true,
                Err(error) if refreshes.next().is_some() && self.refresh_after(&error)? => {}
                Err(error) if self.exclude(&error) => result.problems.push(error),
                Err(error) => return Err(error),
            }
        }
        match self.read_v2(None) {
            Err(error @ Error::Corrupt { .. }) => result.problems.push(error),
            read => drop(read?),
        }
        result.problems.extend(self.missing_files());
        result.problems.truncate(PROBLEMS_MAX);
        Ok(result)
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
