//! Browsers that send large requests to the console, or stop reading its responses.

use crate::client::{Http1, Request};
use crate::cluster::Cluster;
use crate::{REQUEST_BYTES, Run};

/// Their fixed charges take half of the budget, which leaves some for their requests.
const CONNECTIONS: usize = 64;

fn request(method: &'static str, path: String, body: String) -> Request {
    let (headers, body) = (vec![("content-type", "application/json")], body.into_bytes());
    Request { method, path, headers, body, bodies: 1, repeated_headers: 0 }
}

fn send(cluster: &Cluster, request: &Request) -> Http1 {
    Http1::send(&cluster.socket(true).with_extension("console"), request)
}

fn read_until(client: &mut Http1, end: u8) -> String {
    let bytes = std::iter::from_fn(|| client.read_byte());
    bytes.take_while(|byte| *byte != end).map(char::from).collect()
}

impl Run {
    pub fn console_requests(&mut self) {
        let long = || "A".repeat(REQUEST_BYTES);
        let undo = r#""revision":"1","deletesCreated":true,"includesLeased":true"#;
        for (name, status, fields) in [
            ("get", "200", r#""key":"big/0","isWhole":true"#.to_owned()),
            ("list", "200", r#""prefix":"big/""#.to_owned()),
            ("search", "200", r#""prefix":"big/","text":"x","inValues":true"#.to_owned()),
            ("usage", "200", r#""prefix":"big/""#.to_owned()),
            ("versions", "200", r#""key":"big/0""#.to_owned()),
            ("changes", "200", r#""prefix":"big/","text":"","after":"1""#.to_owned()),
            // A plan needs more than this budget.
            ("undo-plan", "429", format!(r#""prefix":"big/",{undo}"#)),
            ("space", "200", String::new()),
            ("leases", "200", String::new()),
            ("cluster", "200", String::new()),
            ("put", "409", format!(r#""key":"k","expected":"1","value":"{}""#, long())),
            ("put", "400", format!(r#""key":[{}0]"#, "0,".repeat(REQUEST_BYTES))),
        ] {
            let request = request("POST", format!("/api/{name}"), format!("{{{fields}}}"));
            let response = read_until(&mut send(&self.cluster, &request), b'}');
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{name}: {response:.900}");
            self.measure(format!("console {name} {fields:.40}"), request.body.len(), |cluster| {
                let mut clients = [(); CONNECTIONS].map(|()| send(cluster, &request));
                clients.iter_mut().for_each(|client| _ = client.read_byte());
            });
            self.await_console();
        }
    }

    /// Waits until the console's thread has seen the disconnects, and has memory again.
    fn await_console(&self) {
        let session = request("POST", "/api/session".to_owned(), "{}".to_owned());
        let is_served = |_| read_until(&mut send(&self.cluster, &session), b'\n').contains("200");
        assert!((0..10_000).any(is_served), "the console has not released its memory");
    }

    pub fn console_downloads(&mut self) {
        let ticket = request("POST", "/api/snapshot".to_owned(), "{}".to_owned());
        self.measure("console snapshots that are not read".to_owned(), 0, |cluster| {
            let download = |_| {
                let response = read_until(&mut send(cluster, &ticket), b'}');
                let url = response.split_once(r#""url":""#)?.1.trim_end_matches('"');
                let mut client = send(cluster, &request("GET", format!("/{url}"), String::new()));
                read_until(&mut client, b'\n').contains("200").then_some(client)
            };
            let clients: Vec<_> = (0..CONNECTIONS).filter_map(download).collect();
            assert!(!clients.is_empty(), "no download has started");
        });
        self.await_console();
    }
}
