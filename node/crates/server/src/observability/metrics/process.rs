//! Process metrics, read from `/proc` and the resource limits. Unavailable values are omitted.

use revd_net::system::{kernel_file, kernel_path};
use rustix::process::{Resource, getrlimit};

use super::Page;
use crate::transport::listen::descriptor_limit;

/// The memory usage of the process, in bytes.
pub(crate) struct Memory {
    /// The size of the address space.
    virtual_bytes: u64,
    /// The resident set size.
    pub(crate) resident: u64,
    /// The part of the resident set that is neither file-backed nor shared.
    pub(crate) own: u64,
}

/// Reads the memory usage of the process; `None` if `/proc` is unavailable.
pub(crate) fn memory() -> Option<Memory> {
    let page_bytes = rustix::param::page_size() as u64;
    let statm = kernel_file("/proc/self/statm");
    let mut fields = statm.split_ascii_whitespace().map_while(|field| field.parse::<u64>().ok());
    let mut next = || Some(fields.next()? * page_bytes);
    let (virtual_bytes, resident, shared) = (next()?, next()?, next()?);
    Some(Memory { virtual_bytes, resident, own: resident.saturating_sub(shared) })
}

pub(super) fn render(page: &mut Page) {
    if let Some(Memory { virtual_bytes, resident, .. }) = memory() {
        page.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", virtual_bytes);
        page.gauge("process_resident_memory_bytes", "Resident memory size in bytes.", resident);
    }
    let stat = kernel_file("/proc/self/stat");
    let fields = fields(&stat);
    if let Some(seconds) = cpu_seconds(&fields) {
        let help = "Total user and system CPU time spent in seconds.";
        page.counter("process_cpu_seconds_total", help, seconds);
    }
    if let Some(seconds) = start_seconds(&fields) {
        let help = "Start time of the process since unix epoch in seconds.";
        page.gauge("process_start_time_seconds", help, seconds);
    }
    let open =
        kernel_path("/proc/self/fd").and_then(|path| path.read_dir().ok()).map(Iterator::count);
    if let Some(open) = open {
        page.gauge("process_open_fds", "Number of open file descriptors.", open);
        page.gauge("os_fd_used", "Number of open file descriptors.", open);
    }
    network(page);
    // Like Go's Prometheus client, report `u64::MAX` if there is no limit.
    let limit = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
    let help = "Maximum amount of virtual memory available in bytes.";
    page.gauge("process_virtual_memory_max_bytes", help, limit);
    if let Some(limit) = descriptor_limit() {
        page.gauge("process_max_fds", "Maximum number of open file descriptors.", limit);
        page.gauge("os_fd_limit", "Maximum number of open file descriptors.", limit);
    }
}

/// The fields of `/proc/self/stat` after the command name. The name may contain spaces, so the
/// split is at its closing parenthesis.
fn fields(stat: &str) -> Vec<&str> {
    stat.rsplit_once(')').map_or("", |(_, fields)| fields).split_ascii_whitespace().collect()
}

fn seconds(ticks: u64) -> f64 {
    ticks as f64 / rustix::param::clock_ticks_per_second() as f64
}

/// User and system time, in seconds.
fn cpu_seconds(fields: &[&str]) -> Option<f64> {
    let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    Some(seconds(ticks))
}

/// The Unix time at which the process started, in seconds. The kernel reports it relative to boot.
fn start_seconds(fields: &[&str]) -> Option<f64> {
    let stat = kernel_file("/proc/stat");
    let booted = stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim();
    Some(booted.parse::<f64>().ok()? + seconds(fields.get(19)?.parse().ok()?))
}

/// Renders the bytes received and sent in the process's whole network namespace.
fn network(page: &mut Page) {
    let text = kernel_file("/proc/self/net/netstat");
    for (field, name, help) in [
        ("InOctets", "process_network_receive_bytes_total", "Bytes received over the network."),
        ("OutOctets", "process_network_transmit_bytes_total", "Bytes sent over the network."),
    ] {
        if let Some(bytes) = octets(&text, field) {
            page.counter(name, help, bytes);
        }
    }
}

/// Reads an `IpExt:` counter. The first such line has the names, and the second the values.
fn octets(netstat: &str, field: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter(|line| line.starts_with("IpExt:"));
    let (names, values) = (lines.next()?, lines.next()?);
    let position = names.split_ascii_whitespace().position(|name| name == field)?;
    values.split_ascii_whitespace().nth(position)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: /proc")]
    fn start_time_and_descriptor_metrics_are_present() {
        let mut page = Page::default();
        render(&mut page);
        let number = |name: &str| -> f64 {
            let line = page.0.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
            line.unwrap_or_else(|| panic!("{name} is missing in\n{}", page.0)).parse().unwrap()
        };
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
        assert!(number("process_start_time_seconds") > 1e9);
        // The kernel reports the boot time in whole seconds.
        assert!(number("process_start_time_seconds") < now + 2.0);
        assert!(number("process_virtual_memory_max_bytes") > 0.0);
        assert!(number("process_network_receive_bytes_total") >= 0.0);
        assert!(number("os_fd_used") >= 3.0 && number("os_fd_limit") > 3.0);
    }
}
