//! Archives in MinIO and in SeaweedFS, in buckets with and without versioning and Object Lock.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use revd_archive::{Archive, Location, Target};
use revd_requires::requires;

use crate::member::{Member, state, timeline, with_base_after};

const USER: &str = "operator";
const SECRET: &str = "correct-secret";

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                    <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>\
                    </Rule></ObjectLockConfiguration>";

struct Server {
    process: Child,
    endpoint: String,
    dir: tempfile::TempDir,
}

fn free_ports<const N: usize>() -> [u16; N] {
    let listeners = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    listeners.each_ref().map(|listener| listener.local_addr().unwrap().port())
}

impl Server {
    fn start(program: &str, arguments: &str, variables: &[(&str, &str)], port: u16) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command =
            Command::new(Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(program));
        command.args(arguments.split_whitespace()).current_dir(&dir).stdin(Stdio::null());
        command.env_clear().env("HOME", dir.path()).envs(variables.iter().copied());
        let log = File::create(dir.path().join("log")).unwrap();
        let process = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let server = Self { process, endpoint: format!("http://127.0.0.1:{port}"), dir };
        let deadline = Instant::now() + Duration::from_secs(120);
        while server
            .request("PUT", "ready", "", &[])
            .and(server.request("PUT", "ready/a", "a", &[]))
            .is_err()
        {
            let log = std::fs::read_to_string(server.dir.path().join("log"));
            assert!(Instant::now() < deadline, "{}", log.unwrap());
            let _ = server.request("DELETE", "ready", "", &[]);
            std::thread::sleep(Duration::from_millis(200));
        }
        server
    }

    /// Returns the headers and the body of the response.
    fn request(
        &self,
        method: &str,
        path: &str,
        body: &str,
        headers: &[&str],
    ) -> Result<String, String> {
        let mut curl = Command::new("curl");
        curl.args([
            "-q",
            "--silent",
            "--include",
            "--fail-with-body",
            "--noproxy",
            "*",
            "-m",
            "30",
        ]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{USER}:{SECRET}")]);
        let common = ["x-amz-content-sha256: UNSIGNED-PAYLOAD", "content-type: application/xml"];
        curl.args(headers.iter().chain(&common).flat_map(|header| ["--header", header]));
        curl.args(["--request", method, "--data", body, &format!("{}/{path}", self.endpoint)]);
        let output = curl.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Writes, merges, expires, verifies and restores an archive in each kind of bucket.
    fn check(&self, parameters: &str) {
        for bucket in ["plain", "versioned", "locked"] {
            let headers = ["x-amz-bucket-object-lock-enabled: true"];
            self.request("PUT", bucket, "", &headers[..usize::from(bucket == "locked")]).unwrap();
            // This is the MD5 of `LOCK`.
            let checksum = ["content-md5: bAtV4GhRHjlhyrqo+OfhYg=="];
            match bucket {
                "versioned" => self.request("PUT", "versioned?versioning=", VERSIONING, &[]),
                "locked" => self.request("PUT", "locked?object-lock=", LOCK, &checksum),
                _ => self.request("PUT", "plain/db/foreign", "text", &[]),
            }
            .unwrap();
            let url = format!("s3://{bucket}/db?endpoint={}{parameters}", self.endpoint);
            let variables = [("AWS_ACCESS_KEY_ID", USER), ("AWS_SECRET_ACCESS_KEY", SECRET)];
            let location = Location::new(&url, None, variables.map(|(a, b)| (a.into(), b.into())));
            let mut options = with_base_after(40);
            options.retention = Duration::from_secs(400);
            let mut member = Member::on(Archive::open(&location).unwrap(), options);
            member.write_segments(100);
            let mut listed = timeline(&member.archive);
            member.write_segments(100);

            let result = listed.verify().unwrap();
            assert!(result.is_complete && result.problems.is_empty(), "{:?}", result.problems);
            let [span] = listed.spans()[..] else { panic!("{bucket}: {:?}", listed.spans()) };
            assert!(span.first.revision > 2 && span.files < 60, "{bucket}: {span:?}");
            for revision in [span.first.revision, 130, 201] {
                let found = state(&member.archive, Target::Revision(revision)).unwrap();
                assert_eq!(found, format!("a={revision}"), "{bucket}");
            }
            let marker = self.request("GET", &format!("{bucket}/db/.revd-archive"), "", &[]);
            let marker = marker.unwrap().to_lowercase();
            assert_eq!(marker.contains("lock-mode: compliance"), bucket == "locked", "{marker}");
            assert_eq!(marker.contains("encryption: aes256"), !parameters.is_empty(), "{marker}");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[requires(minio)]
#[ignore = "long tier: cargo xtask long object-stores"]
#[test]
fn minio_with_server_side_encryption() {
    let [port] = free_ports();
    let variables = [
        ("MINIO_ROOT_USER", USER),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_KMS_SECRET_KEY", "key:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
    ];
    let arguments = format!("server data --quiet --address 127.0.0.1:{port}");
    Server::start("minio/bin/minio", &arguments, &variables, port).check("&sse=AES256");
}

#[requires(seaweedfs)]
#[ignore = "long tier: cargo xtask long object-stores"]
#[test]
fn seaweedfs() {
    let ports = free_ports::<8>();
    let mut arguments = "server -dir=. -ip=127.0.0.1 -s3 -s3.port.iceberg=0 -volume.max=100 \
                         -master.volumeSizeLimitMB=16 -filer.localSocket=filer.sock \
                         -s3.localSocket=s3.sock"
        .to_owned();
    for (name, ports) in ["s3", "master", "volume", "filer"].iter().zip(ports.chunks(2)) {
        arguments += &format!(" -{name}.port={} -{name}.port.grpc={}", ports[0], ports[1]);
    }
    let variables = [("AWS_ACCESS_KEY_ID", USER), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    Server::start("seaweedfs/bin/weed", &arguments, &variables, ports[0]).check("");
}
