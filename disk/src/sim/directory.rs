//! Path operations of the simulated disk: open, create, rename, remove, list and lock.

use std::path::Path;

use rustix::io::Errno;

use super::fault::Effect;
use super::names::Found;
use super::state::{InodeId, Locked, Progress, Request, State, survived};
use crate::{Access, Create, Error, Kind, Open, Operation};

impl State {
    /// Finds or creates the file at a path, on behalf of `operation`.
    pub(super) fn open(
        &mut self,
        operation: Operation,
        path: &Path,
        how: Open,
    ) -> Result<InodeId, Error> {
        let mut request = Request::new(operation, path);
        let found = self.names.find(path);
        let is_new = matches!(found, Found::Free | Found::Nowhere | Found::Blocked);
        if is_new && how.create != Create::Existing {
            request.creates = true;
            return self.create(&request, found);
        }
        if let Found::File(id) = found {
            request.file = Some(id);
        }
        self.begin_read(&request)?;
        match found {
            Found::File(id) if how.create != Create::New => Ok(id),
            Found::File(_) | Found::Directory if how.create == Create::New => {
                Err(request.fails(Kind::Exists))
            }
            _ => Err(wrong(&request, found)),
        }
    }

    fn create(&mut self, request: &Request<'_>, found: Found) -> Result<InodeId, Error> {
        let progress = self.begin_plain_change(request)?;
        if found != Found::Free {
            return Err(wrong(request, found));
        }
        let (id, order) = (self.new_inode(), self.next_order());
        self.names.change(vec![(request.path.to_owned(), Some(id))], order);
        survived(progress, request)?;
        Ok(id)
    }

