//! Watch events, encoded once and shared by all watchers.

use std::any::Any;
use std::sync::OnceLock;

use bytes::Bytes;

use super::history::History;
use crate::encode::{encode_event, encode_key_value, key_value_len, put_varint};
use crate::error::Fatal;
use crate::events::Change;
use crate::key_value::KeyValueRef;
use crate::work::{self, WorkLimit};

/// The tag of `prev_kv`. It is the last field of an event, so it can be appended to an already
/// encoded one.
const PREV_KV_TAG: u8 = 3 << 3 | 2;

/// Decides whether the events of one poll may use this many bytes in total.
pub(super) type ReserveFn<'a> = &'a mut dyn FnMut(usize) -> bool;

/// Fails with [`Fatal::EventsTooLarge`] unless `reserve` allows `bytes`.
pub(super) fn reserve(reserve: ReserveFn<'_>, revision: i64, bytes: usize) -> Result<(), Fatal> {
    if reserve(bytes) { Ok(()) } else { Err(Fatal::EventsTooLarge { revision, bytes }) }
}

/// The bytes charged per event against a queue's limit, in addition to its encoded size.
const EVENT_OVERHEAD: usize = 128;

/// An event caches its encoding with `prev_kv` only if that is at most twice as long, plus this
/// many bytes. Queue limits do not count that encoding, and a slow stream would keep it in memory.
const SHARED_PREVIOUS_BYTES: usize = 1024;

/// A live change, encoded with and without `prev_kv`.
///
/// It owns copies of all data. The bytes of a [`Change`] may be slices of a whole request, which a
/// slow watcher must not keep in memory.
#[derive(Debug)]
pub(super) struct Event {
    plain: Bytes,
    /// The key, for looking up its previous version; `None` if the event creates the key.
    replaced: Option<Bytes>,
    /// The encoding with `prev_kv`. The first stream that needs it builds it, on its polling
    /// thread.
    with_previous: OnceLock<Bytes>,
}

impl Event {
    /// The approximate memory that [`Event::new`] allocates.
    pub(super) fn memory(change: &Change) -> usize {
        EVENT_OVERHEAD + 2 * change.kv.key.len() + change.kv.value.len()
    }

    pub(super) fn new(change: &Change) -> Event {
        let mut plain = Vec::new();
        encode_event(change.is_put, change.kv.as_ref(), None, &mut plain);
        let is_creation = change.is_put && change.kv.create_revision == change.kv.mod_revision;
        let replaced = (!is_creation).then(|| Bytes::copy_from_slice(&change.kv.key));
        Event { plain: plain.into(), replaced, with_previous: OnceLock::new() }
    }

    pub(super) fn plain(&self) -> Bytes {
        self.plain.clone()
    }

    /// The event with the previous version, or without it if that no longer exists.
    fn with_previous(&self, main: i64, history: &dyn History) -> Result<Bytes, Fatal> {
        let Some(key) = &self.replaced else { return Ok(self.plain()) };
        if let Some(known) = self.with_previous.get() {
            return Ok(known.clone());
        }
        // Two streams may read it at the same time. Both then use the result of the first to
        // finish.
        let read = match history.record_at(key, main - 1)? {
            Some(previous) => append_previous(&self.plain, previous.as_ref()),
            None => self.plain(),
        };
        if read.len() > 2 * self.plain.len() + SHARED_PREVIOUS_BYTES {
            return Ok(read);
        }
        Ok(self.with_previous.get_or_init(|| read).clone())
    }
}

/// The events of one revision that at least one watcher wants.
#[derive(Debug)]
pub(super) struct RevisionEvents {
    pub(super) main: i64,
    /// The events in ascending order of sub.
    events: Box<[Event]>,
    /// The bytes charged against a queue's limit. Previous versions are excluded, because they are
    /// read only when a response is returned.
    pub(super) bytes: usize,
    /// The result of [`QueueBudget::charge`](super::QueueBudget::charge).
    pub(super) charge: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl RevisionEvents {
    pub(super) fn new(main: i64, events: Vec<Event>) -> RevisionEvents {
        let bytes = events.iter().map(|event| event.plain.len() + EVENT_OVERHEAD).sum();
        RevisionEvents { main, events: events.into(), bytes, charge: OnceLock::new() }
    }

    /// The encoded events at `event_indexes`. If `history` is given, they include the previous
    /// versions.
    pub(super) fn encoded(
        &self,
        event_indexes: &[u32],
        history: Option<&dyn History>,
        limit: WorkLimit,
        memory: ReserveFn<'_>,
    ) -> Result<Vec<Bytes>, Fatal> {
        limit.check(event_indexes.len())?;
        work::add(event_indexes.len());
        let events = event_indexes.iter().map(|index| &self.events[*index as usize]);
        let Some(history) = history else {
            reserve(memory, self.main, events.clone().map(|event| event.plain.len()).sum())?;
            return Ok(events.map(Event::plain).collect());
        };
        let (mut encoded, mut bytes) = (Vec::with_capacity(event_indexes.len()), 0);
        for event in events {
            limit.check(1)?;
            let event = event.with_previous(self.main, history)?;
            bytes += event.len();
            reserve(memory, self.main, bytes)?;
            encoded.push(event);
        }
        Ok(encoded)
    }
}

fn append_previous(plain: &[u8], previous: KeyValueRef<'_>) -> Bytes {
    let len = key_value_len(previous);
    let mut out = Vec::with_capacity(plain.len() + 11 + len);
    out.extend_from_slice(plain);
    out.push(PREV_KV_TAG);
    put_varint(len as u64, &mut out);
    encode_key_value(previous, &mut out);
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_value::KeyValue;

    #[test]
    fn appending_the_previous_record_equals_encoding_it_with_the_event() {
        let previous = KeyValue {
            key: Bytes::from_static(b"key"),
            create_revision: 3,
            mod_revision: 9,
            version: 4,
            value: vec![7; 300].into(),
            lease: -5,
        };
        for is_put in [true, false] {
            let kv = KeyValue { mod_revision: 12, ..previous.clone() };
            let (mut plain, mut whole) = (Vec::new(), Vec::new());
            encode_event(is_put, kv.as_ref(), None, &mut plain);
            encode_event(is_put, kv.as_ref(), Some(previous.as_ref()), &mut whole);
            assert_eq!(append_previous(&plain, previous.as_ref()), whole);
        }
    }
}
