//! Forwards to `cargo loadtest everyday`.

fn main() {
    benches::loadtest("everyday");
}
