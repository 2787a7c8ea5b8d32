//! Puts to the server's JSON gateway (`POST /v3/kv/put`), one at a time, over one persistent
//! HTTP/1.1 connection.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::generator::{Outcome, closed_loop};
use crate::interrupt::block_on;
use crate::workloads::keys::{Load, incompressible};

/// Runs a load of puts by one client on this thread.
///
/// # Errors
/// If the connection or a call fails.
pub fn puts(address: &str, load: Load) -> Result<Outcome, String> {
    assert_eq!(load.clients, 1, "there is one client");
    let stream = TcpStream::connect(address);
    let stream = stream.map_err(|e| format!("cannot connect to {address}: {e}"))?;
    stream.set_nodelay(true).map_err(|e| e.to_string())?;
    let mut stream = BufReader::new(stream);
    let value = STANDARD.encode(incompressible(load.value_bytes));
    // Blocking I/O delays nothing, because the runtime has no other task.
    let client = async move |n| {
        let key = STANDARD.encode(load.key(n));
        let body = format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}");
        put(&mut stream, &body).map_err(|e| format!("a put with JSON failed: {e}"))
    };
    block_on(closed_loop(load.total, load.duration, [client]))
}

fn put(stream: &mut BufReader<TcpStream>, body: &str) -> std::io::Result<()> {
    let length = body.len();
    let head = format!("POST /v3/kv/put HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n");
    stream.get_mut().write_all((head + body).as_bytes())?;
    let (mut status, mut length) = (String::new(), 0);
    stream.read_line(&mut status)?;
    loop {
        let mut field = String::new();
        stream.read_line(&mut field)?;
        let field = field.trim_end().to_ascii_lowercase();
        if field.is_empty() {
            break;
        }
        if let Some(value) = field.strip_prefix("content-length:") {
            length = value.trim().parse().map_err(std::io::Error::other)?;
        }
    }
    let mut response = vec![0; length];
    stream.read_exact(&mut response)?;
    match status.starts_with("HTTP/1.1 200 ") {
        true => Ok(()),
        false => Err(std::io::Error::other(String::from_utf8_lossy(&response).into_owned())),
    }
}
