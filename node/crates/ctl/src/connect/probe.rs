//! Finds a responding endpoint before the first request, as Happy Eyeballs (RFC 8305) does.
//!
//! A connection tries its endpoints in turn, so a frozen member at the front would cost each
//! command a whole dial timeout.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::Target;
use crate::output::terminal::note;

/// The head start of an endpoint over the next one.
const STAGGER: Duration = Duration::from_millis(100);

/// The HTTP/2 client preface, including an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The type of the frame with which a server responds.
const SETTINGS: u8 = 4;

/// The index of the first URL to respond. A single URL leaves no choice, so it is not probed.
pub(super) async fn first_to_respond(target: &Target, urls: &[String]) -> Option<usize> {
    if urls.len() < 2 {
        return None;
    }
    // If no endpoint responds, the request still takes its own time to fail and to find the causes.
    let limit = target.dial_timeout.min(target.request_timeout) / 2;
    let stagger = STAGGER.min(limit.div_f64(urls.len() as f64));
    let race = async {
        let (mut waiting, mut running) = (0..urls.len(), FuturesUnordered::new());
        loop {
            if let Some(index) = waiting.next() {
                running.push(probe(target, &urls[index], index));
            }
            match timeout(stagger, running.next()).await {
                Ok(Some(Some(index))) => return Some(index),
                Ok(None) => return None,
                Ok(Some(None)) | Err(_) => {}
            }
        }
    };
    timeout(limit, race).await.ok().flatten()
}

/// Returns `index` if the server responds.
async fn probe(target: &Target, url: &str, index: usize) -> Option<usize> {
    let result = exchange_prefaces(target, url).await;
    match &result {
        _ if !target.is_verbose => {}
        Ok(()) => note(format_args!("{url} is the first endpoint to respond")),
        Err(error) => note(format_args!("cannot connect to {url}: {error}")),
    }
    result.is_ok().then_some(index)
}

/// The kernel accepts connections for a frozen process, so connecting alone proves nothing.
async fn exchange_prefaces(target: &Target, url: &str) -> io::Result<()> {
    let mut stream = target.dialler.dial(url).await?;
    stream.write_all(PREFACE).await?;
    stream.flush().await?;
    let mut header = [0; 9];
    stream.read_exact(&mut header).await?;
    // The server has responded, whether or not the connection closes cleanly.
    drop(stream.shutdown().await);
    match header {
        [0, _, _, SETTINGS, ..] => Ok(()),
        _ => Err(io::Error::other("the response is not HTTP/2")),
    }
}
