//! The example's inputs and its transport: a clock, standard input, and messages over TCP.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use revd_raft::NodeId;

const MESSAGE_BYTES_MAX: u64 = 128 << 20;
const QUEUE_LEN: usize = 1024;
const TICK: Duration = Duration::from_millis(10);

pub(crate) enum Event {
    Tick,
    Message(Vec<u8>),
    Line(String),
}

pub(crate) struct Network {
    events: Receiver<Event>,
    ticked: Instant,
    /// Each peer has a queue and a thread, so that a slow one delays no other.
    peers: BTreeMap<NodeId, SyncSender<Vec<u8>>>,
}

impl Network {
    pub(crate) fn start(id: NodeId) -> io::Result<Self> {
        let listener = TcpListener::bind(format!("127.0.0.1:{id}"))?;
        let (sender, events) = sync_channel(QUEUE_LEN);
        let lines = sender.clone();
        thread::spawn(move || {
            io::stdin().lines().map_while(Result::ok).all(|it| lines.send(Event::Line(it)).is_ok())
        });
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let sender = sender.clone();
                thread::spawn(move || receive(&stream, &sender));
            }
        });
        Ok(Self { events, ticked: Instant::now(), peers: BTreeMap::new() })
    }

    /// Returns the ticks that have elapsed and the events that are ready, which then share one
    /// sync. Unless the member has work left, it first waits for either.
    pub(crate) fn next_events(&mut self, has_backlog: bool) -> Vec<Event> {
        let wait = if has_backlog { Duration::ZERO } else { TICK };
        let first = self.events.recv_timeout(wait.saturating_sub(self.ticked.elapsed())).ok();
        let ticks = self.ticked.elapsed().div_duration_f64(TICK) as u32;
        self.ticked += TICK * ticks;
        let ready = first.into_iter().chain(self.events.try_iter().take(QUEUE_LEN));
        (0..ticks).map(|_| Event::Tick).chain(ready).collect()
    }

    /// Drops the message if the peer's queue is full.
    pub(crate) fn send(&mut self, to: NodeId, message: Vec<u8>) {
        let queue = self.peers.entry(to).or_insert_with(|| {
            let (sender, queue) = sync_channel(QUEUE_LEN);
            thread::spawn(move || {
                let mut stream = None;
                queue.iter().for_each(|it: Vec<u8>| stream = write(stream.take(), to, &it).ok());
            });
            sender
        });
        let _ = queue.try_send(message);
    }
}

/// After an error the message is lost, and the next one opens a new connection.
fn write(stream: Option<TcpStream>, to: NodeId, message: &[u8]) -> io::Result<TcpStream> {
    let mut stream = stream.map_or_else(|| TcpStream::connect(format!("127.0.0.1:{to}")), Ok)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(&[&(message.len() as u64).to_le_bytes(), message].concat())?;
    Ok(stream)
}

/// Reads messages until the connection closes, or a message is incomplete or too long.
fn receive(mut stream: &TcpStream, events: &SyncSender<Event>) -> Option<()> {
    loop {
        let (mut len, mut message) = ([0; 8], Vec::new());
        stream.read_exact(&mut len).ok()?;
        let len = Some(u64::from_le_bytes(len)).filter(|len| *len <= MESSAGE_BYTES_MAX)?;
        stream.take(len).read_to_end(&mut message).ok().filter(|read| *read as u64 == len)?;
        events.send(Event::Message(message)).ok()?;
    }
}
