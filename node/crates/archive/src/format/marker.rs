//! The marker, which says that a location is an archive, and whether that is encrypted.
//!
//! The name holds this information, because a store never changes a file. It starts with a dot, so
//! that release 0.1.2 does not take it for other contents.

use std::io;

use super::envelope;
use super::name::Name;
use crate::{Archive, Error};

const PLAIN: &str = ".revd-archive";
const ENCRYPTED: &str = ".revd-archive-encrypted";
const CONTENT: &str = "This location is an archive of revd. Do not delete this file.\n";

impl Archive {
    fn is_encrypting(&self) -> bool {
        !self.keys.0.is_empty()
    }

    fn marker(&self) -> &'static str {
        if self.is_encrypting() { ENCRYPTED } else { PLAIN }
    }

    fn has(&self, marker: &str) -> Result<bool, Error> {
        Ok(self.get_unverified(marker)?.is_some())
    }

    /// Checks that a member with these keys may write here. `was_used` says that it has used this
    /// location before, and `is_new` that it would start a timeline.
    pub(crate) fn check_location(&self, was_used: bool, is_new: bool) -> Result<(), Error> {
        let (mut has_plain, mut has_encrypted) = (self.has(PLAIN)?, self.has(ENCRYPTED)?);
        if !has_plain && !has_encrypted {
            // Release 0.1.2 wrote no marker.
            let timelines = self.timeline_names()?;
            if timelines.is_empty() && was_used && self.store.is_mounted() {
                return Err(self.unmounted());
            }
            for timeline in timelines {
                let is_encrypted = self.is_encrypted(&timeline)?;
                has_plain |= is_encrypted == Some(false);
                has_encrypted |= is_encrypted == Some(true);
            }
        }
        let why = match (self.is_encrypting(), has_encrypted) {
            (false, true) => "is encrypted; pass its key with --archive-key-file",
            (true, false) if has_plain && is_new => "is not encrypted; omit --archive-key-file",
            _ => return Ok(()),
        };
        let url = self.store.url();
        Err(Error::Invalid(format!("the archive at {url} {why}, or use a new location")))
    }

    /// As [`Archive::check_location`], and creates the marker if there is none.
    pub(crate) fn mark_location(&self, was_used: bool, is_new: bool) -> Result<(), Error> {
        self.check_location(was_used, is_new)?;
        if self.has(self.marker())? {
            return Ok(());
        }
        self.put(self.marker(), CONTENT.into())?;
        // A member with other settings may have done the same meanwhile.
        self.check_location(was_used, is_new)
    }

    /// Keeps a write from going to the directory beneath a mount point.
    pub(super) fn check_mounted(&self) -> Result<(), Error> {
        let is_gone = self.store.is_mounted() && !self.has(self.marker())?;
        if is_gone { Err(self.unmounted()) } else { Ok(()) }
    }

    pub(crate) fn unmounted(&self) -> Error {
        let why = format!(
            "the archive has disappeared; mount its file system, or, to start a new archive \
             there, create the empty file {}",
            self.marker()
        );
        self.failed("find", "", io::Error::other(why))
    }

    /// Reads one file of a timeline. `None` if that is corrupt, or there is none.
    fn is_encrypted(&self, timeline: &str) -> Result<Option<bool>, Error> {
        for dir in ["bases", "changes"] {
            let mut found = None;
            self.list(&format!("{timeline}/{dir}"), "", |name, _| {
                if let Name::Segment(segment) = name {
                    found = Some(segment);
                }
            })?;
            match found.map(|segment| self.get(&segment.name(timeline), segment.id)) {
                None | Some(Err(Error::Corrupt { .. })) => {}
                Some(file) => return Ok(Some(envelope::is_encrypted(&file?))),
            }
        }
        Ok(None)
    }
}
