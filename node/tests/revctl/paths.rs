//! Gives every file that `revd` and `revctl` read in each form that users have, and every file that
//! they write each kind of destination. A flag or argument that takes a path and is not covered
//! here fails the first test.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use revd_launcher::Process;

use crate::deployment::{REVCTL, text, wait_until};
use crate::support::certificates::Authority;
use crate::support::{self, free_port, scratch};

// In these lines, `<NAME` is a file to read, `>` one to write, and NEW an unused name.

const SERVER: &str = "revd --name a-0 --data-dir NEW --bcrypt-cost 4 --unsafe-no-fsync \
    --listen-client-urls $CLIENT --advertise-client-urls $CLIENT --listen-peer-urls $PEER \
    --cluster-peers $PEER --cluster-size-file <size --root-password-file <password \
    --cert-file <server.crt --key-file <server.key --trusted-ca-file <ca.pem \
    --peer-cert-file <server.crt --peer-key-file <server.key --peer-trusted-ca-file <ca.pem \
    --peer-client-cert-file <client.crt --peer-client-key-file <client.key --peer-crl-file <crl \
    --peer-client-cert-auth --archive-url $ARCHIVE --archive-key-file <archive.key \
    --client-crl-file <crl \
    --auth-token jwt,sign-method=ES384,priv-key=<client.key";

/// It stands for `$ACCESS`.
const ACCESS: &str = "--endpoints $CLIENT --cacert <ca.pem --cert <client.crt --key <client.key \
    --user root --password-file <password";

/// Each line with a part of its output.
const READERS: [(&str, &str); 15] = [
    ("revctl doctor $ACCESS", "Members: 1 of 1"),
    ("revctl import <keys.jsonl $ACCESS", "Imported 1 key"),
    ("revctl undo --dry-run --revisions @<revisions $ACCESS", "Plan to take back"),
    ("revctl archive verify $ARCHIVE --archive-key-file <archive.key", ""),
    ("revctl snapshot status <backup.db", ", 2, 1, "),
    ("revctl snapshot restore <backup.db --data-dir NEW", "Restored"),
    ("revctl hashkv <backup.db", ", 2, -1"),
    ("revctl inspect <backup.db", "verified"),
    ("revctl get é --snapshot <backup.db", "value"),
    ("revd restore <backup.db --data-dir NEW", "restored snapshot"),
    (
        "revd restore $ARCHIVE --at latest --archive-key-file <archive.key --data-dir NEW",
        "Restored",
    ),
    ("revctl snapshot save NEW $ACCESS", "Snapshot saved"),
    ("revd --config-file <revd.yaml --check-config", ""),
    ("revctl txn $ACCESS - <txn", "SUCCESS"),
    ("revctl user passwd root --interactive=false $ACCESS - <password", "Password updated"),
];

