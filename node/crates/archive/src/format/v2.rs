//! Copies of the v2 store. They lie beside a timeline's segments, because release 0.1.5 could not
//! read segments that had them.

use std::io;

use bytes::Bytes;
use prost::Message;

use super::envelope;
use super::name::Id;
use crate::store::FILE_BYTES_MAX;
use crate::{Archive, Error, Time, Timeline};

#[derive(Clone, PartialEq, Message)]
struct Content {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    nodes: Vec<Bytes>,
}

impl Archive {
    /// Stores the encoded `nodes` of the v2 store as of `time`, and deletes the copies that no
    /// state from `oldest` on needs.
    ///
    /// # Errors
    /// [`Error::Store`], also if they do not fit into a file.
    pub fn write_v2(
        &self,
        timeline: &str,
        (time, oldest): (Time, Option<Time>),
        nodes: Vec<Bytes>,
    ) -> Result<(), Error> {
        let (content, dir) = (Content { nodes }.encode_to_vec(), format!("{timeline}/v2"));
        if content.len() >= FILE_BYTES_MAX / 8 * 7 {
            let why = "the keys of the v2 API exceed 112 MiB; back them up with snapshots";
            return Err(self.failed("write", &dir, io::Error::other(why)));
        }
        self.check_mounted()?;
        let (file, id) = envelope::seal(&self.keys, self.random(), &[&content]);
        self.put(&format!("{dir}/{:020}-{id}", time.unix_ms()), file)?;
        let Some(oldest) = oldest else { return Ok(()) };
        let copies = self.v2_copies(timeline)?;
        let mut expired = copies.iter().rev().filter(|(at, ..)| *at <= oldest.unix_ms()).skip(1);
        expired.try_for_each(|(.., name)| self.delete(name))
    }

    /// The time, ID and name of each copy, oldest first.
    fn v2_copies(&self, timeline: &str) -> Result<Vec<(u64, Id, String)>, Error> {
        let (dir, mut copies) = (format!("{timeline}/v2"), Vec::new());
        let parse = |name: &str| {
            let (time, id) = name.rsplit('/').next()?.split_once('-')?;
            Some((time.parse().ok()?, Id::parse(id)?, name.to_owned()))
        };
        let listed = self.store.list(&dir, "", &mut |name| copies.extend(parse(name)));
        listed.map_err(|error| self.failed("list", &dir, error))?;
        copies.sort_unstable();
        Ok(copies)
    }
}

impl Timeline {
    /// The encoded nodes in the last copy of the v2 store up to `time`, or of all.
    pub(crate) fn read_v2(&self, time: Option<Time>) -> Result<Vec<Bytes>, Error> {
        let (archive, time) = (&self.archive, time.map_or(u64::MAX, Time::unix_ms));
        let copies = archive.v2_copies(&self.name)?;
        let Some((_, id, name)) = copies.iter().rfind(|(at, ..)| *at <= time) else {
            return Ok(Vec::new());
        };
        let content = envelope::open(&archive.keys, name, archive.get(name, *id)?)?;
        Ok(Content::decode(content).map_err(|why| Error::corrupt(name, why.to_string()))?.nodes)
    }
}
