//! The JSON gateway over a websocket, for browsers. Each client message is one request, and each
//! server message is one JSON object.
//!
//! Browsers cannot set headers on a websocket request. The token is therefore taken from the
//! `token` cookie or, if there is none, from the subprotocol list (`Bearer, TOKEN`).

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::SinkExt;
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use revd_mvcc::internal::work;
use revd_net::closing::DRAIN_TIMEOUT;
use sha1::{Digest, Sha1};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{Gateway, GatewayRequest, responses, starting};
use crate::errors;
use crate::grpc::Services;
use crate::limits::{self, Account, Reservation};
use crate::status::{Code, Status};
use crate::transport::body::{BodyBuffer, RequestBody, ResponseBody};
use crate::transport::upgrade::Upgrade;

/// The constant from which `Sec-WebSocket-Accept` is computed (RFC 6455, section 1.3).
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The subprotocol that precedes a token.
const BEARER: &str = "Bearer";

/// The size of one socket read.
const READ_BUFFER_BYTES: usize = 4096;

/// A longer response is sent in fragments, because each frame is copied in one step.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// How many copies of the longest frame may be in memory: one being filled, one queued, and two in
/// the socket's write buffer, which grows by doubling and never shrinks.
const FRAME_COPIES: usize = 4;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

impl Gateway {
    /// Accepts a websocket upgrade, and serves the call over the upgraded connection.
    pub(crate) fn upgrade_to_websocket(
        self: &Arc<Self>,
        services: Option<&Services>,
        head: &Parts,
        account: Account,
        upgrade: Upgrade,
    ) -> Response<ResponseBody> {
        let accepted = self.accept(services, head, account, upgrade);
        accepted.unwrap_or_else(|status| responses::error_response(&status))
    }

    fn accept(
        self: &Arc<Self>,
        services: Option<&Services>,
        head: &Parts,
        account: Account,
        upgrade: Upgrade,
    ) -> Result<Response<ResponseBody>, Status> {
        let (mut request, ()) = Request::new(()).into_parts();
        (request.method, request.uri) = (Method::POST, head.uri.clone());
        request.headers.extend(token(&head.headers).map(|token| (AUTHORIZATION, token)));
        let is_client_streaming = self.route(&request)?.method.is_client_streaming;
        let services = services.ok_or_else(starting)?.clone();
        let is_supported =
            head.headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|known| known == "13");
        let key =
            head.headers.get(SEC_WEBSOCKET_KEY).filter(|_| is_supported).ok_or_else(|| {
                let text = "a websocket needs Sec-WebSocket-Version: 13 and a Sec-WebSocket-Key";
                Status::new(Code::InvalidArgument, text)
            })?;
        let accept_key = STANDARD.encode(Sha1::digest([key.as_bytes(), GUID].concat()));

        let charge = account.charge(2 * limits::WEBSOCKET_MESSAGE).map_err(errors::exhausted)?;
        let gateway = Arc::clone(self);
        upgrade.serve(move |stream| async move {
            let _charge = charge;
            let config = WebSocketConfig::default()
                .read_buffer_size(READ_BUFFER_BYTES)
                .write_buffer_size(0)
                .max_message_size(Some(limits::WEBSOCKET_MESSAGE))
                .max_frame_size(Some(limits::WEBSOCKET_MESSAGE));
            let mut socket = Socket::from_raw_socket(stream, Role::Server, Some(config)).await;
            let requests = BodyBuffer::default();
            let body = RequestBody::BodyBuffer(requests.clone());
            let input = GatewayRequest { body, account: account.clone(), held: None };
            let (sender, frames) = mpsc::channel(1);
            let respond = async {
                let response = gateway.handle(Some(&services), &request, input).await;
                let mut reservation = Reservation::new(&account);
                send_lines(response, &mut reservation, sender).await;
                pending().await
            };
            let frame = tokio::select! {
                // Poll the call first: it consumes requests, which frees capacity for `relay`.
                biased;
                frame = respond => frame,
                frame = relay(&mut socket, &requests, is_client_streaming, frames) => frame,
            };
            // The call has been dropped, so a client that is slow to close holds no watch or lock.
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, close(socket, frame)).await;
        });

        let mut response = Response::new(ResponseBody::from(Full::default()));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let fields = response.headers_mut();
        fields.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        fields.insert(UPGRADE, HeaderValue::from_static("websocket"));
        let accept_key =
            HeaderValue::from_str(&accept_key).expect("base64 text is a valid header value");
        fields.insert(SEC_WEBSOCKET_ACCEPT, accept_key);
        if protocols(&head.headers).any(|protocol| protocol == BEARER) {
            fields.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
        }
        Ok(response)
    }
}

