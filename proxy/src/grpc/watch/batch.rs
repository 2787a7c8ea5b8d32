//! Encodes a batch of watch events once per distinct set of watcher options, and shares the bytes
//! between watchers.

use std::collections::HashMap;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use revd_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request,
};
use revd_api::mvccpb::{Event, event::EventType};
use revd_http2::grpc::{PREFIX_BYTES, encode_prefix};

/// The protobuf field number of `WatchResponse.watch_id`.
const WATCH_ID: u32 = 2;

/// An encoded response for one watcher. All but the watch ID may be shared with other watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    watch_id: i64,
    /// The encoded response without its `watch_id`.
    rest: Bytes,
}

impl Message {
    /// Encodes a response that is not shared.
    pub(super) fn of(response: &WatchResponse) -> Self {
        let watch_id = response.watch_id;
        let rest = WatchResponse { watch_id: 0, ..response.clone() };
        Self { watch_id, rest: rest.encode_to_vec().into() }
    }

    /// The size of the encoded response, regardless of sharing.
    pub(super) const fn len(&self) -> usize {
        self.rest.len()
    }

    /// The gRPC frame in two parts: the length prefix with the watch ID, and the shared rest.
    pub(super) fn parts(self) -> (Bytes, Bytes) {
        let mut id = BytesMut::with_capacity(16);
        id.put_bytes(0, PREFIX_BYTES);
        if self.watch_id != 0 {
            prost::encoding::int64::encode(WATCH_ID, &self.watch_id, &mut id);
        }
        let length = id.len() - PREFIX_BYTES + self.rest.len();
        id[..PREFIX_BYTES].copy_from_slice(&encode_prefix(length));
        (id.freeze(), self.rest)
    }
}

/// A watcher's event filters and options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct EventOptions {
    without_puts: bool,
    without_deletes: bool,
    prev_kv: bool,
    /// Whether the watcher gets periodic progress notifications.
    pub(super) progress: bool,
}

impl EventOptions {
    pub(super) fn of(request: &WatchCreateRequest) -> Self {
        use watch_create_request::FilterType;
        Self {
            without_puts: request.filters().any(|filter| filter == FilterType::Noput),
            without_deletes: request.filters().any(|filter| filter == FilterType::Nodelete),
            prev_kv: request.prev_kv,
            progress: request.progress_notify,
        }
    }

    fn encode(self, event: &Event) -> Option<Bytes> {
        let is_hidden = match event.r#type() {
            EventType::Put => self.without_puts,
            EventType::Delete => self.without_deletes,
        };
        let prev_kv = event.prev_kv.clone().filter(|_| self.prev_kv);
        (!is_hidden).then(|| Event { prev_kv, ..event.clone() }.encode_to_vec().into())
    }
}

/// The events of one server response, in revision order.
pub(super) struct Batch {
    header: Option<ResponseHeader>,
    events: Vec<Event>,
    /// The cached encodings, by options and index of the first event. `None` if no event passes the
    /// filters.
    encoded: HashMap<(EventOptions, usize), Option<Bytes>>,
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |record| record.mod_revision)
}

impl Batch {
    pub(super) fn new(header: Option<ResponseHeader>, events: Vec<Event>) -> Self {
        Self { header, events, encoded: HashMap::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    /// The revisions of the first and the last event.
    pub(super) fn revisions(&self) -> Option<(i64, i64)> {
        Some((revision(self.events.first()?), revision(self.events.last()?)))
    }

    /// The message for a watcher that starts at revision `from`; `None` if no event matches.
    pub(super) fn message(
        &mut self,
        watch_id: i64,
        from: i64,
        options: EventOptions,
    ) -> Option<Message> {
        let first = self.events.partition_point(|event| revision(event) < from);
        let options = EventOptions { progress: false, ..options };
        let rest = self.encoded.entry((options, first)).or_insert_with(|| {
            let events: Vec<Bytes> =
                self.events[first..].iter().filter_map(|event| options.encode(event)).collect();
            let response = WatchResponse { header: self.header, events, ..Default::default() };
            (!response.events.is_empty()).then(|| response.encode_to_vec().into())
        });
        Some(Message { watch_id, rest: rest.clone()? })
    }
}

/// Splits off the events of the last revision, which may continue in the next fragment.
pub(super) fn split_last_revision(events: &mut Vec<Event>) -> Vec<Event> {
    let last = events.last().map_or(0, revision);
    let first = events.partition_point(|event| revision(event) < last);
    events.split_off(first)
}

#[cfg(test)]
mod tests {
    use revd_api::mvccpb::KeyValue;

    use super::*;

    fn event(r#type: EventType, mod_revision: i64) -> Event {
        let record = KeyValue { key: "k".into(), mod_revision, ..Default::default() };
        let prev_kv = Some(KeyValue { mod_revision: mod_revision - 1, ..record.clone() });
        Event { r#type: r#type as i32, kv: Some(record), prev_kv }
    }

    fn batch() -> Batch {
        let events =
            vec![event(EventType::Put, 4), event(EventType::Put, 5), event(EventType::Delete, 5)];
        Batch::new(Some(ResponseHeader { revision: 5, ..Default::default() }), events)
    }

    fn read(message: Message) -> WatchResponse {
        let (first, second) = message.parts();
        let whole = [&first[..], &second[..]].concat();
        assert_eq!(whole[..5], encode_prefix(whole.len() - 5));
        WatchResponse::decode(&whole[5..]).unwrap()
    }

    #[test]
    fn each_watcher_gets_events_according_to_its_options() {
        let mut batch = batch();
        assert_eq!(batch.revisions(), Some((4, 5)));
        let all = read(batch.message(7, 0, EventOptions::default()).unwrap());
        assert_eq!((all.watch_id, all.header.unwrap().revision, all.events.len()), (7, 5, 3));
        assert!(all.decode_events().unwrap().iter().all(|event| event.prev_kv.is_none()));

        let options = EventOptions { prev_kv: true, without_puts: true, ..EventOptions::default() };
        let deleted = read(batch.message(-1, 0, options).unwrap()).decode_events().unwrap();
        assert_eq!(deleted, [event(EventType::Delete, 5)]);
        assert_eq!(read(batch.message(0, 5, EventOptions::default()).unwrap()).events.len(), 2);
        assert_eq!(batch.message(0, 6, EventOptions::default()), None);
        let nothing =
            EventOptions { without_puts: true, without_deletes: true, ..EventOptions::default() };
        assert_eq!(batch.message(0, 0, nothing), None);
    }

    #[test]
    fn watchers_with_the_same_options_share_the_encoding() {
        let mut batch = batch();
        let [one, other] = [1, 2].map(|id| batch.message(id, 0, EventOptions::default()).unwrap());
        assert_eq!(one.rest.as_ptr(), other.rest.as_ptr());
    }

    #[test]
    fn events_are_split_at_revision_boundaries() {
        let mut events = batch().events;
        assert_eq!(split_last_revision(&mut events).len(), 2);
        assert_eq!(split_last_revision(&mut events).len(), 1);
        assert_eq!(split_last_revision(&mut events).len(), 0);
    }
}
