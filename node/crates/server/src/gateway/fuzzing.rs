//! Entry points for the fuzz target of the JSON mapping.

use super::read;
use super::requests::JsonSplitter;
use super::write::Writer;
use crate::grpc::schema::{MessageId, SCHEMA};

/// The protobuf type of a gateway request or response.
#[derive(Clone, Copy, Debug)]
pub struct MessageType(MessageId);

impl MessageType {
    /// The request and response types of all methods.
    #[must_use]
    pub fn all() -> Vec<Self> {
        SCHEMA
            .methods
            .iter()
            .flat_map(|method| [method.request, method.response])
            .map(Self)
            .collect()
    }

    /// The full protobuf name.
    #[must_use]
    pub fn name(self) -> &'static str {
        &SCHEMA.message(self.0).name
    }

    /// Translates JSON to protobuf.
    #[must_use]
    pub fn to_protobuf(self, json: &[u8]) -> Option<Vec<u8>> {
        let mut message = Vec::new();
        read::message(self.0, json, &mut message).ok().map(|()| message)
    }

    /// Translates protobuf to JSON.
    #[must_use]
    pub fn to_json(self, message: &[u8]) -> Option<Vec<u8>> {
        let mut writer = Writer::new(self.0);
        writer.add(message).ok()?;
        writer.end().ok()?;
        Some(writer.take())
    }
}

/// The JSON values of a request stream that arrives `step` bytes at a time.
#[must_use]
pub fn json_values(stream: &[u8], step: usize) -> Vec<Vec<u8>> {
    let (mut values, mut found) = (JsonSplitter::default(), Vec::new());
    for piece in stream.chunks(step) {
        values.add(piece);
        found.extend(std::iter::from_fn(|| values.next()));
    }
    found.extend(values.take_rest());
    found
}
