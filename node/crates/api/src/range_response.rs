//! A hand-written `RangeResponse` that keeps its key-value records encoded.

use std::iter::FusedIterator;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

use crate::etcdserverpb::ResponseHeader;
use crate::mvccpb::KeyValue;

const HEADER: u32 = 1;
const KVS: u32 = 2;
const MORE: u32 = 3;
const COUNT: u32 = 4;

/// The response to a Range request, with its records in encoded form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RangeResponse {
    /// The responding member, and the revision of its store.
    pub header: Option<ResponseHeader>,
    /// The records that were found.
    pub kvs: Kvs,
    /// True if the limit excluded some records.
    pub more: bool,
    /// The number of keys in the range, including those that the limit or the revision filters
    /// excluded.
    pub count: i64,
}

impl Message for RangeResponse {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        if let Some(header) = &self.header {
            encoding::message::encode(HEADER, header, buf);
        }
        buf.put_slice(&self.kvs.0);
        if self.more {
            encoding::bool::encode(MORE, &self.more, buf);
        }
        if self.count != 0 {
            encoding::int64::encode(COUNT, &self.count, buf);
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            HEADER => {
                let header = self.header.get_or_insert_default();
                encoding::message::merge(wire_type, header, buf, ctx)
            }
            KVS => self.kvs.merge(wire_type, buf, ctx),
            MORE => encoding::bool::merge(wire_type, &mut self.more, buf, ctx),
            COUNT => encoding::int64::merge(wire_type, &mut self.count, buf, ctx),
            _ => encoding::skip_field(wire_type, tag, buf, ctx),
        }
    }

    fn encoded_len(&self) -> usize {
        let header = self.header.as_ref();
        let more = if self.more { encoding::bool::encoded_len(MORE, &self.more) } else { 0 };
        let count =
            if self.count == 0 { 0 } else { encoding::int64::encoded_len(COUNT, &self.count) };
        header.map_or(0, |header| encoding::message::encoded_len(HEADER, header))
            + self.kvs.0.len()
            + more
            + count
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The records of a [`RangeResponse`] in wire format: for each record the tag of the field `kvs`,
/// the record's length, and the encoded [`KeyValue`].
///
/// Decoding the response does not check the records. A malformed record is reported only by
/// [`Kvs::iter`] and [`Kvs::decode`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Kvs(Bytes);

impl Kvs {
    /// Wraps encoded records, with their tags and lengths.
    ///
    /// The bytes are sent unchecked. If they are malformed, clients cannot decode the response.
    #[must_use]
    pub const fn from_encoded(records: Bytes) -> Self {
        Self(records)
    }

    /// The records with their tags and lengths.
    #[must_use]
    pub const fn encoded(&self) -> &Bytes {
        &self.0
    }

    /// True if there is no record.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Decodes the records one by one. Keys and values are slices of the encoded records, not
    /// copies.
    #[must_use]
    pub fn iter(&self) -> Records {
        Records(self.0.clone())
    }

    /// Decodes all records.
    ///
    /// # Errors
    ///
    /// If the bytes of a record are not an encoded [`KeyValue`].
    pub fn decode(&self) -> Result<Vec<KeyValue>, DecodeError> {
        self.iter().collect()
    }

    /// Appends the record that starts at `buf`, after its tag.
    fn merge(
        &mut self,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        let mut record = Bytes::new();
        encoding::bytes::merge(wire_type, &mut record, buf, ctx)?;

        // Nothing else holds the buffer while a message is decoded, so it can grow in place.
        // Copying it for each record would take quadratic time.
        let collected = std::mem::take(&mut self.0);
        let mut collected = collected.try_into_mut().unwrap_or_else(|shared| (&shared[..]).into());
        encoding::bytes::encode(KVS, &record, &mut collected);
        self.0 = collected.freeze();
        Ok(())
    }
}

impl<'a> FromIterator<&'a KeyValue> for Kvs {
    fn from_iter<I: IntoIterator<Item = &'a KeyValue>>(records: I) -> Self {
        let mut encoded = BytesMut::new();
        for record in records {
            encoding::message::encode(KVS, record, &mut encoded);
        }
        Self(encoded.freeze())
    }
}

impl IntoIterator for &Kvs {
    type Item = Result<KeyValue, DecodeError>;
    type IntoIter = Records;

    fn into_iter(self) -> Records {
        self.iter()
    }
}

/// An iterator that decodes the records of [`Kvs`]. It stops after the first error.
#[derive(Clone, Debug)]
pub struct Records(Bytes);

impl Records {
    fn decode_next(&mut self) -> Result<KeyValue, DecodeError> {
        let (_, wire_type) = encoding::decode_key(&mut self.0)?;
        let mut record = Bytes::new();
        encoding::bytes::merge(wire_type, &mut record, &mut self.0, DecodeContext::default())?;
        KeyValue::decode(record)
    }
}

impl Iterator for Records {
    type Item = Result<KeyValue, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let record = self.decode_next();
        if record.is_err() {
            self.0.clear();
        }
        Some(record)
    }
}

impl FusedIterator for Records {}