    pub(super) fn create_dir(&mut self, path: &Path) -> Result<(), Error> {
        let request = Request::new(Operation::CreateDir, path);
        let progress = self.begin_plain_change(&request)?;
        if matches!(self.names.find(path), Found::File(_) | Found::Blocked) {
            return Err(request.fails(Kind::Exists));
        }
        for dir in self.names.missing_directories(path) {
            let order = self.next_order();
            match progress {
                // After the crash, each of these directories may exist if its parent does.
                Progress::PowerFails => self.names.try_directory(dir, order),
                _ => self.names.add_directory(dir),
            }
        }
        survived(progress, &request)
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> Result<(), Error> {
        let request = Request::new(Operation::Rename, from);
        let progress = self.begin_plain_change(&request)?;
        let id = match self.names.find(from) {
            Found::File(id) => id,
            found => return Err(wrong(&request, found)),
        };
        let replaced = match self.names.find(to) {
            Found::File(replaced) => Some(replaced),
            Found::Free => None,
            found => return Err(wrong(&request, found)),
        };
        if from != to {
            let order = self.next_order();
            self.names.change(vec![(from.to_owned(), None), (to.to_owned(), Some(id))], order);
        }
        survived(progress, &request)?;
        replaced.into_iter().for_each(|id| self.collect(id));
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> Result<(), Error> {
        let request = Request::new(Operation::Remove, path);
        let progress = self.begin_plain_change(&request)?;
        let id = match self.names.find(path) {
            Found::File(id) => id,
            found => return Err(wrong(&request, found)),
        };
        let order = self.next_order();
        self.names.change(vec![(path.to_owned(), None)], order);
        survived(progress, &request)?;
        self.collect(id);
        Ok(())
    }

    pub(super) fn rename_dir(&mut self, from: &Path, to: &Path) -> Result<(), Error> {
        let request = Request::new(Operation::Rename, from);
        let progress = self.begin_plain_change(&request)?;
        match (self.names.find(from), self.names.find(to)) {
            (Found::Directory, Found::Free) if to.starts_with(from) => {
                Err(request.fails_with(Errno::INVAL))
            }
            (Found::Directory, Found::Free) => self.move_dir(&request, Some(to), progress),
            (Found::Directory, Found::Directory | Found::File(_)) => {
                Err(request.fails(Kind::Exists))
            }
            (Found::Directory, found) | (found, _) => Err(wrong(&request, found)),
        }
    }

    pub(super) fn remove_dir(&mut self, path: &Path) -> Result<(), Error> {
        let request = Request::new(Operation::Remove, path);
        let progress = self.begin_plain_change(&request)?;
        match self.names.find(path) {
            Found::Directory if self.names.list(path).is_empty() => {
                // Otherwise a crash could bring back files that have no directory.
                self.names.sync(path);
                self.move_dir(&request, None, progress)
            }
            Found::Directory => Err(request.fails_with(Errno::NOTEMPTY)),
            found => Err(wrong(&request, found)),
        }
    }

    /// Renames a directory, or removes it if `to` is `None`.
    fn move_dir(
        &mut self,
        request: &Request<'_>,
        to: Option<&Path>,
        progress: Progress,
    ) -> Result<(), Error> {
        for parent in [Some(request.path), to].into_iter().flatten().filter_map(Path::parent) {
            self.names.sync(parent);
        }
        let order = self.next_order();
        match progress {
            Progress::PowerFails => self.names.try_move(request.path, to, order),
            _ => self.names.move_directory(request.path, to),
        }
        self.collect_all();
        survived(progress, request)
    }

    pub(super) fn list(&mut self, dir: &Path) -> Result<Vec<String>, Error> {
        let request = Request::new(Operation::List, dir);
        self.begin_read(&request)?;
        match self.names.find(dir) {
            Found::Directory => Ok(self.names.list(dir)),
            found => Err(wrong(&request, found)),
        }
    }

    pub(super) fn exists(&mut self, path: &Path) -> Result<bool, Error> {
        let request = Request::new(Operation::Exists, path);
        self.begin_read(&request)?;
        match self.names.find(path) {
            Found::File(_) | Found::Directory => Ok(true),
            Found::Free | Found::Nowhere => Ok(false),
            Found::Blocked => Err(wrong(&request, Found::Blocked)),
        }
    }

    pub(super) fn sync_dir(&mut self, dir: &Path) -> Result<(), Error> {
        let request = Request::new(Operation::SyncDir, dir);
        let progress = self.begin_change(&request)?;
        let found = self.names.find(dir);
        match progress {
            Progress::Faulted(Effect::Lost) | Progress::PowerFails => {
                return survived(progress, &request);
            }
            Progress::Faulted(effect) => return Err(request.fault_error(effect)),
            Progress::Normal if found != Found::Directory => return Err(wrong(&request, found)),
            Progress::Normal => {}
        }
        self.names.sync(dir);
        self.collect_all();
        Ok(())
    }

    /// Locks a directory or a file. Creates the file if needed.
    pub(super) fn lock(&mut self, path: &Path) -> Result<Locked, Error> {
        let locked = if self.names.find(path) == Found::Directory {
            self.begin_read(&Request::new(Operation::Lock, path))?;
            Locked::Directory(path.to_owned())
        } else {
            let how = Open { create: Create::Either, access: Access::Buffered };
            Locked::File(self.open(Operation::Lock, path, how)?)
        };
        if !self.locks.insert(locked.clone()) {
            let error = Error::new(Operation::Lock, path, Kind::Locked);
            return Err(error.held_by(Some(std::process::id())));
        }
        if let Locked::File(id) = locked {
            self.inode(id).handles += 1;
        }
        Ok(locked)
    }

    pub(super) fn unlock(&mut self, locked: &Locked) {
        self.locks.remove(locked);
        if let Locked::File(id) = *locked {
            self.inode(id).handles -= 1;
            self.collect(id);
        }
    }
}

/// The error that the operating system returns if a path is missing or of the wrong type.
fn wrong(request: &Request<'_>, found: Found) -> Error {
    match found {
        Found::Free | Found::Nowhere => request.fails_with(Errno::NOENT),
        Found::Directory => request.fails_with(Errno::ISDIR),
        Found::File(_) | Found::Blocked => request.fails_with(Errno::NOTDIR),
    }
}