/// The subprotocols that the client offers.
fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let fields = headers.get_all(SEC_WEBSOCKET_PROTOCOL).into_iter();
    fields.filter_map(|field| field.to_str().ok()).flat_map(|field| field.split(',')).map(str::trim)
}

/// The client's auth token, from its cookie or its subprotocols.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookies = headers.get_all(COOKIE).into_iter().filter_map(|field| field.to_str().ok());
    let mut cookies = cookies.flat_map(|field| field.split(';'));
    let cookie = cookies.find_map(|cookie| cookie.trim().strip_prefix("token="));
    let protocol = || protocols(headers).skip_while(|protocol| *protocol != BEARER).nth(1);
    HeaderValue::from_str(cookie.or_else(protocol)?).ok()
}

/// Sends each line of a response body as one text message.
async fn send_lines(
    response: Response<ResponseBody>,
    reservation: &mut Reservation,
    frames: mpsc::Sender<Frame>,
) {
    let (mut body, mut text, mut longest) = (response.into_body(), Vec::new(), 0);
    let mut kind = Data::Text;
    let mut send = |text: &mut Vec<u8>, is_final| {
        let next_kind = if is_final { Data::Text } else { Data::Continue };
        let opcode = OpCode::Data(std::mem::replace(&mut kind, next_kind));
        work::add(2 * text.len() / work::UNIT_BYTES);
        frames.send(Frame::message(std::mem::take(text), opcode, is_final))
    };
    while frames.reserve().await.is_ok()
        && let Some(Ok(chunk)) = body.frame().await
    {
        let mut chunk = chunk.into_data().unwrap_or_default();
        longest = longest.max(text.len() + chunk.len()).min(FRAME_BYTES_MAX);
        if reservation.resize(FRAME_COPIES * longest + chunk.len()).is_err() {
            return;
        }
        while !chunk.is_empty() {
            if text.len() == FRAME_BYTES_MAX && send(&mut text, false).await.is_err() {
                return;
            }
            text.extend_from_slice(&chunk.split_to(chunk.len().min(FRAME_BYTES_MAX - text.len())));
        }
        drop(chunk);
        reservation.resize(FRAME_COPIES * longest).expect("shrinking never fails");
        if text.pop_if(|last| *last == b'\n').is_some() && send(&mut text, true).await.is_err() {
            return;
        }
    }
    if !text.is_empty() {
        // Sending fails only if the client has disconnected.
        let _ = send(&mut text, true).await;
    }
}

/// Relays messages in both directions until one side finishes. Returns the Close frame to send,
/// unless the client has sent one first.
async fn relay(
    socket: &mut Socket,
    requests: &BodyBuffer,
    is_client_streaming: bool,
    mut frames: mpsc::Receiver<Frame>,
) -> Option<CloseFrame> {
    loop {
        let has_capacity = poll_fn(|cx| {
            requests.taken(cx.waker());
            if requests.held() == 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        let next = async {
            has_capacity.await;
            socket.next().await
        };
        let result = tokio::select! {
            message = next => match message {
                Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => {
                    requests.receive(&message.into_data(), !is_client_streaming);
                    Ok(())
                }
                Some(Ok(Message::Close(_))) | None => return None,
                // Otherwise pongs would pile up for a client that pings and does not read.
                Some(Ok(Message::Ping(_))) => socket.flush().await,
                Some(Ok(_)) => Ok(()),
                Some(Err(error)) => Err(error),
            },
            frame = frames.recv() => match frame {
                Some(frame) => socket.send(Message::Frame(frame)).await,
                None => return Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }),
            },
        };
        if let Err(error) = result {
            tracing::debug!(error = %error, "closing a websocket after an error");
            return close_frame(&error);
        }
    }
}

/// The Close frame that reports an error, if the client has caused it.
fn close_frame(error: &Error) -> Option<CloseFrame> {
    let (code, reason) = match error {
        Error::Capacity(_) => (
            CloseCode::Size,
            format!("a websocket message exceeds the limit of {} bytes", limits::WEBSOCKET_MESSAGE),
        ),
        Error::Utf8(_) => (CloseCode::Invalid, "a text message is not valid UTF-8".to_owned()),
        Error::Protocol(_) => (CloseCode::Protocol, "a frame violates RFC 6455".to_owned()),
        _ => return None,
    };
    Some(CloseFrame { code, reason: reason.into() })
}

/// Completes the closing handshake (RFC 6455, section 7.1.2).
async fn close(mut socket: Socket, frame: Option<CloseFrame>) -> Result<(), Error> {
    if frame.is_none() {
        // The library has queued the reply to the client's Close frame.
        return socket.flush().await;
    }
    socket.close(frame).await?;
    while socket.next().await.transpose()?.is_some() {}
    Ok(())
}
