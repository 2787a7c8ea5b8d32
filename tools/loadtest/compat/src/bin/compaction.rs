//! Forwards to `cargo loadtest compaction`.

fn main() {
    benches::loadtest("compaction");
}
