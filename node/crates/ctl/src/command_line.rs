//! Builds a command that an operator can paste into a shell.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use revd_net::fields::redact;
use revd_net::fields::shell::shell_word;

use crate::globals::{DEFAULT_ENDPOINT, Globals};

/// The flags so far, each after a space.
#[derive(Default)]
pub(crate) struct CommandLine(String);

impl CommandLine {
    pub(crate) fn option(self, name: &str, value: Option<impl AsRef<OsStr>>) -> Self {
        let Some(value) = value else { return self };
        Self(format!("{} --{name} {}", self.0, shell_word(value.as_ref().as_bytes())))
    }

    pub(crate) fn switch(self, name: &str, is_set: bool) -> Self {
        if is_set { Self(format!("{} --{name}", self.0)) } else { self }
    }

    /// The flags so far, each after a space.
    pub(crate) fn into_flags(self) -> String {
        self.0
    }

    /// The command with this operand, and with the flags that lead to the same cluster.
    pub(crate) fn finish(self, command: &str, operand: &[u8], globals: &Globals) -> String {
        let endpoints = redact::addresses(&globals.endpoints.join(",")).into_owned();
        let line = self
            .global("endpoints", Some(endpoints.as_str()).filter(|it| *it != DEFAULT_ENDPOINT))
            .global("discovery-srv", globals.discovery_srv.as_deref())
            .global("discovery-srv-name", globals.discovery_srv_name.as_deref())
            .access(globals);
        match operand.starts_with(b"-") {
            true => format!("revctl {command}{} -- {}", line.0, shell_word(operand)),
            false => format!("revctl {command} {}{}", shell_word(operand), line.0),
        }
    }

    fn global(self, name: &str, value: Option<&str>) -> Self {
        self.option(name, value.filter(|_| !has_variable(name)))
    }

    /// Adds the flags for TLS and the login, without passwords and tokens.
    pub(crate) fn access(mut self, globals: &Globals) -> Self {
        // A pipe cannot be read again. Without its file, the command prompts for the password.
        let is_file = |path: &&str| Path::new(path).is_file() && !path.starts_with("/dev/");
        let password_file = globals.password_file.as_deref().and_then(Path::to_str).filter(is_file);
        for (name, path) in
            [("cacert", &globals.cacert), ("cert", &globals.cert), ("key", &globals.key)]
        {
            self =
                self.global(name, path.as_deref().map(|it| if is_file(&it) { it } else { "FILE" }));
        }
        let request_bytes = globals.max_request_bytes.to_string();
        for (name, value) in [
            ("user", globals.user.as_deref().and_then(|user| user.split(':').next())),
            ("password-file", password_file),
            ("max-request-bytes", Some(request_bytes.as_str()).filter(|it| *it != "0")),
        ] {
            self = self.global(name, value);
        }
        for (name, value, default) in [
            ("insecure-transport", globals.insecure_transport, true),
            ("insecure-discovery", globals.insecure_discovery, true),
            ("insecure-skip-tls-verify", globals.insecure_skip_tls_verify, false),
        ] {
            self = self.switch(&format!("{name}={value}"), value != default && !has_variable(name));
        }
        self
    }
}

/// It is an error to set both a flag and its variable.
pub(crate) fn has_variable(flag: &str) -> bool {
    std::env::var_os(format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_"))).is_some()
}
