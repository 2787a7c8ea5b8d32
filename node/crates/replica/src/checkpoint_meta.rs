//! Checkpoint metadata: the log position, state hash and Raft configuration of a checkpoint.
//!
//! A checkpoint stores the state and its metadata atomically, so the index always matches the
//! state.
//!
//! `FORMAT.md` has the layout.

use revd_raft::{Configuration, Index, Position, Term};

const FORMAT: u8 = 1;
/// The same layout. Release 0.1.5 would apply writes that exceed a quota, so it must reject this.
const FORMAT_WITH_LIMITS: u8 = 2;
const HEADER_BYTES: usize = 31;

/// How a tree got its state. This determines how to treat a WAL that ends before the tree's last
/// applied entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Origin {
    /// By applying the log. A WAL that ends earlier is corrupt.
    Grown,
    /// By installing a snapshot, with no entry applied since. A WAL that ends earlier predates the
    /// snapshot, and is reset.
    Installed,
    /// Like `Installed`, after a step back in time. The revision jumps if the next entry is a new
    /// leader's. Release 0.1.5 would not do that, and rejects this value.
    Restored,
}

/// The metadata of one checkpoint or snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckpointMeta {
    /// How the tree got its state.
    pub origin: Origin,
    /// Whether the state has quotas or limits.
    pub has_limits: bool,
    /// The last entry applied to the tree.
    pub applied: Position,
    /// The hash function of [`Self::state_hash`]; 0 if there is no hash.
    pub hash_algorithm: u8,
    /// The rolling hash of the state after the last applied entry.
    pub state_hash: u64,
    /// The Raft configuration after the last applied entry.
    pub configuration: Configuration,
}

/// Why checkpoint metadata could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointMetaError {
    /// The length of the metadata does not match its fields.
    #[error("checkpoint metadata has an invalid length of {0} bytes")]
    Short(usize),
    /// This release does not support the metadata's format.
    #[error("checkpoint metadata has format {0}, but this release supports only 1 and 2")]
    Format(u8),
    /// A field has an invalid value.
    #[error("checkpoint metadata has an invalid {0}")]
    Invalid(&'static str),
}

impl CheckpointMeta {
    /// Encodes the metadata.
    pub fn encode(&self) -> Vec<u8> {
        let configuration = self.configuration.encode();
        let mut bytes = Vec::with_capacity(HEADER_BYTES + configuration.len());
        bytes.push(if self.has_limits { FORMAT_WITH_LIMITS } else { FORMAT });
        bytes.push(self.origin as u8);
        bytes.extend_from_slice(&self.applied.index.0.to_le_bytes());
        bytes.extend_from_slice(&self.applied.term.0.to_le_bytes());
        bytes.push(self.hash_algorithm);
        bytes.extend_from_slice(&self.state_hash.to_le_bytes());
        bytes.extend_from_slice(&(configuration.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&configuration);
        bytes
    }

    /// Decodes checkpoint metadata.
    ///
    /// # Errors
    /// [`CheckpointMetaError`] if the bytes are not valid metadata of this format.
    pub fn decode(bytes: &[u8]) -> Result<Self, CheckpointMetaError> {
        let format = *bytes.first().ok_or(CheckpointMetaError::Short(0))?;
        if ![FORMAT, FORMAT_WITH_LIMITS].contains(&format) {
            return Err(CheckpointMetaError::Format(format));
        }
        if bytes.len() < HEADER_BYTES {
            return Err(CheckpointMetaError::Short(bytes.len()));
        }
        let number = |at: usize| {
            u64::from_le_bytes(bytes[at..at + 8].try_into().expect("the slice is 8 bytes long"))
        };
        let origin = match bytes[1] {
            0 => Origin::Grown,
            1 => Origin::Installed,
            2 => Origin::Restored,
            _ => return Err(CheckpointMetaError::Invalid("origin")),
        };
        let length =
            u32::from_le_bytes(bytes[27..31].try_into().expect("the slice is 4 bytes long"))
                as usize;
        if bytes.len() != HEADER_BYTES + length {
            return Err(CheckpointMetaError::Short(bytes.len()));
        }
        let configuration = Configuration::decode(&bytes[HEADER_BYTES..])
            .map_err(|_| CheckpointMetaError::Invalid("configuration"))?;
        Ok(Self {
            origin,
            has_limits: format == FORMAT_WITH_LIMITS,
            applied: Position { index: Index(number(2)), term: Term(number(10)) },
            hash_algorithm: bytes[18],
            state_hash: number(19),
            configuration,
        })
    }
}
