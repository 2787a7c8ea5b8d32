//! Converts finished calls into OpenTelemetry's spans.

use std::time::{Instant, SystemTime};

use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::SpanData;
use revd_member::trace::Stage;

use super::{DescribedRequest, FinishedCall, random};
use crate::status::Code;

/// The spans of these calls.
pub(super) fn of(calls: Vec<FinishedCall>) -> Vec<SpanData> {
    let (now, clock) = (Instant::now(), SystemTime::now());
    let time = |at: Instant| clock - now.saturating_duration_since(at);
    calls.into_iter().flat_map(|call| of_call(call, &time)).collect()
}

/// The spans of one call: the gRPC method, the operation, and its stages.
fn of_call(call: FinishedCall, time: &impl Fn(Instant) -> SystemTime) -> Vec<SpanData> {
    let FinishedCall { context, method, started, ended, code, request, stages } = call;
    let scope =
        InstrumentationScope::builder("revd").with_version(env!("CARGO_PKG_VERSION")).build();
    let span = |parent_span_id: SpanId, name: &str, started, ended| SpanData {
        span_context: SpanContext::new(
            context.trace.into(),
            random().into(),
            TraceFlags::SAMPLED,
            false,
            Default::default(),
        ),
        parent_span_id,
        parent_span_is_remote: false,
        span_kind: SpanKind::Internal,
        name: name.to_owned().into(),
        start_time: time(started),
        end_time: time(ended),
        attributes: Vec::new(),
        dropped_attributes_count: 0,
        events: Default::default(),
        links: Default::default(),
        status: Status::Unset,
        instrumentation_scope: scope.clone(),
    };
    let name = format!("{}/{}", method.service, method.name);
    let mut root = span(context.parent.into(), &name, started, ended);
    root.parent_span_is_remote = context.parent != 0;
    root.span_kind = SpanKind::Server;
    root.attributes = vec![
        KeyValue::new("rpc.system.name", "grpc"),
        KeyValue::new("rpc.method", name),
        KeyValue::new("rpc.response.status_code", name_of(code)),
    ];
    if is_server_error(code) {
        root.status = Status::error("");
    }
    let mut parent = root.span_context.span_id();
    let mut all = vec![root];
    if let Some(DescribedRequest { name, started, attributes }) = request {
        let operation = SpanData { attributes, ..span(parent, name, started, ended) };
        parent = operation.span_context.span_id();
        all.push(operation);
    }
    let stage = |stage: Stage| span(parent, stage.name, stage.begun, stage.ended);
    all.extend(stages.into_iter().map(stage));
    all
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
