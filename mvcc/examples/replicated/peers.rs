//! Sends messages to the other members.

use std::collections::HashMap;
use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

const QUEUE_LEN: usize = 256;

/// Each address has a queue and a thread, so that a slow peer delays no other.
#[derive(Default)]
pub(crate) struct Peers(HashMap<String, SyncSender<Vec<u8>>>);

impl Peers {
    /// Drops the message if the peer's queue is full.
    pub(crate) fn send(&mut self, address: &str, message: Vec<u8>) {
        let queue = self.0.entry(address.to_owned()).or_insert_with(|| {
            let ((sender, queue), to) = (sync_channel::<Vec<u8>>(QUEUE_LEN), address.to_owned());
            thread::spawn(move || {
                queue.iter().fold(None, |stream, it| write(stream, &to, &it).ok())
            });
            sender
        });
        let _ = queue.try_send(message);
    }
}

/// After an error the message is lost, and the next one opens a new connection.
fn write(stream: Option<TcpStream>, to: &str, message: &[u8]) -> io::Result<TcpStream> {
    let mut stream = stream.map_or_else(|| TcpStream::connect(to), Ok)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(&[&(message.len() as u64).to_be_bytes(), message].concat())?;
    Ok(stream)
}
