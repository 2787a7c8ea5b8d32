//! Runs nginx or HAProxy as a reverse proxy in front of a server.

use std::path::Path;
use std::process::Command;

use revd_launcher::Process;

use super::cluster::WAIT_TIMEOUT;

/// A running reverse proxy.
pub struct ReverseProxy {
    _process: Process,
}

impl ReverseProxy {
    /// Starts nginx with these `server` blocks, and waits until it listens on `port`.
    pub fn nginx(dir: &Path, port: u16, servers: &str) -> Self {
        let paths = ["client_body", "fastcgi", "proxy", "scgi", "uwsgi"];
        let paths = paths.map(|kind| format!("{kind}_temp_path unused;")).concat();
        let text = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}} \
             http {{ access_log off; {paths}\n{servers} }}"
        );
        let mut nginx = Command::new("nginx");
        nginx.arg("-p").arg(dir).args(["-e", "stderr", "-c"]);
        Self::start(nginx, dir, port, &text)
    }

    /// Starts HAProxy, which accepts HTTP/1.1 or HTTP/2 on `port` and uses HTTP/2 to `server`.
    pub fn haproxy(dir: &Path, port: u16, server: &str) -> Self {
        let text = include_str!("../clients/haproxy.cfg")
            .replace("LISTEN proto h2", &format!("127.0.0.1:{port}"))
            .replace("SERVER", server);
        let mut haproxy = Command::new("haproxy");
        haproxy.args(["-db", "-f"]);
        Self::start(haproxy, dir, port, &text)
    }

    fn start(mut command: Command, dir: &Path, port: u16, configuration: &str) -> Self {
        let (file, log) = (dir.join(format!("{port}.conf")), dir.join(format!("{port}.log")));
        std::fs::write(&file, configuration).unwrap();
        let mut process = Process::spawn(command.arg(file), &log).unwrap();
        let address = format!("127.0.0.1:{port}");
        process.wait_until_listening(&address, WAIT_TIMEOUT, || Ok(())).unwrap();
        Self { _process: process }
    }
}
