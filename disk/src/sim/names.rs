//! The namespace of a simulated disk: its directory entries, and their unsynced changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::state::InodeId;
use super::survival::{Random, Survival, Survivors, number_of};

/// All directories, and the inode of each file name.
#[derive(Clone, Debug)]
pub(super) struct Names {
    directories: BTreeSet<PathBuf>,
    /// The current inode of each name.
    now: BTreeMap<PathBuf, InodeId>,
    /// The inode of each name after a power loss that no pending change survives.
    durable: BTreeMap<PathBuf, InodeId>,
    /// The pending changes, in the order in which they were made.
    pending: Vec<Step>,
}

/// A namespace change that survives a power loss atomically or not at all.
#[derive(Clone, Debug)]
struct Step {
    order: u64,
    change: Change,
}

#[derive(Clone, Debug)]
enum Change {
    /// The names that the change sets, and those that it removes (`None`).
    Names(Vec<(PathBuf, Option<InodeId>)>),
    /// A directory that was being created when the power failed.
    Directory(PathBuf),
    /// A directory that was being renamed, or removed (`None`), when the power failed.
    Move(PathBuf, Option<PathBuf>),
}

/// What exists at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    File(InodeId),
    Directory,
    /// Nothing, but the parent directory exists.
    Free,
    /// Nothing, and the parent directory does not exist.
    Nowhere,
    /// Nothing, and nothing can exist there: a parent is a file.
    Blocked,
}

impl Default for Names {
    fn default() -> Names {
        Names {
            directories: ["", ".", "/"].into_iter().map(PathBuf::from).collect(),
            now: BTreeMap::new(),
            durable: BTreeMap::new(),
            pending: Vec::new(),
        }
    }
}

impl Names {
    pub(super) fn find(&self, path: &Path) -> Found {
        if let Some(id) = self.now.get(path) {
            Found::File(*id)
        } else if self.directories.contains(path) {
            Found::Directory
        } else if path.ancestors().skip(1).any(|part| self.now.contains_key(part)) {
            Found::Blocked
        } else if self.directories.contains(parent_of(path)) {
            Found::Free
        } else {
            Found::Nowhere
        }
    }

