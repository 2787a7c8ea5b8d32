//! A gRPC client that calls methods by name. Unlike `revd_client`, it never retries or resumes.

use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use revd_api::RawCodec;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use crate::support::cluster::WAIT_TIMEOUT;

/// How many calls [`Client::pipeline`] keeps in flight.
const PIPELINE_CALLS: usize = 1_000;

const RESPONSE_TIMEOUT: Duration = WAIT_TIMEOUT.saturating_mul(5);

/// The path of `Service/Method`.
pub fn path(method: &str) -> PathAndQuery {
    let package = match method.split_once('/').unwrap().0 {
        "Lock" => "v3lockpb",
        "Election" => "v3electionpb",
        "Migration" | "Tenancy" | "Tokens" => "revdpb",
        "Health" => "grpc.health.v1",
        _ => "etcdserverpb",
    };
    format!("/{package}.{method}").parse().unwrap()
}

#[derive(Clone)]
pub struct Client {
    pub channel: Channel,
    pub token: Option<String>,
}

/// A call in progress.
pub struct Stream {
    requests: Option<mpsc::UnboundedSender<Bytes>>,
    responses: Streaming<Bytes>,
}

impl Client {
    async fn start(&self, method: &str, first: Vec<u8>, is_last: bool) -> Result<Stream, Status> {
        let (requests, receiver) = mpsc::unbounded_channel();
        requests.send(first.into()).unwrap();
        let requests = (!is_last).then_some(requests);
        let mut request = tonic::Request::new(UnboundedReceiverStream::new(receiver));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.unwrap();
        let responses = grpc.streaming(request, path(method), RawCodec).await?.into_inner();
        Ok(Stream { requests, responses })
    }

    async fn unary(&self, method: &str, request: Vec<u8>) -> Result<Bytes, Status> {
        let call = async {
            let mut responses = self.start(method, request, true).await?.responses;
            let response = responses.message().await?.expect("a unary call has a response");
            // Otherwise the server would count the call as cancelled.
            responses.trailers().await?;
            Ok(response)
        };
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
        response.unwrap_or_else(|_| panic!("{method}: no response"))
    }

    pub async fn try_call<R: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        Ok(R::decode(self.unary(method, request.encode_to_vec()).await?).unwrap())
    }

    /// Makes a unary call, which must succeed. `()` stands for any empty or ignored message.
    pub async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> R {
        self.try_call(method, request).await.unwrap_or_else(|status| panic!("{method}: {status}"))
    }

    /// Makes unary calls concurrently on one connection. The responses are in no particular order.
    pub async fn pipeline<R: Message + Default>(
        &self,
        method: &'static str,
        requests: impl IntoIterator<Item = impl Message>,
    ) -> Vec<R> {
        let requests = requests.into_iter().map(|request| request.encode_to_vec()).collect();
        let responses = self.pipeline_encoded(method, requests).await;
        responses.into_iter().map(|response| R::decode(response).unwrap()).collect()
    }

    async fn pipeline_encoded(&self, method: &'static str, requests: Vec<Vec<u8>>) -> Vec<Bytes> {
        let (mut calls, mut responses) = (JoinSet::new(), Vec::new());
        for request in requests {
            if calls.len() == PIPELINE_CALLS {
                responses.push(calls.join_next().await.unwrap().unwrap());
            }
            let client = self.clone();
            calls.spawn(async move {
                let response = client.unary(method, request).await;
                response.unwrap_or_else(|status| panic!("{method}: {status}"))
            });
        }
        responses.extend(calls.join_all().await);
        responses
    }

    /// Starts a call with one request and a stream of responses.
    pub async fn server_stream(&self, method: &str, request: impl Message) -> Stream {
        self.start(method, request.encode_to_vec(), true).await.unwrap()
    }

    /// Starts a call with a stream of requests.
    pub async fn bidi_stream(&self, method: &str, first: impl Message) -> Stream {
        self.start(method, first.encode_to_vec(), false).await.unwrap()
    }

    /// Opens a watch stream and requests watchers, without waiting for them.
    pub async fn request_watchers(
        &self,
        watchers: impl IntoIterator<Item = pb::WatchCreateRequest>,
    ) -> Stream {
        let stream = self.bidi_stream("Watch/Watch", ()).await;
        watchers.into_iter().for_each(|it| stream.send_watch(RequestUnion::CreateRequest(it)));
        stream
    }

    /// Opens a watch stream, and waits until it has these watchers.
    pub async fn watch(
        &self,
        watchers: impl ExactSizeIterator<Item = pb::WatchCreateRequest>,
    ) -> Stream {
        let count = watchers.len();
        let mut stream = self.request_watchers(watchers).await;
        for _ in 0..count {
            let response: pb::WatchResponse = stream.next().await.unwrap();
            assert!(response.created && !response.canceled, "{response:?}");
        }
        stream
    }
}

impl Stream {
    pub fn send(&self, request: impl Message) {
        self.requests.as_ref().unwrap().send(request.encode_to_vec().into()).unwrap();
    }

    pub fn send_watch(&self, request: RequestUnion) {
        self.send(pb::WatchRequest { request_union: Some(request) });
    }

    pub async fn next<R: Message + Default>(&mut self) -> Option<R> {
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, self.responses.message()).await;
        Some(R::decode(response.expect("no response").unwrap()?).unwrap())
    }

    /// Requests a progress notification, and returns its revision.
    pub async fn progress(&mut self) -> i64 {
        self.send_watch(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        let response: pb::WatchResponse = self.next().await.unwrap();
        assert_eq!((response.watch_id, response.canceled), (-1, false));
        response.header.unwrap().revision
    }

    /// Reads watch responses until they have had exactly `count` events. Returns the last event.
    pub async fn events(&mut self, count: usize) -> revd_api::mvccpb::Event {
        let mut received = 0;
        loop {
            let response: pb::WatchResponse = self.next().await.unwrap();
            assert!(!response.canceled, "{response:?}");
            received += response.events.len();
            if received >= count {
                assert_eq!(received, count);
                return Message::decode(response.events.last().unwrap().clone()).unwrap();
            }
        }
    }
}
