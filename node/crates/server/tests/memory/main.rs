//! A randomized test that no client can push a server's heap above the client memory budget plus a
//! constant.
//!
//! From a seed, it generates requests within the documented limits for every method, over gRPC,
//! JSON, the v2 API and the console. The requests have long values or many elements, or are deeply
//! nested, compressed, repeated or cancelled, or their responses are never read. A counting
//! allocator measures the heap of all threads, so this binary has only one test.
//!
//! `SEED=n` repeats a run, and `REVD_SOAK_SECONDS=n` tries new seeds for that long.

#![allow(clippy::unwrap_used, unreachable_pub, reason = "a test binary of several files")]

mod client;
mod cluster;
mod console;
mod message;
mod methods;

use std::io::Write;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use flate2::write::GzEncoder;
use peak_alloc::PeakAlloc;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use revd_sim::Chance;
use revd_sim::runs::Seeds;

use client::{Http1, Http2, Reading, Request, websocket_frame};
use cluster::Cluster;
use message::{Message, Shape};

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const MIB: usize = 1 << 20;

/// `--experimental-max-client-bytes`.
const BUDGET: usize = 8 * MIB;

/// `--max-request-bytes`.
const REQUEST_BYTES: usize = 256 << 10;

/// The total uncompressed size of the requests or responses of one case.
const VOLUME: usize = 40 * MIB;

/// How much a case may store before it waits for a checkpoint. Until then the tree holds stored
/// data in memory, which is not charged to the client budget.
const STORED_BYTES: usize = 2 * MIB;

/// Below this size, a few calls are enough: they could not exceed any budget.
const SMALL_BYTES: usize = 2_000;

/// The approximate size of one decoded value in a request.
const VALUE_BYTES: usize = 256;