    /// The names in a directory, sorted.
    pub(super) fn list(&self, dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = (self.now.keys().chain(&self.directories))
            .filter(|path| path.parent() == Some(dir))
            .filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()))
            .collect();
        names.sort_unstable();
        names
    }

    /// The path itself and those of its ancestors that do not exist, outermost first.
    pub(super) fn missing_directories(&self, path: &Path) -> Vec<PathBuf> {
        let missing = path.ancestors().take_while(|dir| !self.directories.contains(*dir));
        let mut missing: Vec<PathBuf> = missing.map(Path::to_owned).collect();
        missing.reverse();
        missing
    }

    pub(super) fn add_directory(&mut self, dir: PathBuf) {
        self.directories.insert(dir);
    }

    /// Records that a directory may exist after the power loss.
    pub(super) fn try_directory(&mut self, dir: PathBuf, order: u64) {
        self.pending.push(Step { order, change: Change::Directory(dir) });
    }

    /// Renames a directory with everything in it, or removes an empty one. Pending changes inside
    /// it stay pending.
    pub(super) fn move_directory(&mut self, from: &Path, to: Option<&Path>) {
        let Some(to) = to else {
            self.directories.remove(from);
            return;
        };
        let moved = |path: &Path| match path.strip_prefix(from) {
            Ok(rest) => to.components().chain(rest.components()).collect(),
            Err(_) => path.to_owned(),
        };
        self.directories = self.directories.iter().map(|dir| moved(dir)).collect();
        for names in [&mut self.now, &mut self.durable] {
            *names = names.iter().map(|(name, id)| (moved(name), *id)).collect();
        }
        for step in &mut self.pending {
            if let Change::Names(names) = &mut step.change {
                names.iter_mut().for_each(|(name, _)| *name = moved(name));
            }
        }
    }

    /// Records that [`Names::move_directory`] may have happened after the power loss.
    pub(super) fn try_move(&mut self, from: &Path, to: Option<&Path>, order: u64) {
        let change = Change::Move(from.to_owned(), to.map(Path::to_owned));
        self.pending.push(Step { order, change });
    }

    /// Drops the changes of directories that were in progress. If the process is killed but the
    /// power stays on, they have not happened.
    pub(super) fn forget_directories(&mut self) {
        self.pending.retain(|step| matches!(step.change, Change::Names(_)));
    }

    /// Changes names. The change is pending until the directory is synced.
    pub(super) fn change(&mut self, names: Vec<(PathBuf, Option<InodeId>)>, order: u64) {
        apply(&mut self.now, &names);
        self.pending.push(Step { order, change: Change::Names(names) });
    }

    /// Makes the pending changes of a directory durable. A rename between two directories is a
    /// single change, so syncing one directory makes the name in the other durable too. Earlier
    /// pending changes of that name are dropped.
    pub(super) fn sync(&mut self, dir: &Path) {
        for step in std::mem::take(&mut self.pending) {
            match step.change {
                Change::Names(names) if names.iter().any(|(name, _)| parent_of(name) == dir) => {
                    self.supersede(&names);
                    apply(&mut self.durable, &names);
                }
                change => self.pending.push(Step { order: step.order, change }),
            }
        }
    }

    /// Drops the pending changes of these names.
    fn supersede(&mut self, newer: &[(PathBuf, Option<InodeId>)]) {
        self.pending.retain_mut(|step| match &mut step.change {
            Change::Directory(_) | Change::Move(..) => true,
            Change::Names(names) => {
                names.retain(|(name, _)| newer.iter().all(|(other, _)| other != name));
                !names.is_empty()
            }
        });
    }

    /// The number of the oldest pending change.
    pub(super) fn oldest_pending(&self) -> Option<u64> {
        self.pending.iter().map(|step| step.order).min()
    }

    /// Simulates a power loss: the surviving changes decide which names exist.
    pub(super) fn crash(&mut self, survival: &Survival, random: &mut Random) -> Survivors {
        let mut survivors = Survivors::default();
        let mut decisive = BTreeMap::new();
        for step in std::mem::take(&mut self.pending) {
            let spared = survival.survives(step.order, random);
            survivors.count(1, u64::from(spared));
            match step.change {
                _ if !spared => {}
                Change::Names(names) => {
                    decisive.extend(names.iter().map(|(name, _)| (number_of(name), step.order)));
                    apply(&mut self.durable, &names);
                }
                Change::Move(from, to) => {
                    decisive.insert(number_of(&from), step.order);
                    self.move_directory(&from, to.as_deref());
                }
                Change::Directory(dir) => {
                    if self.directories.contains(parent_of(&dir)) {
                        decisive.insert(number_of(&dir), step.order);
                        self.directories.insert(dir);
                    }
                }
            }
        }
        decisive.into_iter().for_each(|(name, order)| survivors.digest([3, name, order, 0]));
        self.now = self.durable.clone();
        survivors
    }

    /// True if a name refers to this file now, or may refer to it after a power loss.
    pub(super) fn lead_to(&self, id: InodeId) -> bool {
        let pending = self.pending.iter().any(|step| match &step.change {
            Change::Names(names) => names.iter().any(|(_, other)| *other == Some(id)),
            Change::Directory(_) | Change::Move(..) => false,
        });
        pending || self.now.values().chain(self.durable.values()).any(|other| *other == id)
    }
}

fn apply(entries: &mut BTreeMap<PathBuf, InodeId>, names: &[(PathBuf, Option<InodeId>)]) {
    for (name, id) in names {
        match id {
            Some(id) => drop(entries.insert(name.clone(), *id)),
            None => drop(entries.remove(name)),
        }
    }
}

fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
}
