//! A replicated key-value service, with restarts, snapshots and membership changes. A member's ID
//! is its port on 127.0.0.1, and its files are in `raft-PORT`. Pass its own port, followed by those
//! of all initial members, or by none if it joins:
//!
//! `cargo run -p revd-raft --features storage --example service -- 7001 7001 7002 7003`
//!
//! Type `put KEY VALUE` or `get KEY` on any member, and `add`, `promote` or `remove PORT` on the
//! leader. `network.rs` is the transport.

mod network;

use std::collections::BTreeMap;
use std::error::Error;

use network::{Event, Network};
use revd_raft::storage::{Driver, Outcome, RequestId, StateMachine};
use revd_raft::{ChangeStep, NodeId};

#[derive(Default)]
struct Table(BTreeMap<String, String>);

impl StateMachine for Table {
    /// The previous value.
    type Response = Option<String>;

    fn apply(&mut self, command: &[u8]) -> Option<String> {
        let (key, value) = str::from_utf8(command).ok()?.split_once(' ')?;
        self.0.insert(key.to_owned(), value.to_owned())
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.iter().flat_map(|(key, value)| format!("{key} {value}\n").into_bytes()).collect()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.0.clear();
        str::from_utf8(snapshot)?.lines().for_each(|line| drop(self.apply(line.as_bytes())));
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let ports = std::env::args().skip(1).map(|port| port.parse::<u16>());
    let ids = ports.map(|port| Ok(NodeId(port?.into())));
    let ids: Vec<NodeId> = ids.collect::<Result<_, Box<dyn Error>>>()?;
    let (&id, voters) = ids.split_first().ok_or("usage: service PORT [INITIAL_PORT]...")?;
    let mut driver = Driver::open(format!("raft-{id}"), id, voters.to_vec(), Table::default())?;
    driver.set_snapshot_entries(20); // So few that you can watch a member get a snapshot.
    let (mut network, mut typed) = (Network::start(id)?, BTreeMap::new());
    loop {
        for event in network.next_events(driver.has_backlog()) {
            match event {
                Event::Tick => driver.tick(),
                Event::Message(bytes) => driver.receive(bytes).unwrap_or_else(|e| eprintln!("{e}")),
                Event::Line(line) => match request(&mut driver, &line) {
                    Ok(request) => drop(typed.insert(request, line)),
                    Err(error) => println!("{line}: error: {error}"),
                },
            }
        }
        let completions = match driver.run(|to, message| network.send(to, message)) {
            Err(error) if error.is_full() => continue,
            completions => completions?,
        };
        for (request, outcome) in completions {
            let line = typed.remove(&request).unwrap_or_default();
            let value = || driver.state().0.get(line.trim_start_matches("get "));
            match outcome {
                Outcome::Applied(previous) => println!("{line}: ok, was {previous:?}"),
                Outcome::Readable => println!("{line}: ok, {:?}", value()),
                Outcome::Changed => println!("{line}: ok"),
                Outcome::Failed => println!("{line}: error: it had no effect; try again"),
                _ => println!("{line}: error: it may or may not take effect"),
            }
        }
    }
}

fn request(driver: &mut Driver<Table>, line: &str) -> Result<RequestId, Box<dyn Error>> {
    let member = |port: &str| port.parse::<u16>().map(|port| NodeId(port.into()));
    Ok(match line.split_once(' ') {
        Some(("put", command)) if command.contains(' ') => driver.propose(command)?,
        Some(("get", _)) => driver.read()?,
        Some(("add", port)) => driver.change(ChangeStep::AddLearner(member(port)?))?,
        Some(("promote", port)) => driver.change(ChangeStep::AddVoter(member(port)?))?,
        Some(("remove", port)) => driver.change(ChangeStep::Remove(member(port)?))?,
        _ => {
            return Err("type put KEY VALUE, get KEY, add PORT, promote PORT or remove PORT".into());
        }
    })
}
