//! The OTLP protobuf messages for trace export, and the conversion of finished calls into spans.
//! Fields that revd never sets are omitted.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use revd_member::trace::Stage;

use super::{DescribedRequest, FinishedCall, random};
use crate::status::Code;

/// `ExportTraceServiceRequest`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Request {
    #[prost(message, repeated, tag = "1")]
    pub(super) resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    pub(super) resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub(super) scope_spans: Vec<ScopeSpans>,
}

/// The entity that produced the spans.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub(super) attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    pub(super) scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    pub(super) spans: Vec<Span>,
}

/// `InstrumentationScope`: the library that produced the spans.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Scope {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) version: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Span {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) trace_id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) span_id: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) parent_span_id: Bytes,
    #[prost(string, tag = "5")]
    pub(super) name: String,
    #[prost(int32, tag = "6")]
    pub(super) kind: i32,
    #[prost(fixed64, tag = "7")]
    pub(super) start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    pub(super) end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    pub(super) attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    pub(super) status: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Status {
    #[prost(int32, tag = "3")]
    pub(super) code: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(message, optional, tag = "2")]
    pub(super) value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 2, 3")]
    pub(super) value: Option<Value>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Value {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bool, tag = "2")]
    Flag(bool),
    #[prost(int64, tag = "3")]
    Number(i64),
}

/// The `SpanKind` values in use.
const INTERNAL: i32 = 1;
const SERVER: i32 = 2;

/// `STATUS_CODE_ERROR`.
const ERROR: i32 = 2;

impl KeyValue {
    pub(super) fn new(key: &str, value: Value) -> Self {
        Self { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
    }

    pub(super) fn text(key: &str, text: impl Into<String>) -> Self {
        Self::new(key, Value::Text(text.into()))
    }
}

impl Request {
    /// Builds an export request with the spans of these calls.
    pub(super) fn new(resource: Resource, calls: Vec<FinishedCall>) -> Self {
        let (now, clock) = (Instant::now(), SystemTime::now());
        let clock = clock.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        let time = |at: Instant| clock - now.saturating_duration_since(at).as_nanos() as u64;
        let spans = calls.into_iter().flat_map(|call| spans(call, &time)).collect();
        let scope = Scope { name: "revd".into(), version: env!("CARGO_PKG_VERSION").into() };
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans }];
        let resource = Some(resource);
        Self { resource_spans: vec![ResourceSpans { resource, scope_spans }] }
    }
}

/// The spans of one call: the gRPC method, the operation, and its stages. `time` converts an
/// instant to Unix nanoseconds.
fn spans(call: FinishedCall, time: &impl Fn(Instant) -> u64) -> Vec<Span> {
    let FinishedCall { context, method, started, ended, code, request, stages } = call;
    let span = |parent: u64, name: &str, started, ended| Span {
        trace_id: Bytes::copy_from_slice(&context.trace.to_be_bytes()),
        span_id: id(random()),
        parent_span_id: id(parent),
        name: name.to_owned(),
        kind: INTERNAL,
        start_time_unix_nano: time(started),
        end_time_unix_nano: time(ended),
        ..Span::default()
    };
    let name = format!("{}/{}", method.service, method.name);
    let mut root = span(context.parent, &name, started, ended);
    root.kind = SERVER;
    root.attributes = vec![
        KeyValue::text("rpc.system.name", "grpc"),
        KeyValue::text("rpc.method", name),
        KeyValue::text("rpc.response.status_code", name_of(code)),
    ];
    root.status = is_server_error(code).then_some(Status { code: ERROR });
    let mut all = vec![root];
    if let Some(DescribedRequest { name, started, attributes }) = request {
        let parent = number(&all[0].span_id);
        all.push(Span { attributes, ..span(parent, name, started, ended) });
    }
    let parent = all.last().map_or(0, |last| number(&last.span_id));
    let stage = |stage: Stage| span(parent, stage.name, stage.begun, stage.ended);
    all.extend(stages.into_iter().map(stage));
    all
}

/// Encodes a span id. 0 means no span, and encodes as empty.
fn id(number: u64) -> Bytes {
    if number == 0 { Bytes::new() } else { Bytes::copy_from_slice(&number.to_be_bytes()) }
}

fn number(id: &[u8]) -> u64 {
    id.try_into().map_or(0, u64::from_be_bytes)
}

/// The name of a code in the gRPC specification, such as `OUT_OF_RANGE`.
fn name_of(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "CANCELLED".to_owned(),
        _ => {
            let mut name = String::new();
            for letter in code.text().chars() {
                if letter.is_uppercase() && !name.is_empty() {
                    name.push('_');
                }
                name.push(letter.to_ascii_uppercase());
            }
            name
        }
    }
}

/// Whether a code indicates a server error rather than a bad request.
const fn is_server_error(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}
