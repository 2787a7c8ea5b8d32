//! One codec for all unary calls, so that tonic's client is compiled only once.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_api::RawCodec;
use tonic::Status;
use tonic::codec::{Codec, EncodeBuf, Encoder};

/// Adds encoding to `dyn Message`, which lacks it because [`Message::encode`] is generic.
pub(crate) trait AnyMessage: Message {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: Message> AnyMessage for M {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode(buffer).expect("the buffer grows as needed");
    }
}

/// Encodes any request, and leaves the response encoded.
pub(crate) struct AnyCodec;

impl Codec for AnyCodec {
    type Encode = Arc<dyn AnyMessage>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for AnyCodec {
    type Item = Arc<dyn AnyMessage>;
    type Error = Status;

    fn encode(&mut self, item: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode_into(buffer);
        Ok(())
    }
}
