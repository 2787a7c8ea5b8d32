//! Encodes a batch of watch events once per distinct set of watcher options, and shares the bytes
//! between watchers.

use bytes::{BufMut, Bytes, BytesMut};
use prost::{DecodeError, Message as _};
use revd_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request,
};
use revd_api::mvccpb::{Event, event::EventType};
use revd_http2::grpc::{PREFIX_BYTES, encode_prefix};

use crate::grpc::namespace::Namespace;
use crate::grpc::work::{self, UNIT_BYTES, pace};

/// The protobuf field numbers of `WatchResponse`.
const HEADER: u32 = 1;
const WATCH_ID: u32 = 2;
const EVENTS: u32 = 11;

/// An encoded response for one watcher. All but the watch ID may be shared with other watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    watch_id: i64,
    /// The encoded response without its `watch_id`.
    rest: Bytes,
    /// The size of the buffer of which `rest` is a part.
    held_bytes: usize,
    /// The header's revision if the response has events, and otherwise 0.
    events_revision: i64,
}

impl Message {
    /// Encodes a response without events.
    pub(super) fn of(response: &WatchResponse) -> Self {
        let rest = WatchResponse { watch_id: 0, ..response.clone() }.encode_to_vec();
        let (watch_id, held_bytes) = (response.watch_id, rest.len());
        Self { watch_id, held_bytes, rest: rest.into(), events_revision: 0 }
    }

    /// The same response for another watcher.
    pub(super) fn to(&self, watch_id: i64) -> Self {
        Self { watch_id, ..self.clone() }
    }

    pub(super) const fn watch_id(&self) -> i64 {
        self.watch_id
    }

    pub(super) const fn events_revision(&self) -> i64 {
        self.events_revision
    }

    /// The memory that the message keeps allocated, regardless of sharing.
    pub(super) const fn held_bytes(&self) -> usize {
        self.held_bytes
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

    /// The options that affect the encoding.
    const fn of_events(self) -> Self {
        Self { progress: false, ..self }
    }

    fn encode(self, event: &Event, buffer: &mut Vec<u8>) {
        let is_hidden = match event.r#type() {
            EventType::Put => self.without_puts,
            EventType::Delete => self.without_deletes,
        };
        if !is_hidden {
            let prev_kv = event.prev_kv.as_ref().filter(|_| self.prev_kv).cloned();
            let event = Event { r#type: event.r#type, kv: event.kv.clone(), prev_kv };
            prost::encoding::message::encode(EVENTS, &event, buffer);
        }
    }
}

/// The events of one or more whole revisions, in revision order.
pub(super) struct Batch {
    /// The server's header, with the revision of the last event. Clients resume after a header's
    /// revision, and that of the server can be too high: a fragment has the revision of the whole
    /// response, and etcd puts its newest revision on each part of a catch-up.
    header: ResponseHeader,
    events: Vec<Event>,
    encodings: Vec<Encoding>,
}

/// A batch, encoded for one set of options.
struct Encoding {
    options: EventOptions,
    /// The events and then the header, so that the bytes from any event on are a response.
    bytes: Bytes,
    /// The position in `bytes` of each event, even if it is filtered out, and of the header.
    offsets: Vec<usize>,
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |record| record.mod_revision)
}