/// How far the heap may exceed the budget. This covers the buffers of the WAL and the tree, the
/// message that each I/O thread is processing, and two long reads per CPU, each of up to 1 MiB plus
/// one value.
fn overhead() -> usize {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    8 * MIB + cpus * 3 * MIB
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn peak_memory_stays_within_the_budget_and_a_constant() {
    match Seeds::wanted(1) {
        Seeds::One(seed) => run(seed),
        Seeds::First(count) => (0..count).for_each(run),
        Seeds::Until(end) => {
            while Instant::now() < end {
                run(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64);
            }
        }
    }
}

fn run(seed: u64) {
    println!("replay with SEED={seed}");
    let pool = DescriptorPool::decode(revd_api::FILE_DESCRIPTOR_SET).unwrap();
    let mut run = Run { cluster: Cluster::start(), rng: Chance::new(seed), cases: Vec::new() };
    run.settle();
    if cfg!(feature = "console") {
        run.console_requests();
        run.console_downloads();
    }
    for service in pool.services() {
        service.methods().for_each(|method| run.method(&method));
    }
    run.http_requests();
    run.slow_watchers();
    run.websocket_pings();
    let Run { cluster, mut cases, .. } = run;
    cluster.stop();

    // Use the minimum as the baseline, because the memory of earlier requests is freed at varying
    // times.
    let idle = cases.iter().map(|case| case.before).min().unwrap();
    cases.sort_by_key(|case| case.peak);
    let shown = |case: &Case| {
        format!("{:5.1} MiB: {}\n", case.peak.saturating_sub(idle) as f64 / MIB as f64, case.name)
    };
    let highest: String = cases.iter().rev().take(10).map(shown).collect();
    println!("{} cases, with these highest peaks:\n{highest}", cases.len());
    let limit = BUDGET + overhead();
    let exceeding = cases.iter().filter(|case| case.peak > idle + limit).count();
    assert_eq!(exceeding, 0, "cases have exceeded {} MiB with SEED={seed}", limit / MIB);
    let costly = cases.iter().filter(|case| case.peak > case.before + BUDGET / 4).count();
    println!("{costly} cases took more than a quarter of the budget");
    assert!(costly > cases.len() / 20, "the generator is too weak");
}

struct Case {
    name: String,
    /// The size of the heap before the case and its peak, without the client's own request.
    before: usize,
    peak: usize,
}

struct Run {
    cluster: Cluster,
    rng: Chance,
    cases: Vec<Case>,
}

/// How many times a request is sent, and to which server.
#[derive(Clone, Copy, Debug)]
struct Load {
    calls: usize,
    has_quorum: bool,
    /// Whether each call gets a response soon.
    responds: bool,
}

impl Run {
    fn measure(&mut self, name: String, client_bytes: usize, act: impl FnOnce(&Cluster)) {
        let before = HEAP.current_usage() - client_bytes;
        HEAP.reset_peak_usage();
        client::case(|| act(&self.cluster));
        self.settle();
        self.cases.push(Case { name, before, peak: HEAP.peak_usage() - client_bytes });
    }

    /// Waits until the healthy server has applied and written everything that it has accepted.
    fn settle(&self) {
        self.cluster.put("barrier", 0);
        self.cluster.await_checkpoint();
    }

    /// Sends each request of a method in every shape over gRPC, and in two shapes over JSON.
    /// Outside the long tier, it sends a sample of the shapes.
    fn method(&mut self, method: &MethodDescriptor) {
        let requests = methods::requests(method.parent_service().name(), method.name());
        assert!(!requests.is_empty(), "methods.rs has no request for {}", method.full_name());
        for request in requests {
            let plain = Message::parse(&method.input(), &request);
            let mut shapes = Vec::new();
            for shape in Shape::ALL {
                let bytes = self.rng.size(REQUEST_BYTES / 2, REQUEST_BYTES - 1_000);
                let shaped = plain.shaped(&method.input(), shape, bytes, &mut self.rng);
                shapes.extend(shaped.map(|message| (shape, message)));
            }
            let step = revd_sim::sample(3) as usize;
            for (shape, message) in shapes.iter().skip(self.rng.place(step)).step_by(step) {
                self.grpc(method, &format!("{shape:?} {request}"), message);
            }
            let other = self.rng.size(1, shapes.len() - 1);
            let both = [&shapes[0], &shapes[other]];
            let step = step.min(both.len());
            for (shape, message) in both.into_iter().skip(self.rng.place(step)).step_by(step) {
                self.json(method, &format!("{shape:?} {request}"), message);
            }
        }
    }

    /// Small requests go to the healthy server, because their responses may be large.
    fn load(&mut self, method: &str, what: &str, request_bytes: usize, values: usize) -> Load {
        let has_quorum = request_bytes < SMALL_BYTES || self.rng.permille(300);
        let response_bytes = if has_quorum { methods::response_bytes(method, what) } else { 0 };
        let calls = match request_bytes.max(values * VALUE_BYTES).max(response_bytes) {
            ..SMALL_BYTES => 8,
            bytes => (VOLUME / bytes.max(REQUEST_BYTES)).max(2),
        };
        let calls = match has_quorum && methods::stores(method, what) {
            true => calls.min(STORED_BYTES / REQUEST_BYTES),
            false => calls,
        };
        Load { calls, has_quorum, responds: has_quorum && !methods::waits(method) }
    }

    fn grpc(&mut self, method: &MethodDescriptor, what: &str, message: &Message) {
        let (values, mut message) = (message.values(), message.protobuf());
        let mut load = self.load(method.name(), what, message.len(), values);
        let mut headers = vec![("content-type", "application/grpc")];
        let is_compressed = self.rng.permille(700);
        if is_compressed {
            let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(&message).unwrap();
            message = encoder.finish().unwrap();
            headers.push(("grpc-encoding", "gzip"));
        }
        let length = (message.len() as u32).to_be_bytes();
        let body = [&[u8::from(is_compressed)], &length[..], &message].concat();
        drop(message);
        let bodies = if method.is_client_streaming() { self.rng.pick(&[2, 64]) } else { 1 };
        let bodies = bodies.min(load.calls);
        load.calls /= bodies;
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let request = Request { method: "POST", path, headers, body, bodies, repeated_headers: 0 };
        self.http2(&format!("{what}, gzip {is_compressed}"), request, load);
    }

    fn json(&mut self, method: &MethodDescriptor, what: &str, message: &Message) {
        let Some(path) = json_path(method) else { return };
        let body = message.json().into_bytes();
        let load = self.load(method.name(), what, body.len(), message.values());
        if body.len() < SMALL_BYTES && load.responds && self.rng.permille(300) {
            let frame = websocket_frame(1, &body);
            return self.measure(format!("{path} {what}, websockets"), 0, |cluster| {
                let open = |_| Http1::websocket(&cluster.socket(true), &path, &frame, 1);
                let mut clients: Vec<_> = (0..load.calls).map(open).collect();
                clients.iter_mut().for_each(|client| _ = client.read_byte());
            });
        }
        let bodies = if method.is_client_streaming() { 2 } else { 1 };
        let headers = Vec::new();
        let request = Request { method: "POST", path, headers, body, bodies, repeated_headers: 0 };
        match load.responds && self.rng.permille(500) {
            true => self.http1(what, &request, load),
            false => self.http2(what, request, load),
        }
    }

    fn http_requests(&mut self) {
        let bytes = self.rng.size(REQUEST_BYTES / 2, REQUEST_BYTES - 1_000);
        for at in 0..methods::http_requests(0).len() {
            let (method, path, content_type, body) = methods::http_requests(bytes).swap_remove(at);
            let (headers, body) = (vec![("content-type", content_type)], body.into_bytes());
            let what = format!("{} bytes", body.len());
            let values = body.iter().filter(|byte| b"&,".contains(byte)).count();
            // The stored value has six times its size in JSON.
            let bytes = REQUEST_BYTES * if body.is_empty() { 6 } else { 1 };
            let calls = (VOLUME / bytes.max(values * VALUE_BYTES)).max(2);
            let has_quorum = method == "GET" || self.rng.permille(300);
            let load = Load { calls, has_quorum, responds: has_quorum };
            let request = Request { method, path, headers, body, bodies: 1, repeated_headers: 0 };
            self.http1(&what, &request, Load { has_quorum: true, responds: true, ..load });
            self.http2(&what, request, load);
        }
    }

    fn http1(&mut self, what: &str, request: &Request, load: Load) {
        let case = format!("{:.50} {what}, HTTP/1.1, {load:?}", request.path);
        self.measure(case, request.body.capacity(), |cluster| {
            let send = |_| Http1::send(&cluster.socket(load.has_quorum), request);
            let mut clients: Vec<_> = (0..load.calls).map(send).collect();
            clients.iter_mut().for_each(|client| _ = client.read_byte());
        });
    }

    fn http2(&mut self, what: &str, mut request: Request, mut load: Load) {
        let most = REQUEST_BYTES as u32 - 2_000;
        let readings = [Reading::Window(0), Reading::Window(most), Reading::Late, Reading::Cancels];
        let (reading, connections) = (self.rng.pick(&readings), self.rng.size(1, 3));
        if self.rng.permille(100) {
            request.repeated_headers = self.rng.pick(&[100, 5_000]);
            load.calls = load.calls.min(2 * VOLUME / (3_000 * request.repeated_headers));
        }
        let Request { path, repeated_headers: headers, .. } = &request;
        let case =
            format!("{path:.50} {what}, {connections} × {reading:?}, {headers} headers, {load:?}");
        self.measure(case, request.body.capacity(), |cluster| {
            let connect = |_| Http2::connect(&cluster.socket(load.has_quorum), reading);
            let mut clients: Vec<_> = (0..connections).map(connect).collect();
            (0..load.calls).for_each(|call| clients[call % connections].send(&request));
            clients.iter_mut().for_each(|client| client.wait(load.responds));
        });
    }

    /// Opens unread watch streams one after another, so that each queues different events.
    fn slow_watchers(&mut self) {
        let request = Request {
            method: "POST",
            path: "/etcdserverpb.Watch/Watch".to_owned(),
            headers: vec![("content-type", "application/grpc")],
            body: b"\0\0\0\0\x05\x0a\x03\x0a\x01w".to_vec(),
            bodies: 1,
            repeated_headers: 0,
        };
        self.measure("watchers that do not read".to_owned(), 0, |cluster| {
            let mut client = Http2::connect(&cluster.socket(true), Reading::Window(0));
            for _ in 0..VOLUME / STORED_BYTES {
                client.send(&request);
                client.wait(false);
                for _ in 0..STORED_BYTES / REQUEST_BYTES {
                    cluster.put("w", REQUEST_BYTES - 1_000);
                }
                cluster.await_checkpoint();
            }
        });
    }

    fn websocket_pings(&mut self) {
        let pings = websocket_frame(9, &[0; 125]).repeat(500);
        self.measure("pings of a websocket that is not read".to_owned(), 0, |cluster| {
            Http1::websocket(&cluster.socket(true), "/v3/watch", &pings, VOLUME / pings.len());
        });
    }
}

/// The path of a method in the JSON gateway, if it has one.
fn json_path(method: &MethodDescriptor) -> Option<String> {
    let http = method.parent_pool().get_extension_by_name("google.api.http").unwrap();
    let options = method.options();
    let rule = options.has_extension(&http).then(|| options.get_extension(&http))?;
    Some(rule.as_message()?.get_field_by_name("post")?.as_str()?.to_owned())
}
