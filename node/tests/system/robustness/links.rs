//! Cuts links between members that all listen on 127.0.0.1, where routes cannot separate them.
//!
//! Each member advertises a TCP relay as its peer URL. A cut link delivers nothing and closes
//! nothing. What was sent arrives when the link is healed, as after TCP's retransmissions.

use std::fs;
use std::io;
use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The indexes of two members, in any order.
type Link = [usize; 2];

/// The relays of a cluster. They end with the runtime.
#[derive(Clone, Default)]
pub struct Links {
    cut: watch::Sender<Vec<Link>>,
}

impl Links {
    /// Relays connections to member `to`. `processes` has each member's process id.
    pub async fn relay(&self, to: usize, advertised: u16, target: u16, processes: Vec<u32>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, advertised)).await.unwrap();
        let links = self.clone();
        tokio::spawn(async move {
            loop {
                let (stream, source) = listener.accept().await.unwrap();
                // A connection has no owner if the member has closed it already.
                if let Some(from) = owner(source.port(), advertised, &processes) {
                    tokio::spawn(links.clone().serve([from, to], stream, target));
                }
            }
        });
    }

    /// Cuts these links in both directions, and heals all others.
    pub fn set_cut(&self, links: &[Link]) {
        self.cut.send_replace(links.iter().flat_map(|&[a, b]| [[a, b], [b, a]]).collect());
    }

    async fn serve(self, link: Link, mut incoming: TcpStream, target: u16) -> io::Result<()> {
        self.wait_until_healed(link).await;
        let mut outgoing = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await?;
        incoming.set_nodelay(true)?;
        outgoing.set_nodelay(true)?;
        let (incoming, outgoing) = (incoming.split(), outgoing.split());
        let requests = self.copy(link, incoming.0, outgoing.1);
        tokio::try_join!(requests, self.copy(link, outgoing.0, incoming.1)).map(drop)
    }

    async fn copy(
        &self,
        link: Link,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let read = from.read(&mut buffer).await;
            self.wait_until_healed(link).await;
            match read? {
                0 => return to.shutdown().await,
                length => to.write_all(&buffer[..length]).await?,
            }
        }
    }

    async fn wait_until_healed(&self, link: Link) {
        self.cut.subscribe().wait_for(|cut| !cut.contains(&link)).await.unwrap();
    }
}

/// The index of the process that has connected from one port to another. The data does not tell,
/// because it may be encrypted.
fn owner(from: u16, to: u16, processes: &[u32]) -> Option<usize> {
    let host = u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets());
    let addresses = format!("{host:08X}:{from:04X} {host:08X}:{to:04X}");
    let table = fs::read_to_string("/proc/net/tcp").expect("cutting links needs Linux");
    let inode = table.split_once(&addresses)?.1.split_whitespace().nth(6)?;
    let socket = std::path::PathBuf::from(format!("socket:[{inode}]"));
    processes.iter().position(|id| {
        let mut files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == socket))
    })
}
