//! The binary encoding of a cluster configuration. All integers are little-endian. In a joint
//! configuration, `outgoing` lists the old voters, and `demoted` lists those of them that become
//! learners afterwards.
//!
//! ```text
//! configuration = version:u8 (1)  flags:u8 (bit 0: leave joint consensus automatically)
//!                 voters  outgoing  learners  demoted
//! each list     = count:u32  id:u64 * count
//! ```
//!
//! The decoder rejects other versions, unknown flags and trailing bytes.

use super::Configuration;
use crate::error::DecodeError;
use crate::number::NodeId;

const VERSION: u8 = 1;
const LEAVES_BY_ITSELF: u8 = 1;

impl Configuration {
    /// Encodes the configuration for [`Configuration::decode`]. The format is stable: it is used on
    /// disk and in snapshots.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let lists = [&self.voters, &self.outgoing, &self.learners, &self.demoted];
        let ids: usize = lists.iter().map(|list| list.len()).sum();
        let mut bytes = Vec::with_capacity(2 + lists.len() * 4 + ids * 8);
        bytes.push(VERSION);
        bytes.push(if self.leaves_by_itself { LEAVES_BY_ITSELF } else { 0 });
        for list in lists {
            let count = u32::try_from(list.len()).expect("a cluster has less than 2^32 members");
            bytes.extend_from_slice(&count.to_le_bytes());
            for id in list {
                bytes.extend_from_slice(&id.0.to_le_bytes());
            }
        }
        bytes
    }

    /// Decodes the output of [`Configuration::encode`].
    ///
    /// # Errors
    /// If the input is truncated or has trailing bytes, its version is unknown, or the
    /// configuration violates an invariant.
    pub fn decode(bytes: &[u8]) -> Result<Configuration, DecodeError> {
        let mut reader = Reader { bytes };
        let [version, flags] = reader.take()?;
        if version != VERSION {
            return Err(DecodeError::Version { expected: VERSION, found: version });
        }
        if flags & !LEAVES_BY_ITSELF != 0 {
            return Err(DecodeError::Flags { found: flags });
        }
        let configuration = Configuration {
            voters: reader.list()?,
            outgoing: reader.list()?,
            learners: reader.list()?,
            demoted: reader.list()?,
            leaves_by_itself: flags & LEAVES_BY_ITSELF != 0,
        };
        if !reader.bytes.is_empty() {
            return Err(DecodeError::Trailing { bytes: reader.bytes.len() });
        }
        configuration.check()?;
        Ok(configuration)
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (head, rest) = self
            .bytes
            .split_first_chunk::<N>()
            .ok_or(DecodeError::Short { needed: N, left: self.bytes.len() })?;
        self.bytes = rest;
        Ok(*head)
    }

    fn list(&mut self) -> Result<Vec<NodeId>, DecodeError> {
        let count = u32::from_le_bytes(self.take()?) as usize;
        // The count may be corrupt, so check it before allocating.
        let needed = count.saturating_mul(8);
        if needed > self.bytes.len() {
            return Err(DecodeError::Short { needed, left: self.bytes.len() });
        }
        (0..count).map(|_| self.take().map(|id| NodeId(u64::from_le_bytes(id)))).collect()
    }
}
