//! A gRPC client for raw bytes. Requests are encoded messages or invalid data. Responses are
//! decoded with the descriptors of `revd-api`, so that every field, known or not, is compared. The
//! same calls can go through the JSON gateway.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, Value};
use revd_api::RawCodec;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{MetadataKey, MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::differential::gateway::json;
use crate::support::http;

/// Ends a call that hangs. An unoptimized server needs seconds of CPU time for the largest JSON.
pub const CALL_LIMIT: Duration = Duration::from_secs(60);

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(revd_api::FILE_DESCRIPTOR_SET).expect("the set of our own api")
});

/// The fields of a message by their path; what is absent or default has no entry.
pub type Fields = BTreeMap<String, String>;

/// The result of a call, or of reading a stream's next message.
#[derive(Clone, Debug)]
pub enum Response {
    /// A message.
    Message(Fields),
    /// A status other than OK; also the end of a stream.
    Status(Code, String),
    /// Nothing arrived before the timeout.
    Silence,
}

impl Response {
    /// Flattens a message into its fields.
    pub fn message(message: &DynamicMessage) -> Self {
        let mut fields = Fields::new();
        walk("", message, &mut fields);
        Self::Message(fields)
    }

    fn of(result: Result<Bytes, Status>, output: &MessageDescriptor) -> Self {
        match result {
            Ok(bytes) => Self::Message(decode(bytes, output)),
            Err(status) => Self::Status(status.code(), status.message().to_owned()),
        }
    }

    /// The number at a path, 0 when it is absent.
    pub fn number(&self, path: &str) -> i64 {
        match self {
            Self::Message(fields) => fields.get(path).map_or(0, |text| text.parse().unwrap()),
            Self::Status(..) | Self::Silence => 0,
        }
    }

    /// The fields by path. An error or a timeout becomes the single field `status`.
    pub fn fields(&self) -> Fields {
        match self {
            Self::Message(fields) => fields.clone(),
            Self::Status(code, text) => {
                Fields::from([("status".to_owned(), format!("{} {text}", *code as i32))])
            }
            Self::Silence => Fields::from([("status".to_owned(), "silence".to_owned())]),
        }
    }
}

/// The method `package.Service/Method`, if our API has it.
pub fn method_of(method: &str) -> Option<MethodDescriptor> {
    let (service, name) = method.split_once('/')?;
    let service = POOL.get_service_by_name(service)?;
    service.methods().find(|m| m.name() == name)
}

/// The response type of a method.
fn output_of(method: &str) -> Option<MessageDescriptor> {
    method_of(method).map(|method| method.output())
}

fn decode(bytes: Bytes, output: &MessageDescriptor) -> Fields {
    let mut fields = Fields::new();
    match DynamicMessage::decode(output.clone(), bytes) {
        Ok(message) => walk("", &message, &mut fields),
        Err(error) => drop(fields.insert("undecodable".to_owned(), error.to_string())),
    }
    fields
}

fn walk(prefix: &str, message: &DynamicMessage, out: &mut Fields) {
    for (field, value) in message.fields() {
        let path = format!("{prefix}{}", field.name());
        match value {
            Value::List(values) => {
                for (i, value) in values.iter().enumerate() {
                    enter(format!("{path}[{i}]"), value, out);
                }
            }
            value => enter(path, value, out),
        }
    }
    for unknown in message.unknown_fields() {
        out.insert(format!("{prefix}#{}", unknown.number()), format!("{unknown:?}"));
    }
}

fn enter(path: String, value: &Value, out: &mut Fields) {
    match value {
        Value::Message(message) => {
            walk(&format!("{path}."), message, out);
            out.insert(path, "{}".to_owned());
        }
        Value::Bytes(bytes) => drop(out.insert(path, bytes.escape_ascii().to_string())),
        Value::Bool(v) => drop(out.insert(path, v.to_string())),
        Value::I32(v) | Value::EnumNumber(v) => drop(out.insert(path, v.to_string())),
        Value::I64(v) => drop(out.insert(path, v.to_string())),
        Value::U32(v) => drop(out.insert(path, v.to_string())),
        Value::U64(v) => drop(out.insert(path, v.to_string())),
        Value::String(v) => drop(out.insert(path, v.clone())),
        other => drop(out.insert(path, format!("{other:?}"))),
    }
}

/// Metadata of a call: names with values that need not be text.
pub type Metadata<'a> = &'a [(&'static str, &'static [u8])];

