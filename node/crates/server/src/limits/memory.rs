//! Detects the memory available to this process, including cgroup limits.

use std::path::Path;

use revd_net::system::kernel_file;

/// The memory that is assumed if `/proc/meminfo` cannot be read, as on macOS.
const FALLBACK_BYTES: u64 = 2 << 30;

/// The machine's memory in bytes, or the process's cgroup limit if that is lower.
#[must_use]
pub(crate) fn machine_memory() -> u64 {
    let machine = total(&kernel_file("/proc/meminfo")).unwrap_or(FALLBACK_BYTES);
    let groups = kernel_file("/proc/self/cgroup");
    let limits = limit_files(&groups);
    // An unlimited cgroup has "max" (v2) or a huge number (v1).
    let limits = limits.iter().filter_map(|path| kernel_file(path).trim().parse().ok());
    limits.fold(machine, u64::min)
}

/// The machine's memory in bytes, from the first line of `/proc/meminfo`.
fn total(meminfo: &str) -> Option<u64> {
    let kilobytes = meminfo.strip_prefix("MemTotal:")?.split_whitespace().next()?;
    Some(kilobytes.parse::<u64>().ok()? * 1024)
}

/// The memory limit files of the cgroups in `/proc/self/cgroup` and of all their ancestors, for
/// cgroup v1 and v2. Inside a container, often only the root's file is visible.
fn limit_files(groups: &str) -> Vec<String> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':');
        let (_, controllers, path) = (parts.next(), parts.next(), parts.next());
        let (root, names): (_, &[_]) = match controllers {
            // Beyond `memory.high`, the kernel throttles the process until it is of no use.
            Some("") => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            Some(names) if names.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        for group in Path::new(path.unwrap_or("/")).ancestors() {
            let group = group.display().to_string();
            let group = group.trim_end_matches('/');
            files.extend(names.iter().map(|name| format!("{root}{group}/{name}")));
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_all_ancestor_cgroups_apply() {
        let version_2 = ["/sys/fs/cgroup/a/b", "/sys/fs/cgroup/a", "/sys/fs/cgroup"];
        let files = version_2.map(|it| ["max", "high"].map(|name| format!("{it}/memory.{name}")));
        assert_eq!(limit_files("0::/a/b\n"), files.concat());
        let version_1 = "5:cpu,cpuacct:/x\n4:memory:/\n";
        assert_eq!(limit_files(version_1), ["/sys/fs/cgroup/memory/memory.limit_in_bytes"]);
    }

    #[test]
    fn the_memory_of_the_machine_is_read() {
        assert_eq!(total("MemTotal:       2048 kB\nMemFree: 1 kB\n"), Some(2 << 20));
        assert_eq!(total(""), None);
        assert!(machine_memory() > 64 << 20);
    }
}
