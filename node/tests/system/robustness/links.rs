//! Cuts links between members that all listen on 127.0.0.1, where routes cannot separate them.
//!
//! Each member advertises a TCP relay as its peer URL. A cut link delivers nothing and closes
//! nothing. When it is healed, [`Sent`] says what becomes of its connections.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;
use std::{fs, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// During a cut, a new connection on an intact link waits for the next scan of the sockets. A scan
/// for each connection would take so long on a busy machine that members time out and dial again.
const SCAN_INTERVAL: Duration = Duration::from_millis(200);

/// The source and destination ports of a connection.
type Ports = (u16, u16);

/// What happens to the data that was sent during a cut.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum Sent {
    /// As after TCP's retransmissions.
    #[default]
    ArrivesLate,
    /// The connection ends, as when TCP gives up.
    IsLost,
}

#[derive(Default)]
struct State {
    sent: Sent,
    /// Pairs of members, in any order.
    cut: Vec<[usize; 2]>,
    owners: BTreeMap<Ports, usize>,
}

/// The relays of a cluster. They end with the runtime.
#[derive(Default)]
pub struct Links {
    /// Each member's process id.
    processes: Vec<u32>,
    state: watch::Sender<State>,
}

impl Links {
    /// Starts the relay of the next member, which listens on `target`.
    pub async fn add(&mut self, process: u32, advertised: u16, target: u16) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, advertised)).await.unwrap();
        let (to, state) = (self.processes.len(), self.state.clone());
        self.processes.push(process);
        tokio::spawn(async move {
            loop {
                let (stream, source) = listener.accept().await.unwrap();
                let (ports, state) = ((source.port(), advertised), state.clone());
                tokio::spawn(Connection { ports, to, state }.serve(stream, target));
            }
        });
    }

    /// Cuts these links in both directions, and heals them after `duration`.
    pub async fn cut(&self, links: &[[usize; 2]], duration: Duration, sent: Sent) {
        let scan = async || {
            let processes = self.processes.clone();
            tokio::task::spawn_blocking(move || owners(&processes)).await.unwrap()
        };
        let owners = scan().await;
        assert!(!owners.is_empty(), "/proc shows no socket of any member");
        self.state.send_replace(State { sent, cut: links.to_vec(), owners });
        let rescan = async {
            loop {
                tokio::time::sleep(SCAN_INTERVAL).await;
                let owners = scan().await;
                self.state.send_modify(|state| state.owners.extend(owners));
            }
        };
        let _: Result<(), _> = tokio::time::timeout(duration, rescan).await;
        self.heal();
    }

    pub fn heal(&self) {
        self.state.send_replace(State::default());
    }
}

struct Connection {
    ports: Ports,
    to: usize,
    state: watch::Sender<State>,
}

impl Connection {
    async fn serve(self, mut incoming: TcpStream, target: u16) -> io::Result<()> {
        self.wait_until_intact().await?;
        let mut outgoing = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await?;
        incoming.set_nodelay(true)?;
        outgoing.set_nodelay(true)?;
        let (incoming, outgoing) = (incoming.split(), outgoing.split());
        let requests = self.copy(incoming.0, outgoing.1);
        tokio::try_join!(requests, self.copy(outgoing.0, incoming.1)).map(drop)
    }

    async fn copy(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let read = from.read(&mut buffer).await;
            self.wait_until_intact().await?;
            match read? {
                0 => return to.shutdown().await,
                length => to.write_all(&buffer[..length]).await?,
            }
        }
    }

    async fn wait_until_intact(&self) -> io::Result<()> {
        let mut is_lost = false;
        let is_intact = |State { sent, cut, owners }: &State| {
            let Some(&from) = owners.get(&self.ports) else { return cut.is_empty() };
            let is_cut = cut.contains(&[from, self.to]) || cut.contains(&[self.to, from]);
            is_lost |= is_cut && *sent == Sent::IsLost;
            !is_cut
        };
        self.state.subscribe().wait_for(is_intact).await.unwrap();
        if is_lost { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }
}

/// The member that owns each TCP socket. The data does not tell, because it may be encrypted.
fn owners(processes: &[u32]) -> BTreeMap<Ports, usize> {
    let mut files = BTreeMap::new();
    for (n, id) in processes.iter().enumerate() {
        let open = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        let targets = open.filter_map(|file| fs::read_link(file.path()).ok());
        files.extend(targets.map(|target| (target.display().to_string(), n)));
    }
    let port = |address: &str| u16::from_str_radix(address.split_once(':')?.1, 16).ok();
    let owner = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let (source, destination, inode) = (fields.nth(1)?, fields.next()?, fields.nth(6)?);
        let owner = *files.get(&format!("socket:[{inode}]"))?;
        Some(((port(source)?, port(destination)?), owner))
    };
    let table = fs::read_to_string("/proc/net/tcp").expect("cutting links needs Linux");
    table.lines().filter_map(owner).collect()
}
