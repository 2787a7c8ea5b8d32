//! Sends gRPC calls through the JSON gateway, converting requests to JSON and responses back.
//!
//! Responses must be in exactly the form that the gateway writes.

use std::io;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value,
};
use serde_json::{Map, Value as Json};
use tokio::sync::mpsc::{Receiver, Sender};
use tonic::Code;

use super::PATHS;
use crate::differential::wire::{Metadata, Response, method_of};
use crate::support::http::{Client, Headers, Request, Socket};

/// Makes a unary call.
pub async fn unary(client: &Client, method: &str, body: Bytes, metadata: Metadata<'_>) -> Response {
    let path = PATHS.iter().find(|(_, of)| *of == method).map(|(path, _)| *path);
    let path = path.unwrap_or_else(|| panic!("{method} has no path"));
    let method = method_of(method).expect("a method with a path is in our API");
    let mut request = Request::post(path, text(body, &method));
    request.headers.extend(metadata.iter().map(|(name, value)| {
        (format!("Grpc-Metadata-{name}"), String::from_utf8_lossy(value).into_owned())
    }));
    match client.send(&request).await {
        Ok((_, object)) => response(&object, &method),
        Err(error) => lost(&error),
    }
}

/// Runs a bidirectional stream over a websocket, without metadata.
pub async fn stream(
    client: Client,
    method: &'static str,
    mut requests: Receiver<Bytes>,
    responses: Sender<Response>,
) {
    let (path, _) = PATHS.iter().find(|(_, of)| *of == method).expect("the method has a path");
    let method = method_of(method).expect("a method with a path is in our API");
    let mut socket = match Socket::open(&client.address, path, &Headers::new()).await {
        Ok((_, Some(socket))) => socket,
        Ok((head, None)) => {
            let _ = responses.send(lost(&io::Error::other(format!("{head:?}")))).await;
            return;
        }
        Err(error) => return drop(responses.send(lost(&error)).await),
    };
    loop {
        let next = tokio::select! {
            request = requests.recv() => match request {
                Some(request) => {
                    let _ = socket.send(&text(request, &method)).await;
                    continue;
                }
                // The test has closed the stream, and reads no more responses.
                None => return,
            },
            _ = socket.ready() => socket.next().await,
        };
        let (response, is_last) = match next {
            Ok(Some(object)) => (response(object.as_bytes(), &method), false),
            Ok(None) => (Response::Status(Code::Ok, String::new()), true),
            Err(error) => (lost(&error), true),
        };
        if responses.send(response).await.is_err() || is_last {
            return;
        }
    }
}

/// A request as JSON.
fn text(message: Bytes, method: &MethodDescriptor) -> String {
    let message = DynamicMessage::decode(method.input(), message).expect("a valid message");
    Json::Object(written(&message)).to_string()
}

fn lost(error: &io::Error) -> Response {
    Response::Status(Code::DataLoss, error.to_string())
}

fn response(object: &[u8], method: &MethodDescriptor) -> Response {
    match message(object, &method.output()) {
        Ok(message) => Response::message(&message),
        Err((code, text)) => Response::Status(code, text),
    }
}

/// Parses a JSON object as a message of this type, or as an error status.
fn message(object: &[u8], output: &MessageDescriptor) -> Result<DynamicMessage, (Code, String)> {
    let broken = |what: &str| (Code::DataLoss, format!("{what}: {}", object.escape_ascii()));
    let json = serde_json::from_slice(object).map_err(|_| broken("not JSON"))?;
    let Json::Object(mut fields) = json else { return Err(broken("not an object")) };
    if let Some(Json::Object(result)) = fields.remove("result") {
        fields = result;
    }
    if let (Some(code), Some(text)) = (fields.get("code"), fields.get("message")) {
        let code = code.as_i64().and_then(|code| i32::try_from(code).ok());
        let code = code.ok_or_else(|| broken("no code"))?;
        return Err((Code::from_i32(code), text.as_str().unwrap_or_default().to_owned()));
    }
    read(fields, output).map_err(|what| broken(&what))
}

fn written(message: &DynamicMessage) -> Map<String, Json> {
    let entry = |(field, value): (FieldDescriptor, &Value)| (field.name().to_owned(), write(value));
    message.fields().map(entry).collect()
}

fn write(value: &Value) -> Json {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::I32(value) | Value::EnumNumber(value) => (*value).into(),
        Value::U32(value) => (*value).into(),
        Value::I64(value) => value.to_string().into(),
        Value::U64(value) => value.to_string().into(),
        Value::String(value) => value.as_str().into(),
        Value::Bytes(value) => BASE64_STANDARD.encode(value).into(),
        Value::Message(message) => written(message).into(),
        Value::List(values) => values.iter().map(write).collect(),
        other => panic!("no message of etcd's has a field like {other:?}"),
    }
}

fn read(fields: Map<String, Json>, of: &MessageDescriptor) -> Result<DynamicMessage, String> {
    let mut message = DynamicMessage::new(of.clone());
    for (name, json) in fields {
        let field = of.get_field_by_name(&name);
        let field = field.ok_or_else(|| format!("{} has no field {name}", of.name()))?;
        let value = match json {
            Json::Array(values) if field.is_list() => {
                let values = values.into_iter().map(|value| value_of(value, &field.kind()));
                values.collect::<Option<_>>().map(Value::List)
            }
            json => value_of(json, &field.kind()),
        };
        message.set_field(&field, value.ok_or_else(|| format!("{name} has a wrong form"))?);
    }
    Ok(message)
}

fn value_of(json: Json, kind: &Kind) -> Option<Value> {
    let value = match (kind, json) {
        (Kind::Bool, Json::Bool(value)) => Value::Bool(value),
        (Kind::Int32, Json::Number(value)) => Value::I32(value.as_i64()?.try_into().ok()?),
        (Kind::Uint32, Json::Number(value)) => Value::U32(value.as_u64()?.try_into().ok()?),
        (Kind::Int64, Json::String(value)) => Value::I64(value.parse().ok()?),
        (Kind::Uint64, Json::String(value)) => Value::U64(value.parse().ok()?),
        (Kind::String, Json::String(value)) => Value::String(value),
        (Kind::Bytes, Json::String(value)) => {
            Value::Bytes(BASE64_STANDARD.decode(value).ok()?.into())
        }
        (Kind::Enum(names), Json::String(name)) => {
            Value::EnumNumber(names.get_value_by_name(&name)?.number())
        }
        // An enum value without a name stays a number.
        (Kind::Enum(names), Json::Number(value)) => {
            let number = value.as_i64()?.try_into().ok()?;
            names.get_value(number).is_none().then_some(Value::EnumNumber(number))?
        }
        (Kind::Message(of), Json::Object(fields)) => Value::Message(read(fields, of).ok()?),
        _ => return None,
    };
    Some(value)
}
