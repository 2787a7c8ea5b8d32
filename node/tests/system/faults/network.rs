//! Network fault injection. Each member runs in its own network namespace, and a bridge connects
//! them with the test. Blackhole routes create partitions.

use std::ffi::OsStr;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::support::system::run;

/// The namespaces, the bridge and the links. Dropping this removes them.
pub struct Network {
    /// A part of every name, so that concurrent tests do not collide.
    tag: String,
    /// The first three octets of all addresses.
    subnet: String,
    size: usize,
}

impl Network {
    /// A network for this many members. The test requires `ip` and `network_namespaces`.
    pub fn new(size: usize) -> Self {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let (id, number) = (std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let block = id.wrapping_mul(8).wrapping_add(number);
        let subnet = format!("10.{}.{}", 64 + (block >> 8) % 128, block & 0xff);
        let network = Self { tag: format!("rv{}x{number}", id % 1_000_000), subnet, size };
        // Removes what an earlier test with the same process id has left.
        network.take_down();
        network.set_up();
        network
    }

    fn set_up(&self) {
        let (bridge, subnet) = (self.bridge(), &self.subnet);
        ip(&format!("link add {bridge} type bridge"));
        ip(&format!("address add {subnet}.254/24 dev {bridge}"));
        ip(&format!("link set {bridge} up"));
        for n in 0..self.size {
            let (space, link, address) = (self.space(n), self.link(n), self.address(n));
            ip(&format!("netns add {space}"));
            ip(&format!("link add {link} type veth peer name eth0 netns {space}"));
            ip(&format!("link set {link} master {bridge} up"));
            ip(&format!("-n {space} address add {address}/24 dev eth0"));
            ip(&format!("-n {space} link set eth0 up"));
            ip(&format!("-n {space} link set lo up"));
        }
    }

    fn take_down(&self) {
        for n in 0..self.size {
            remove(&format!("netns delete {}", self.space(n)));
            remove(&format!("link delete {}", self.link(n)));
        }
        remove(&format!("link delete {}", self.bridge()));
    }

    fn bridge(&self) -> String {
        format!("{}b", self.tag)
    }

    fn link(&self, n: usize) -> String {
        format!("{}l{n}", self.tag)
    }

    fn space(&self, n: usize) -> String {
        format!("{}n{n}", self.tag)
    }

    /// The address of a member.
    pub fn address(&self, n: usize) -> String {
        format!("{}.{}", self.subnet, n + 1)
    }

    /// A command that runs `program` in a member's namespace.
    pub fn command(&self, n: usize, program: impl AsRef<OsStr>) -> Command {
        let mut command = crate::support::command("ip");
        command.args(["netns", "exec", &self.space(n)]).arg(program);
        command
    }

    /// From now on, all packets from the first member to the second are lost silently, also those
    /// of existing connections.
    pub fn cut(&self, from: usize, to: usize) {
        let (space, address) = (self.space(from), self.address(to));
        ip(&format!("-n {space} route replace blackhole {address}"));
    }

    /// Cuts the members of one side off from all others, in both directions.
    pub fn split(&self, side: &[usize]) {
        let others: Vec<usize> = (0..self.size).filter(|n| !side.contains(n)).collect();
        for (here, there) in side.iter().flat_map(|here| others.iter().map(move |n| (*here, *n))) {
            self.cut(here, there);
            self.cut(there, here);
        }
    }

    /// Removes all partitions.
    pub fn heal(&self) {
        for n in 0..self.size {
            ip(&format!("-n {} route flush type blackhole", self.space(n)));
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.take_down();
    }
}

/// Runs `ip` with these arguments.
fn ip(words: &str) {
    run("ip", &words.split(' ').collect::<Vec<_>>());
}

/// The same for a removal, where an error means that there was nothing to remove.
fn remove(words: &str) {
    let _ = Command::new("ip").args(words.split(' ')).output();
}
