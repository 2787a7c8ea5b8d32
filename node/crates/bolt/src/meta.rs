//! bbolt's meta pages, which hold the root page number and the page count.
//!
//! Pages 0 and 1 each have a meta record after their header. A transaction writes one of the two,
//! so one may be corrupt after a crash. The valid record with the higher transaction ID is used.
//!
//! | offset | field |
//! |---|---|
//! | 0 | u32 magic number, u32 version 2 |
//! | 8 | u32 page size, u32 flags |
//! | 16 | u64 root page, u64 sequence |
//! | 32 | u64 freelist page, or all ones |
//! | 40 | u64 page count |
//! | 48 | u64 transaction ID |
//! | 56 | u64 FNV-1a of the preceding bytes |

use revd_disk::File;

use crate::Error;
use crate::page::{ByteOrder, HEADER_BYTES, META, write_header};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const META_BYTES: usize = 64;
const CHECKSUM_OFFSET: usize = 56;
const NO_FREE_LIST: u64 = u64::MAX;

/// The supported page sizes, as powers of two. A file has the page size of the machine that created
/// it.
const PAGE_SIZE_EXPONENTS: std::ops::RangeInclusive<u32> = 10..=24;

/// The contents of a meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) order: ByteOrder,
    pub(crate) page_size: u32,
    /// The root page of the root bucket, which holds all other buckets.
    pub(crate) root: u64,
    /// The number of pages in the database.
    pub(crate) pages: u64,
    pub(crate) transaction: u64,
}

impl Meta {
    /// Reads both meta pages, and returns the newest valid one.
    pub(crate) fn find(file: &dyn File) -> Result<Self, Error> {
        let first = Self::read_at(file, 0)?;
        let second = match first {
            Some(first) => Self::read_at(file, u64::from(first.page_size))?,
            // Without the first page the page size is unknown, so try each possible offset.
            None => {
                let mut found = None;
                for power in PAGE_SIZE_EXPONENTS {
                    let at = 1 << power;
                    found = Self::read_at(file, at)?.filter(|it| u64::from(it.page_size) == at);
                    if found.is_some() {
                        break;
                    }
                }
                found
            }
        };
        let metas = first.into_iter().chain(second);
        let meta = metas.max_by_key(|meta| meta.transaction).ok_or(Error::NoDatabase)?;
        let (len, needed) = (file.len()?, meta.pages.saturating_mul(meta.page_size.into()));
        if len < needed { Err(Error::Short { len, needed }) } else { Ok(meta) }
    }

    /// Reads the meta page at an offset; `None` if there is no valid one.
    fn read_at(file: &dyn File, at: u64) -> Result<Option<Self>, Error> {
        let mut page = [0; HEADER_BYTES + META_BYTES];
        let read = file.read_at(&mut page, at)?;
        Ok(if read < page.len() { None } else { Self::read(&page[HEADER_BYTES..]) })
    }

    fn read(record: &[u8]) -> Option<Self> {
        let order = match u32::from_le_bytes(record[..4].try_into().ok()?) {
            MAGIC => ByteOrder::Little,
            magic if magic.swap_bytes() == MAGIC => ByteOrder::Big,
            _ => return None,
        };
        let page_size = order.u32(record, 8);
        let is_valid = order.u32(record, 4) == VERSION
            && order.u64(record, CHECKSUM_OFFSET) == checksum(&record[..CHECKSUM_OFFSET])
            && page_size.is_power_of_two()
            && PAGE_SIZE_EXPONENTS.contains(&page_size.ilog2());
        is_valid.then(|| Self {
            order,
            page_size,
            root: order.u64(record, 16),
            pages: order.u64(record, 40),
            transaction: order.u64(record, 48),
        })
    }

    /// Writes a whole meta page. It has no freelist, which etcd rebuilds when it opens the file.
    pub(crate) fn write(&self, out: &mut Vec<u8>, number: u64) {
        let begin = out.len();
        write_header(out, number, META, 0, 0);
        for field in [MAGIC, VERSION, self.page_size, 0] {
            out.extend(field.to_le_bytes());
        }
        for field in [self.root, 0, NO_FREE_LIST, self.pages, self.transaction] {
            out.extend(field.to_le_bytes());
        }
        let sum = checksum(&out[begin + HEADER_BYTES..]);
        out.extend(sum.to_le_bytes());
        out.resize(begin + self.page_size as usize, 0);
    }
}

/// FNV-1a with 64 bits.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