/// Each line with bytes that its file contains.
const WRITERS: [(&str, &str); 4] = [
    ("revctl export --output > $ACCESS", r#"{"key":"é","value":"value"}"#),
    ("revctl doctor --bundle > $ACCESS", "doctor/report.json"),
    ("revctl snapshot save > $ACCESS", "value"),
    ("revd restore $ARCHIVE --at latest --archive-key-file archive.key --to-snapshot >", "meta"),
];

/// The others, by the reason why the forms do not apply.
const EXEMPT: [(&str, &str); 8] = [
    ("read by the function that reads --config-file", "--runtime-config-file"),
    ("a directory", "--data-dir, --wal-dir, revd man, revctl man, revctl salvage"),
    ("a log is appended to, and rotated", "--log-outputs"),
    ("random bytes, so only a pipe applies, as `revd-files` tests", "--cluster-secret-file"),
    ("read repeatedly; `self_managed::snapshots` tests compression", "--cluster-restore-from"),
    ("read by the function that reads --root-password-file", "--follow-password-file"),
    (
        "read by the function that reads --cacert, --cert and --key",
        "--dest-cacert, --dest-cert, --dest-key, --discovery-cacert, --discovery-cert, \
         --discovery-key, --follow-cacert, --follow-cert, --follow-key",
    ),
    ("never read", "--client-cert-file, --client-key-file"),
];

/// What the description of a flag says if its text is a path.
const PATH_WORDS: [&str; 8] = [
    "File ",
    "@FILE",
    "file paths",
    "Snapshot ",
    "irectory ",
    "ertificate ",
    "Private key",
    "CA bundle",
];

/// The flags, and the commands with an operand, that the generated references describe as paths.
fn documented_paths() -> BTreeSet<String> {
    let pages = [
        include_str!("../../../docs/reference/flags.md"),
        include_str!("../../../docs/reference/revctl.md"),
    ];
    let (mut paths, mut command) = (BTreeSet::new(), String::new());
    for line in pages.iter().flat_map(|page| page.lines()) {
        if let Some(heading) = line.strip_prefix("### ") {
            command = heading.replace("etcdutl", "revctl");
        }
        let cells =
            Vec::from_iter(line.split(" | ").map(|cell| cell.trim_matches(['|', ' ', '`'])));
        let [name, value, _, description] = cells[..] else { continue };
        let name = name.split("`, `").find(|name| name.starts_with("--")).unwrap_or(name);
        let is_path = |word: &str| ["FILE", "DIR", "DIRECTORY", "PATH"].contains(&word);
        let mentions_one = PATH_WORDS.iter().any(|words| description.contains(words));
        let is_text = ["TEXT", "LIST", "A..B"].contains(&value) && !name.contains("-allowed-");
        if is_path(value) || name.ends_with("-file") || is_text && mentions_one {
            paths.insert(name.to_owned());
        } else if is_path(name) {
            paths.insert(command.clone());
        }
    }
    paths
}

#[test]
fn every_flag_and_argument_that_takes_a_path_is_covered() {
    let mut covered =
        BTreeSet::from_iter(EXEMPT.iter().flat_map(|it| it.1.split(", ")).map(String::from));
    for line in READERS.iter().chain(&WRITERS).map(|it| it.0).chain([SERVER, ACCESS]) {
        let words = Vec::from_iter(line.split(' '));
        for (index, _) in words.iter().enumerate().filter(|(_, word)| word.contains(['<', '>'])) {
            let flag = Some(words[index - 1]).filter(|word| word.starts_with("--"));
            covered.insert(flag.map_or_else(|| words[..index].join(" "), String::from));
        }
    }
    let documented = documented_paths();
    assert!(documented.len() > 30, "{documented:?}");
    assert_eq!(Vec::from_iter(documented.difference(&covered)), [""; 0]);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Plain,
    MarkAndCrlf,
    Utf16,
    /// With this extension. Only snapshots and the input of `import` are decompressed.
    Compressed(&'static str),
    Pipe,
    /// For the first file of a line. The others are plain.
    Standard,
}

struct Site {
    dir: tempfile::TempDir,
    urls: [String; 2],
    form: Form,
    /// The ends of pipes that a command inherits.
    inherited: Vec<OwnedFd>,
}

fn unused_name() -> String {
    format!("new-{}", free_port())
}

impl Site {
    fn new(form: Form) -> Self {
        let dir = scratch();
        let authority = Authority::new(dir.path(), "ca");
        for name in ["server", "client"] {
            authority.issue(name);
        }
        let crl = std::fs::read_to_string(authority.revoke("crl.pem", &[], true)).unwrap();
        for (name, content) in [
            ("crl", crl.as_str()),
            ("size", "1\n"),
            ("password", "sécret\n"),
            ("archive.key", &"ab".repeat(32)),
            ("keys.jsonl", "{\"key\":\"é\",\"value\":\"value\"}\n"),
            ("revisions", "2\n"),
            ("revd.yaml", "name: é\nquota-backend-bytes: 1GiB\n"),
            ("txn", "value(\"é\") = \"value\"\n\n\n\n"),
        ] {
            std::fs::write(dir.path().join(name), content).unwrap();
        }
        let urls = [(); 2].map(|()| format!("https://127.0.0.1:{}", free_port()));
        Self { dir, urls, form, inherited: Vec::new() }
    }

    fn inherit(&mut self, end: OwnedFd) -> String {
        rustix::io::fcntl_setfd(&end, rustix::io::FdFlags::empty()).unwrap();
        let path = format!("/dev/fd/{}", end.as_raw_fd());
        self.inherited.push(end);
        path
    }

    /// Returns the path of a file in this site's form.
    fn variant(&mut self, name: &str) -> String {
        let bytes = std::fs::read(self.dir.path().join(name)).unwrap();
        let windows = || format!("\u{feff}{}", text(&bytes).replace('\n', "\r\n"));
        let (extension, bytes) = match self.form {
            Form::MarkAndCrlf if !name.ends_with(".db") => ("bom", windows().into()),
            Form::Utf16 if !name.ends_with(".db") => {
                ("utf16", windows().encode_utf16().flat_map(u16::to_le_bytes).collect())
            }
            Form::Compressed(extension) if matches!(name, "backup.db" | "keys.jsonl") => {
                (extension, bytes)
            }
            Form::Pipe => {
                let (reader, mut writer) = std::io::pipe().unwrap();
                std::thread::spawn(move || writer.write_all(&bytes));
                return self.inherit(reader.into());
            }
            _ => return name.to_owned(),
        };
        let path = self.dir.path().join(format!("{name}.{extension}"));
        let mut file = revd_files::Writer::create(&path).unwrap();
        file.write_all(&bytes).and_then(|()| file.finish()).unwrap();
        path.display().to_string()
    }

    /// `- <NAME` redirects standard input.
    fn command(&mut self, line: &str, output: &str) -> Command {
        let line = line.replace("$ACCESS", ACCESS).replace("$CLIENT", &self.urls[0]);
        let archive = format!("file://{}/archive", self.dir.path().display());
        let line = line.replace("$PEER", &self.urls[1]).replace("$ARCHIVE", &archive);
        let (line, mut input) = match line.split_once(" - <") {
            Some((line, name)) => (line, Some(self.variant(name))),
            None => (line.as_str(), None),
        };
        let (program, words) = line.split_once(' ').unwrap();
        let mut command = support::command(Path::new(REVCTL).with_file_name(program));
        for word in words.split(' ') {
            command.arg(match word.split_once('<') {
                Some((start, name)) if self.form == Form::Standard && input.is_none() => {
                    input = Some(name.to_owned());
                    format!("{start}-")
                }
                Some((start, name)) => format!("{start}{}", self.variant(name)),
                None if word == "NEW" => unused_name(),
                None => word.replace('>', output),
            });
        }
        let input = input.map(|name| std::fs::File::open(self.dir.path().join(name)).unwrap());
        command.current_dir(self.dir.path()).stdin(input.map_or_else(Stdio::null, Stdio::from));
        command
    }

    fn try_run(&mut self, line: &str, output: &str) -> Output {
        let result = self.command(line, output).output().unwrap();
        self.inherited.clear();
        result
    }

    #[track_caller]
    fn run(&mut self, line: &str, output: &str) -> Output {
        let result = self.try_run(line, output);
        // doctor has its own codes for findings.
        let is_done = matches!(result.status.code(), Some(0 | 10 | 11));
        assert!(is_done, "{:?}: {line}: {}", self.form, text(&result.stderr));
        result
    }

    fn start_server(&mut self) -> Process {
        let log = self.dir.path().join("log");
        // A server's standard input is closed. `READERS` has a line with its configuration file.
        let form = self.form;
        self.form = if form == Form::Standard { Form::Plain } else { form };
        let mut server = Process::spawn(&mut self.command(SERVER, ""), &log).unwrap();
        self.form = form;
        let [put, _, verify] = [1, 2, 3].map(|index| READERS[index].0);
        for line in [put, verify] {
            wait_until(line, || {
                assert!(server.is_alive(), "{:?}: {}", self.form, server.read_log());
                self.try_run(line, "").status.success()
            });
        }
        self.run("revctl snapshot save backup.db $ACCESS", "");
        server
    }

    /// Runs a line, and returns the bytes that it has written in this site's form.
    fn written(&mut self, line: &str) -> Vec<u8> {
        match self.form {
            Form::Standard => self.run(line, "-").stdout,
            Form::Pipe => {
                // Standard output is a pipe too, and no other test's process inherits it.
                let stdout = self.run(line, "/dev/stdout").stdout;
                assert!(!stdout.ends_with(b"/dev/stdout\n"), "{line}");
                stdout
            }
            form => {
                let extension = if let Form::Compressed(it) = form { it } else { "out" };
                let name = format!("{}.{extension}", unused_name());
                self.run(line, &name);
                std::fs::read(self.dir.path().join(name)).unwrap()
            }
        }
    }
}

fn check(form: Form) {
    let mut site = Site::new(form);
    let _server = site.start_server();
    for (line, part) in READERS {
        let output = site.run(line, "");
        let all = text(&output.stdout) + &text(&output.stderr);
        assert!(all.contains(part), "{form:?}: {line}: {all}");
    }
    for (line, part) in WRITERS.iter().filter(|_| !matches!(form, Form::MarkAndCrlf | Form::Utf16))
    {
        let stored = site.written(line);
        match form {
            Form::Compressed("zst") => assert_eq!(stored[..2], [0x28, 0xb5], "{line}"),
            Form::Compressed(_) => assert_eq!(stored[..2], [0x1f, 0x8b], "{line}"),
            _ => {}
        }
        let mut content = Vec::new();
        let reader = revd_files::Reader::new(std::io::Cursor::new(stored));
        reader.and_then(|mut reader| reader.read_to_end(&mut content)).unwrap();
        assert!(text(&content).contains(part), "{form:?}: {line}");
        if line.contains("snapshot") {
            std::fs::write(site.dir.path().join("written.db"), content).unwrap();
            assert_eq!(text(&site.run("revctl snapshot status written.db", "").stderr), "");
        }
    }
}

#[test]
fn files_from_windows_are_read() {
    [Form::MarkAndCrlf, Form::Utf16].into_iter().for_each(check);
}

#[test]
fn compressed_files_are_read_and_written() {
    [Form::Compressed("gz"), Form::Compressed("zst")].into_iter().for_each(check);
}

#[test]
fn pipes_and_standard_streams_are_read_and_written() {
    [Form::Pipe, Form::Standard].into_iter().for_each(check);
}

#[test]
fn a_truncated_file_and_a_second_reader_of_standard_input_are_errors() {
    let mut site = Site::new(Form::Plain);
    let _server = site.start_server();
    site.run("revctl snapshot save cut.db.gz $ACCESS", "");
    let file =
        std::fs::File::options().write(true).open(site.dir.path().join("cut.db.gz")).unwrap();
    file.set_len(file.metadata().unwrap().len() - 3).unwrap();
    let second = format!("revctl put k {} - <password", ACCESS.replace("<password", "-"));
    for (line, part) in [
        ("revctl snapshot status cut.db.gz", "gzip data is truncated"),
        ("revctl snapshot restore cut.db.gz --data-dir cut", "gzip data is truncated"),
        (&second, "already reads standard input"),
    ] {
        let output = site.try_run(line, "");
        assert!(!output.status.success() && text(&output.stderr).contains(part), "{output:?}");
    }
    assert!(!site.dir.path().join("cut").exists());
}

#[test]
fn a_file_with_spaces_around_the_password_logs_in_after_it_has_set_the_password() {
    let mut site = Site::new(Form::Plain);
    let _server = site.start_server();
    std::fs::write(site.dir.path().join("new"), "changed \r\n").unwrap();
    site.run("revctl user passwd root --interactive=false $ACCESS - <new", "");
    site.run(&format!("revctl user list {}", ACCESS.replace("<password", "new")), "");
}
