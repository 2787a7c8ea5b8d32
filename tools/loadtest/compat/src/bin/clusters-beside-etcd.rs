//! Forwards to `cargo loadtest clusters`.

fn main() {
    benches::loadtest("clusters");
}
