//! Zero-copy protobuf decoding of the `KeyValue` and `Event` messages that `encode` writes.
//!
//! Encoded records are exposed in public fields, so the input may be arbitrary. Invalid input
//! yields `None`, never a panic.

use bytes::Bytes;

use crate::encode::take_varint;
use crate::events::Event;
use crate::key_value::KeyValue;

/// The value of a field, by its wire type.
enum Field {
    Varint(i64),
    /// Any length-delimited field: a nested message or plain bytes.
    LengthDelimited(Bytes),
}

/// Consumes the first element of `repeated KeyValue kvs = 2`. `None` at the end.
pub(crate) fn take_record(kvs: &mut Bytes) -> Option<KeyValue> {
    match take_field(kvs)? {
        (2, Field::LengthDelimited(message)) => key_value(message),
        _ => None,
    }
}

/// Decodes an `mvccpb.Event`.
pub(crate) fn event(mut message: Bytes) -> Option<Event> {
    let mut event = Event { is_put: true, kv: KeyValue::default(), prev_kv: None };
    while !message.is_empty() {
        match take_field(&mut message)? {
            (1, Field::Varint(kind)) => event.is_put = kind == 0,
            (2, Field::LengthDelimited(kv)) => event.kv = key_value(kv)?,
            (3, Field::LengthDelimited(kv)) => event.prev_kv = Some(key_value(kv)?),
            _ => {}
        }
    }
    Some(event)
}

fn key_value(mut message: Bytes) -> Option<KeyValue> {
    let mut kv = KeyValue::default();
    while !message.is_empty() {
        match take_field(&mut message)? {
            (1, Field::LengthDelimited(key)) => kv.key = key,
            (2, Field::Varint(revision)) => kv.create_revision = revision,
            (3, Field::Varint(revision)) => kv.mod_revision = revision,
            (4, Field::Varint(version)) => kv.version = version,
            (5, Field::LengthDelimited(value)) => kv.value = value,
            (6, Field::Varint(lease)) => kv.lease = lease,
            _ => {}
        }
    }
    Some(kv)
}

/// Consumes the first field of a message, and returns its number and value.
fn take_field(message: &mut Bytes) -> Option<(u64, Field)> {
    let mut rest = &message[..];
    let tag = take_varint(&mut rest)?;
    // The value (wire type 0) or its length (wire type 2).
    let varint = take_varint(&mut rest)?;
    let begin = message.len() - rest.len();
    let (end, field) = match tag & 7 {
        0 => (begin, Field::Varint(varint as i64)),
        2 => {
            let end = begin.checked_add(usize::try_from(varint).ok()?)?;
            message.get(begin..end)?;
            (end, Field::LengthDelimited(message.slice(begin..end)))
        }
        _ => return None,
    };
    *message = message.slice(end..);
    Some((tag >> 3, field))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::{encode_event, encode_range_element};

    fn kv(lease: i64) -> KeyValue {
        KeyValue {
            key: "key".into(),
            create_revision: 2,
            mod_revision: 300,
            version: 5,
            value: vec![7; 300].into(),
            lease,
        }
    }

    #[test]
    fn an_unknown_field_with_a_long_tag_is_skipped() {
        // Field 16 with the value 1, then version 5.
        let decoded = key_value(Bytes::from_static(&[0x80, 0x01, 1, 0x20, 5]));
        assert_eq!(decoded, Some(KeyValue { version: 5, ..KeyValue::default() }));
    }

    #[test]
    fn records_and_events_round_trip() {
        let mut bytes = Vec::new();
        [kv(0), kv(-1)].iter().for_each(|kv| encode_range_element(kv.as_ref(), &mut bytes));
        let mut bytes = Bytes::from(bytes);
        assert_eq!(take_record(&mut bytes), Some(kv(0)));
        assert_eq!(take_record(&mut bytes), Some(kv(-1)));
        assert_eq!(take_record(&mut bytes), None);

        for (is_put, prev_kv) in [(true, None), (false, Some(kv(3)))] {
            let mut bytes = Vec::new();
            let previous = prev_kv.as_ref().map(KeyValue::as_ref);
            encode_event(is_put, kv(1).as_ref(), previous, &mut bytes);
            assert_eq!(event(bytes.into()), Some(Event { is_put, kv: kv(1), prev_kv }));
        }
    }

    #[test]
    fn corrupt_bytes_do_not_panic() {
        let mut bytes = Vec::new();
        encode_range_element(kv(-1).as_ref(), &mut bytes);
        for len in 0..bytes.len() {
            assert_eq!(take_record(&mut Bytes::copy_from_slice(&bytes[..len])), None);
        }
        for at in 0..20 {
            let mut bytes = bytes.clone();
            bytes[at] ^= 0xff;
            let _ = take_record(&mut bytes.into());
        }
    }
}
