//! The example's inputs: a clock, and one TCP port for peers and clients. It authenticates no one,
//! and has a thread for each connection.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::Result;

const LINE_BYTES_MAX: u64 = 2 << 20;
const MESSAGE_BYTES_MAX: u64 = 128 << 20;
const QUEUE_LEN: usize = 256;
const TICK: Duration = Duration::from_millis(10);

pub(crate) enum Event {
    Tick,
    Message(Vec<u8>),
    /// A client's line, and where its response goes.
    Request(String, SyncSender<String>),
}

pub(crate) struct Client {
    pub(crate) stream: TcpStream,
    events: SyncSender<Event>,
}

impl Client {
    pub(crate) fn request(&self, line: &str) -> Result<String> {
        let (sender, response) = sync_channel(1);
        self.events.send(Event::Request(line.to_owned(), sender))?;
        Ok(response.recv()?)
    }
}

pub(crate) struct Network {
    events: Receiver<Event>,
    ticked: Instant,
}

impl Network {
    pub(crate) fn start(
        address: &str,
        serve: impl Fn(&mut Client, &str) -> Result<String> + Clone + Send + 'static,
    ) -> Result<Self> {
        let listener =
            TcpListener::bind(address).map_err(|it| format!("cannot listen on {address}: {it}"))?;
        let (sender, events) = sync_channel(QUEUE_LEN);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (client, serve) = (Client { stream, events: sender.clone() }, serve.clone());
                thread::spawn(move || drop(receive(client, serve)));
            }
        });
        Ok(Self { events, ticked: Instant::now() })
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
}

/// A peer's message starts with its length, and so with a zero byte. Anything else is a line.
fn receive(mut client: Client, serve: impl Fn(&mut Client, &str) -> Result<String>) -> Result<()> {
    let mut input = BufReader::new(client.stream.try_clone()?);
    while let Some(first) = input.fill_buf()?.first() {
        if *first == 0 {
            let mut len = [0; 8];
            input.read_exact(&mut len)?;
            let len = Some(u64::from_be_bytes(len)).filter(|len| *len <= MESSAGE_BYTES_MAX);
            let mut message = vec![0; len.ok_or("the message is too long")? as usize];
            input.read_exact(&mut message)?;
            client.events.send(Event::Message(message))?;
            continue;
        }
        let mut line = String::new();
        if input.by_ref().take(LINE_BYTES_MAX).read_line(&mut line).is_err()
            || !line.ends_with('\n')
        {
            return Ok(client.stream.write_all(b"error: send lines of UTF-8, up to 2 MiB\n")?);
        }
        let response = serve(&mut client, line.trim_end_matches(['\r', '\n']));
        let response = response.unwrap_or_else(|error| format!("error: {error}")) + "\n";
        client.stream.write_all(response.as_bytes())?;
    }
    Ok(())
}
