//! The gateway over a websocket, for pages in browsers: each message of the client is a request,
//! each message of the server one JSON object.
//!
//! A browser sends no header fields of a page's choice. So the token comes as a sub-protocol
//! (`Bearer, TOKEN`), or in the cookie `token`, which goes first.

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
use revd_net::closing::DRAIN_TIMEOUT;
use sha1::{Digest, Sha1};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{Gateway, Question, answers, starting};
use crate::grpc::Services;
use crate::http::body::{AnswerBody, Inflow, RequestBody};
use crate::http::upgrade::Upgrade;
use crate::limits::{self, Account, Reservation};
use crate::rpc::errors;
use crate::status::{Code, Status};

/// What a server proves with that it speaks the protocol (RFC 6455, section 1.3).
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The sub-protocol that brings a token.
const BEARER: &str = "Bearer";

/// What is read from a client at a time.
const READ: usize = 4096;

/// How often the longest response is in memory: queued, being sent, and in the socket's write
/// buffer, which grows by doubling and never shrinks.
const RESPONSE_COPIES: usize = 4;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Whether a request asks for a websocket. Some clients ask for other protocols, without need.
pub(crate) fn is_asked(head: &Parts) -> bool {
    let asked = head.headers.get(UPGRADE).map(HeaderValue::as_bytes);
    asked.is_some_and(|name| name.eq_ignore_ascii_case(b"websocket"))
}

impl Gateway {
    /// Goes on with a request as a websocket.
    pub(crate) fn converse(
        self: &Arc<Self>,
        services: Option<&Services>,
        head: &Parts,
        account: Account,
        upgrade: Upgrade,
    ) -> Response<AnswerBody> {
        let accepted = self.accept(services, head, account, upgrade);
        accepted.unwrap_or_else(|status| answers::refused(&status))
    }

    fn accept(
        self: &Arc<Self>,
        services: Option<&Services>,
        head: &Parts,
        account: Account,
        upgrade: Upgrade,
    ) -> Result<Response<AnswerBody>, Status> {
        let (mut request, ()) = Request::new(()).into_parts();
        (request.method, request.uri) = (Method::POST, head.uri.clone());
        request.headers.extend(token(&head.headers).map(|token| (AUTHORIZATION, token)));
        let takes_stream = self.route(&request)?.method.takes_stream;
        let services = services.ok_or_else(starting)?.clone();
        let is_known = head.headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|known| known == "13");
        let key = head.headers.get(SEC_WEBSOCKET_KEY).filter(|_| is_known).ok_or_else(|| {
            let text = "a websocket needs Sec-WebSocket-Version: 13 and a Sec-WebSocket-Key";
            Status::new(Code::InvalidArgument, text)
        })?;
        let proof = STANDARD.encode(Sha1::digest([key.as_bytes(), GUID].concat()));

        let charge = account.charge(2 * limits::WEBSOCKET_MESSAGE).map_err(errors::exhausted)?;
        let gateway = Arc::clone(self);
        upgrade.serve(move |stream| async move {
            let _charge = charge;
            let config = WebSocketConfig::default()
                .read_buffer_size(READ)
                .write_buffer_size(0)
                .max_message_size(Some(limits::WEBSOCKET_MESSAGE))
                .max_frame_size(Some(limits::WEBSOCKET_MESSAGE));
            let mut socket = Socket::from_raw_socket(stream, Role::Server, Some(config)).await;
            let inflow = Inflow::default();
            let body = RequestBody::Inflow(inflow.clone());
            let question = Question { body, account: account.clone(), held: None };
            let (texts, answers) = mpsc::channel(1);
            let answer = async {
                let answer = gateway.answer(Some(&services), &request, question).await;
                let mut reservation = Reservation::new(&account);
                tell(answer, &mut reservation, texts).await;
                pending().await
            };
            let frame = tokio::select! {
                // First it takes requests, and then there is room for more.
                biased;
                frame = answer => frame,
                frame = talk(&mut socket, &inflow, takes_stream, answers) => frame,
            };
            // The call has been dropped, so a client that is slow to close holds no watch or lock.
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, close(socket, frame)).await;
        });

        let mut answer = Response::new(AnswerBody::from(Full::default()));
        *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let fields = answer.headers_mut();
        fields.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        fields.insert(UPGRADE, HeaderValue::from_static("websocket"));
        let proof = HeaderValue::from_str(&proof).expect("base64 is fit for a header");
        fields.insert(SEC_WEBSOCKET_ACCEPT, proof);
        if protocols(&head.headers).any(|protocol| protocol == BEARER) {
            fields.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
        }
        Ok(answer)
    }
}

