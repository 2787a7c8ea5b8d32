//! Builds an `undo` command that an operator can paste into a shell.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use revd_net::fields::redact;

use crate::globals::{DEFAULT_ENDPOINT, Globals};
use crate::output::text;

/// The flags so far, each after a space.
#[derive(Default)]
pub(super) struct CommandLine(String);

impl CommandLine {
    pub(super) fn option(self, name: &str, value: Option<impl AsRef<OsStr>>) -> Self {
        let Some(value) = value else { return self };
        Self(format!("{} --{name} {}", self.0, shell_word(value.as_ref().as_bytes())))
    }

    pub(super) fn switch(self, name: &str, is_set: bool) -> Self {
        if is_set { Self(format!("{} --{name}", self.0)) } else { self }
    }

    /// Adds the flags that lead to the same cluster, without passwords and tokens.
    pub(super) fn finish(mut self, prefix: &[u8], globals: &Globals) -> String {
        // It is an error to set both a flag and its variable.
        let is_flag = |name: &str| {
            std::env::var_os(format!("ETCDCTL_{}", name.to_uppercase().replace('-', "_"))).is_none()
        };
        let endpoints = redact::addresses(&globals.endpoints.join(",")).into_owned();
        let request_bytes = globals.max_request_bytes.to_string();
        for (name, value) in [
            ("endpoints", Some(endpoints.as_str()).filter(|it| *it != DEFAULT_ENDPOINT)),
            ("discovery-srv", globals.discovery_srv.as_deref()),
            ("discovery-srv-name", globals.discovery_srv_name.as_deref()),
            ("cacert", globals.cacert.as_deref()),
            ("cert", globals.cert.as_deref()),
            ("key", globals.key.as_deref()),
            ("user", globals.user.as_deref().and_then(|user| user.split(':').next())),
            ("password-file", globals.password_file.as_deref().and_then(|path| path.to_str())),
            ("max-request-bytes", Some(request_bytes.as_str()).filter(|it| *it != "0")),
        ] {
            self = self.option(name, value.filter(|_| is_flag(name)));
        }
        for (name, value, default) in [
            ("insecure-transport", globals.insecure_transport, true),
            ("insecure-discovery", globals.insecure_discovery, true),
            ("insecure-skip-tls-verify", globals.insecure_skip_tls_verify, false),
        ] {
            self = self.switch(&format!("{name}={value}"), value != default && is_flag(name));
        }
        match prefix.starts_with(b"-") {
            true => format!("revctl undo{} -- {}", self.0, shell_word(prefix)),
            false => format!("revctl undo {}{}", shell_word(prefix), self.0),
        }
    }
}

fn shell_word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/.,:@_-".contains(byte);
    match std::str::from_utf8(bytes) {
        Ok(word) if !word.is_empty() && bytes.iter().all(is_plain) => word.to_owned(),
        Ok(word) if !word.contains(char::is_control) => {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
        _ => format!("$'{}'", text::hex(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_the_shell() {
        let words: [&[u8]; 4] = [b"/a/", b"", b"it's $x&", b"\xff\n"];
        assert_eq!(words.map(shell_word), ["/a/", "''", r"'it'\''s $x&'", r"$'\xff\x0a'"]);
    }
}