fn request<T>(body: T, metadata: Metadata<'_>) -> Request<T> {
    let mut map = MetadataMap::new();
    for (name, value) in metadata {
        map.insert(MetadataKey::from_static(name), MetadataValue::try_from(*value).unwrap());
    }
    let mut request = Request::new(body);
    *request.metadata_mut() = map;
    request
}

/// A connection to one server.
#[derive(Clone)]
pub enum Client {
    /// gRPC.
    Grpc(Channel),
    /// JSON through the gateway: plain requests, and a websocket for each stream.
    Json(http::Client),
}

fn grpc(channel: &Channel) -> tonic::client::Grpc<Channel> {
    tonic::client::Grpc::new(channel.clone())
        .max_decoding_message_size(usize::MAX)
        .max_encoding_message_size(usize::MAX)
}

impl Client {
    /// A client of the server at `url`; connects with the first call.
    pub fn new(url: &str) -> Self {
        Self::Grpc(Endpoint::new(url.to_owned()).unwrap().connect_lazy())
    }

    /// Whether a linearizable read succeeds.
    pub async fn is_ready(&self) -> bool {
        // A RangeRequest for the key "a".
        let body = Bytes::from_static(b"\x0a\x01a");
        let method = "etcdserverpb.KV/Range";
        matches!(self.unary(method, body, &[]).await, Response::Message(_))
    }

    /// Makes a unary call.
    pub async fn unary(&self, method: &str, body: Bytes, metadata: Metadata<'_>) -> Response {
        let mut grpc = match self {
            Self::Grpc(channel) => grpc(channel),
            Self::Json(client) => {
                let response = json::unary(client, method, body, metadata);
                return tokio::time::timeout(CALL_LIMIT, response)
                    .await
                    .unwrap_or(Response::Silence);
            }
        };
        let output = output_of(method).unwrap_or_else(|| POOL.all_messages().next().unwrap());
        let path = format!("/{method}").parse().unwrap();
        let call = async {
            grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            grpc.unary(request(body, metadata), path, RawCodec).await.map(|r| r.into_inner())
        };
        match tokio::time::timeout(CALL_LIMIT, call).await {
            Ok(result) => Response::of(result, &output),
            Err(_) => Response::Silence,
        }
    }

    /// Opens a bidirectional stream.
    ///
    /// It runs in its own task, because etcd sends its response headers only with the first
    /// message.
    pub fn open(&self, method: &'static str, metadata: &'static [(&str, &[u8])]) -> Stream {
        let output = output_of(method).unwrap();
        let (requests, outgoing) = mpsc::channel(16);
        let (incoming, responses) = mpsc::channel(16);
        let stream = Stream { requests: Some(requests), responses };
        let mut grpc = match self {
            Self::Grpc(channel) => grpc(channel),
            Self::Json(client) => {
                tokio::spawn(json::stream(client.clone(), method, outgoing, incoming));
                return stream;
            }
        };
        tokio::spawn(async move {
            let path = format!("/{method}").parse().unwrap();
            let opened = async {
                grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
                let outgoing = ReceiverStream::new(outgoing);
                grpc.streaming(request(outgoing, metadata), path, RawCodec).await
            };
            let mut stream = match opened.await {
                Ok(response) => response.into_inner(),
                Err(status) => {
                    let _ = incoming.send(Response::of(Err(status), &output)).await;
                    return;
                }
            };
            loop {
                let next = match stream.message().await {
                    Ok(Some(bytes)) => Ok(bytes),
                    Ok(None) => Err(Status::ok("")),
                    Err(status) => Err(status),
                };
                let is_last = next.is_err();
                let sent = incoming.send(Response::of(next, &output)).await;
                if is_last || sent.is_err() {
                    return;
                }
            }
        });
        stream
    }
}

/// An open stream to one server; dropping it cancels the call.
pub struct Stream {
    requests: Option<mpsc::Sender<Bytes>>,
    responses: mpsc::Receiver<Response>,
}

impl Stream {
    /// Sends one message.
    pub async fn send(&mut self, body: Bytes) {
        // The server may have ended the call. The next read then returns its status.
        let requests = self.requests.as_ref().expect("a stream that was not half-closed");
        let _ = requests.send(body).await;
    }

    /// Closes the client's side.
    pub fn half_close(&mut self) {
        self.requests = None;
    }

    /// The next message or the end, if it comes within `limit`.
    pub async fn next(&mut self, limit: Duration) -> Response {
        match tokio::time::timeout(limit, self.responses.recv()).await {
            Ok(Some(response)) => response,
            Ok(None) => Response::Status(Code::Aborted, "read past the end".to_owned()),
            Err(_) => Response::Silence,
        }
    }
}