/// The sub-protocols that the client offers.
fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let fields = headers.get_all(SEC_WEBSOCKET_PROTOCOL).into_iter();
    fields.filter_map(|field| field.to_str().ok()).flat_map(|field| field.split(',')).map(str::trim)
}

/// The token of the client.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookies = headers.get_all(COOKIE).into_iter().filter_map(|field| field.to_str().ok());
    let mut cookies = cookies.flat_map(|field| field.split(';'));
    let cookie = cookies.find_map(|cookie| cookie.trim().strip_prefix("token="));
    let protocol = || protocols(headers).skip_while(|protocol| *protocol != BEARER).nth(1);
    HeaderValue::from_str(cookie.or_else(protocol)?).ok()
}

/// Sends an answer as texts, one for each line.
async fn tell(
    answer: Response<AnswerBody>,
    reservation: &mut Reservation,
    texts: mpsc::Sender<String>,
) {
    let (mut body, mut text, mut longest) = (answer.into_body(), Vec::new(), 0);
    while texts.reserve().await.is_ok()
        && let Some(Ok(piece)) = body.frame().await
    {
        let piece = piece.into_data().unwrap_or_default();
        longest = longest.max(text.len() + piece.len());
        if reservation.resize(RESPONSE_COPIES * longest).is_err() {
            return;
        }
        text.extend_from_slice(&piece);
        if text.last() == Some(&b'\n') {
            text.pop();
            let line = String::from_utf8(std::mem::take(&mut text)).expect("JSON is text");
            if texts.send(line).await.is_err() {
                return;
            }
        }
    }
    if !text.is_empty() {
        // An error means that the client has gone.
        let _ = texts.send(String::from_utf8(text).expect("JSON is text")).await;
    }
}

/// Passes messages on in both directions, until one side has said all. Returns the Close frame to
/// send, unless the client has sent one first.
async fn talk(
    socket: &mut Socket,
    inflow: &Inflow,
    takes_stream: bool,
    mut answers: mpsc::Receiver<String>,
) -> Option<CloseFrame> {
    loop {
        let has_room = poll_fn(|cx| {
            inflow.taken(cx.waker());
            if inflow.held() == 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        let next = async {
            has_room.await;
            socket.next().await
        };
        let ended = tokio::select! {
            message = next => match message {
                Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => {
                    inflow.receive(&message.into_data(), !takes_stream);
                    Ok(())
                }
                Some(Ok(Message::Close(_))) | None => return None,
                // Otherwise pongs would pile up for a client that pings and does not read.
                Some(Ok(Message::Ping(_))) => socket.flush().await,
                Some(Ok(_)) => Ok(()),
                Some(Err(error)) => Err(error),
            },
            answer = answers.recv() => match answer {
                Some(answer) => socket.send(Message::text(answer)).await,
                None => return Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }),
            },
        };
        if let Err(error) = ended {
            tracing::debug!(error = %error, "a websocket ends");
            return close_frame(&error);
        }
    }
}

/// The Close frame that reports an error, if the client has caused it.
fn close_frame(error: &Error) -> Option<CloseFrame> {
    let (code, reason) = match error {
        Error::Capacity(_) => (
            CloseCode::Size,
            format!("a request may have {} bytes here", limits::WEBSOCKET_MESSAGE),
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
