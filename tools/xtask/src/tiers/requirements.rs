//! The tools and permissions that tests can require, with how to detect and how to install each.

use std::env;
use std::path::Path;
use std::process::Command;

use cargo_metadata::MetadataCommand;

use super::catalog::Test;
use crate::release::Result;

/// A tool or a permission.
pub(crate) struct Requirement {
    /// The name in `#[requires(…)]`.
    pub(crate) name: &'static str,
    /// The requirement is met if all of these succeed.
    probes: &'static [Probe],
    pub(crate) remedy: &'static str,
    /// Whether `.ci/install` always provides it. It cannot provide a permission.
    pub(crate) is_installable: bool,
}

/// A check without side effects.
enum Probe {
    /// An executable is on the `PATH`.
    Program(&'static str),
    /// A file exists.
    File(&'static str),
    /// A file exists in the target directory.
    Built(&'static str),
    /// A file that git ignores exists in the checkout.
    Source(&'static str),
    /// A shell command succeeds.
    Shell(&'static str),
}

use Probe::{Built, File, Program, Shell, Source};

/// The requirements of these tests that this machine does not meet.
pub(crate) fn missing(root: &Path, tests: &[&Test]) -> Result<Vec<&'static Requirement>> {
    let target = MetadataCommand::new().current_dir(root).no_deps().exec()?.target_directory;
    let path = env::var_os("PATH").unwrap_or_default();
    let succeeds = |probe: &Probe| match probe {
        Program(name) => env::split_paths(&path).any(|directory| directory.join(name).is_file()),
        File(file) => Path::new(file).is_file(),
        Built(file) => target.join(file).is_file(),
        Source(file) => root.join(file).is_file(),
        Shell(line) => {
            Command::new("sh").args(["-c", line]).output().is_ok_and(|it| it.status.success())
        }
    };
    let needed = REQUIREMENTS.iter().filter(|one| tests.iter().any(|test| test.needs(one)));
    Ok(needed.filter(|one| !one.probes.iter().all(succeeds)).collect())
}

/// One line for each requirement, with its remedy.
pub(crate) fn list(requirements: &[&Requirement]) -> String {
    requirements.iter().map(|one| format!("\n  {}: {}", one.name, one.remedy)).collect()
}

const fn tool(name: &'static str, probes: &'static [Probe], remedy: &'static str) -> Requirement {
    Requirement { name, probes, remedy, is_installable: true }
}

const fn optional(
    name: &'static str,
    probes: &'static [Probe],
    remedy: &'static str,
) -> Requirement {
    Requirement { name, probes, remedy, is_installable: false }
}

pub(crate) const REQUIREMENTS: &[Requirement] = &[
    tool("etcd", &[Program("etcd"), Program("etcdctl")], "apt-get install etcd-server etcd-client"),
    tool(
        "etcd_service",
        &[File("/lib/systemd/system/etcd.service"), File("/etc/init.d/etcd")],
        "apt-get install etcd-server",
    ),
    tool(
        "newest_etcd",
        &[
            Built("newest-etcd/etcd"),
            Built("newest-etcd/etcdctl"),
            Built("newest-etcd/etcdutl"),
            Built("newest-etcd/robustness"),
        ],
        "run node/tests/etcds/build-newest, which needs Go 1.26",
    ),
    tool(
        "older_etcds",
        &[
            Built("etcd-3.5/etcd"),
            Built("etcd-3.5/etcdutl"),
            Built("etcd-3.6/etcd"),
            Built("etcd-3.6/etcdutl"),
        ],
        "run node/tests/etcds/build-older, which needs Go 1.26",
    ),
    // A copy of the sources without their git history cannot build it.
    optional(
        "last_release",
        &[Built("revd-0.1.1/revd"), Built("revd-0.1.5/revd")],
        "run cargo xtask last-release",
    ),
    optional(
        "cgroups",
        &[Shell("cd /sys/fs/cgroup && test -w blkio -a -w cpu -a -w memory")],
        "run as root, on a host with cgroup v1",
    ),
    tool("bash", &[Program("bash")], "apt-get install bash"),
    tool("time", &[Program("time")], "apt-get install time"),
    tool("curl", &[Program("curl")], "apt-get install curl"),
    tool("openssl", &[Program("openssl")], "apt-get install openssl"),
    tool("strace", &[Program("strace")], "apt-get install strace"),
    tool("systemd", &[Program("systemd-analyze")], "apt-get install systemd"),
    tool("ip", &[Program("ip"), Program("ss")], "apt-get install iproute2"),
    tool("nft", &[Program("nft")], "apt-get install nftables"),
    tool("fsfreeze", &[Program("fsfreeze"), Program("mountpoint")], "apt-get install util-linux"),
    tool("ext4", &[Program("mkfs.ext4"), Program("mkfs.ext2")], "apt-get install e2fsprogs"),
    tool("xfs", &[Program("mkfs.xfs")], "apt-get install xfsprogs"),
    tool("btrfs", &[Program("mkfs.btrfs")], "apt-get install btrfs-progs"),
    tool("go", &[Program("go")], "install Go 1.26"),
    tool("java", &[Program("javac"), Program("mvn")], "apt-get install default-jdk-headless maven"),
    tool("node", &[Program("node"), Program("npm")], "apt-get install npm"),
    tool(
        "browser",
        &[Program("chromium"), Source("node/crates/console/node_modules/.package-lock.json")],
        "apt-get install chromium, and run npm ci in node/crates/console",
    ),
    tool("python", &[Program("python3"), Program("pip3")], "apt-get install python3-pip"),
    tool(
        "protoc",
        &[Program("protoc"), File("/usr/include/google/protobuf/descriptor.proto")],
        "apt-get install protobuf-compiler libprotobuf-dev",
    ),
    tool("nginx", &[Program("nginx")], "apt-get install nginx"),
    tool("haproxy", &[Program("haproxy")], "apt-get install haproxy"),
    tool("promtool", &[Program("promtool")], "apt-get install prometheus"),
    tool(
        "packaging",
        &[
            Program("dpkg-deb"),
            Program("rpmbuild"),
            Program("umoci"),
            Program("crun"),
            Program("jq"),
        ],
        "on Debian, apt-get install rpm umoci crun jq",
    ),
    tool(
        "release_checks",
        &[
            Program("aarch64-linux-gnu-gcc"),
            Program("debootstrap"),
            Program("dnsmasq"),
            Program("lintian"),
            Program("qemu-aarch64-static"),
            Program("rpmlint"),
            Program("skopeo"),
            Program("systemd-nspawn"),
        ],
        "run .ci/install long",
    ),
    tool(
        "helm",
        &[Built("helm/bin/helm"), Built("helm/bin/kustomize"), Program("yq")],
        "run .ci/install, which needs micromamba",
    ),
    tool("minio", &[Built("minio/bin/minio"), Program("curl")], "run .ci/install long"),
    tool("seaweedfs", &[Built("seaweedfs/bin/weed"), Program("curl")], "run .ci/install long"),
    tool("rclone", &[Built("rclone/bin/rclone")], "run .ci/install, which needs micromamba"),
    tool(
        "kubernetes",
        &[
            Built("kubernetes/bin/kube-apiserver"),
            Built("kubernetes/bin/kubeadm"),
            Built("kubernetes/bin/kubectl"),
        ],
        "run .ci/install long, which needs micromamba",
    ),
    tool(
        "patroni",
        &[Program("patroni"), Shell("ls /usr/lib/postgresql/*/bin/postgres")],
        "apt-get install patroni postgresql",
    ),
    optional(
        "mounts",
        &[Shell("unshare --mount mount -t tmpfs tmpfs /mnt")],
        "run as root, with unshare and mount",
    ),
    optional(
        "loop_devices",
        &[Shell("test -w /dev/loop-control && unshare --mount true")],
        "run as root, with unshare and /dev/loop-control",
    ),
    optional(
        "network_namespaces",
        &[Shell("unshare --net ip link add type bridge && unshare --net ip link add type veth")],
        "run as root, with unshare, ip, and bridge and veth in the kernel",
    ),
    optional(
        "bridge_filter",
        &[Shell(
            "unshare --net nft 'table bridge t { chain c { numgen random mod 2 0 counter; }; }'",
        )],
        "run as root, with nftables for bridges in the kernel",
    ),
    optional(
        "containers",
        &[Shell("unshare --net --pid --fork --mount-proc mount -t cgroup2 none /sys/fs/cgroup")],
        "run as root, with unshare and cgroup2 in the kernel",
    ),
    optional(
        "memory_lock",
        // CAP_IPC_LOCK is capability 14. It has no effect in a user namespace.
        &[
            Shell("test $((0x$(sed -n 's/^CapEff:\\s*//p' /proc/self/status) >> 14 & 1)) = 1"),
            Shell("grep -q 4294967295 /proc/self/uid_map"),
            Shell("prlimit --memlock=65536 setpriv --bounding-set=-ipc_lock true"),
        ],
        "run as root with CAP_IPC_LOCK, with prlimit and setpriv",
    ),
    optional(
        "ipv6",
        &[Shell("grep -q '^0*1 ' /proc/net/if_inet6")],
        "enable IPv6 on the loopback interface",
    ),
];