impl Batch {
    /// Appends the events of a response to `partial`, and takes the revisions that are complete.
    pub(super) async fn decode(
        response: &mut WatchResponse,
        partial: &mut Vec<Event>,
        namespace: &Namespace,
    ) -> Result<Option<Self>, DecodeError> {
        for encoded in std::mem::take(&mut response.events) {
            let mut event = Event::decode(encoded)?;
            namespace.strip_event(&mut event);
            partial.push(event);
            work::add(1);
            pace().await;
        }
        let events = match response.fragment {
            true => take_before_last_revision(partial),
            false => std::mem::take(partial),
        };
        let Some(revision) = events.last().map(revision) else { return Ok(None) };
        let header = ResponseHeader { revision, ..response.header.unwrap_or_default() };
        Ok(Some(Self { header, events, encodings: Vec::new() }))
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn first_revision(&self) -> i64 {
        self.events.first().map_or(0, revision)
    }

    pub(super) const fn last_revision(&self) -> i64 {
        self.header.revision
    }

    fn encoding(&self, options: EventOptions) -> Option<&Encoding> {
        self.encodings.iter().find(|encoding| encoding.options == options.of_events())
    }

    pub(super) fn is_encoded(&self, options: EventOptions) -> bool {
        self.encoding(options).is_some()
    }

    /// Encodes the batch for all watchers with these options, wherever they start.
    pub(super) async fn encode(&mut self, options: EventOptions) {
        let (mut bytes, mut offsets) = (Vec::new(), Vec::with_capacity(self.events.len() + 1));
        for event in &self.events {
            let offset = bytes.len();
            offsets.push(offset);
            options.encode(event, &mut bytes);
            work::add(1 + (bytes.len() - offset) / UNIT_BYTES);
            pace().await;
        }
        offsets.push(bytes.len());
        bytes.reserve_exact(prost::encoding::message::encoded_len(HEADER, &self.header));
        prost::encoding::message::encode(HEADER, &self.header, &mut bytes);
        let bytes = bytes.into_boxed_slice().into();
        self.encodings.push(Encoding { options: options.of_events(), bytes, offsets });
    }

    /// The message for a watcher that starts at revision `from`; `None` if no event matches.
    pub(super) fn message(
        &self,
        watch_id: i64,
        from: i64,
        options: EventOptions,
    ) -> Option<Message> {
        let Encoding { bytes, offsets, .. } =
            self.encoding(options).expect("the caller has encoded the batch");
        let start = offsets[self.events.partition_point(|event| revision(event) < from)];
        let message = || Message {
            watch_id,
            rest: bytes.slice(start..),
            held_bytes: bytes.len(),
            events_revision: self.header.revision,
        };
        (start < offsets[self.events.len()]).then(message)
    }

    /// Drops the events in steps.
    pub(super) async fn discard(mut self) {
        while self.events.pop().is_some() {
            work::add(1);
            pace().await;
        }
    }
}

/// Takes all events but those of the last revision, which may continue in the next fragment.
fn take_before_last_revision(events: &mut Vec<Event>) -> Vec<Event> {
    let last = events.last().map_or(0, revision);
    match events.partition_point(|event| revision(event) < last) {
        // Without this, each fragment of a large revision would copy all earlier ones.
        0 => Vec::new(),
        first => {
            let rest = events.split_off(first);
            work::add(rest.len() * size_of::<Event>() / UNIT_BYTES);
            std::mem::replace(events, rest)
        }
    }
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

    fn events() -> Vec<Event> {
        vec![event(EventType::Put, 4), event(EventType::Put, 5), event(EventType::Delete, 5)]
    }

    async fn batch(options: EventOptions) -> Batch {
        let events = events().iter().map(|event| event.encode_to_vec().into()).collect();
        let mut response = WatchResponse { events, ..Default::default() };
        let mut batch = Batch::decode(&mut response, &mut Vec::new(), &Namespace::default())
            .await
            .unwrap()
            .unwrap();
        assert!(!batch.is_encoded(options));
        batch.encode(options).await;
        batch
    }

    async fn message(watch_id: i64, from: i64, options: EventOptions) -> Option<WatchResponse> {
        batch(options).await.message(watch_id, from, options).map(read)
    }

    fn read(message: Message) -> WatchResponse {
        let (first, second) = message.parts();
        let whole = [&first[..], &second[..]].concat();
        assert_eq!(whole[..5], encode_prefix(whole.len() - 5));
        WatchResponse::decode(&whole[5..]).unwrap()
    }

    #[tokio::test]
    async fn each_watcher_gets_events_according_to_its_options() {
        let plain = EventOptions::default();
        assert_eq!(batch(plain).await.first_revision(), 4);
        let all = message(7, 0, plain).await.unwrap();
        assert_eq!((all.watch_id, all.header.unwrap().revision, all.events.len()), (7, 5, 3));
        assert!(all.decode_events().unwrap().iter().all(|event| event.prev_kv.is_none()));

        let options = EventOptions { prev_kv: true, without_puts: true, ..plain };
        let deleted = message(-1, 0, options).await.unwrap().decode_events().unwrap();
        assert_eq!(deleted, [event(EventType::Delete, 5)]);
        assert_eq!(message(0, 5, plain).await.unwrap().events.len(), 2);
        assert_eq!(message(0, 6, plain).await, None);
        let nothing = EventOptions { without_puts: true, without_deletes: true, ..plain };
        assert_eq!(message(0, 0, nothing).await, None);
    }

    #[tokio::test]
    async fn watchers_with_the_same_options_share_the_encoding_wherever_they_start() {
        let options = EventOptions::default();
        let batch = batch(options).await;
        let [one, other] = [4, 5].map(|from| batch.message(1, from, options).unwrap());
        assert_eq!(one.rest.as_ptr_range().end, other.rest.as_ptr_range().end);
        assert_eq!(other.held_bytes(), one.rest.len());
    }

    #[test]
    fn events_are_split_at_revision_boundaries_and_one_revision_is_not_copied() {
        let mut events = events();
        assert_eq!((take_before_last_revision(&mut events).len(), events.len()), (1, 2));
        let address = events.as_ptr();
        assert_eq!((take_before_last_revision(&mut events).len(), events.len()), (0, 2));
        assert_eq!(events.as_ptr(), address);
    }
}
