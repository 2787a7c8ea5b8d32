//! Forwards to `cargo loadtest single`.

fn main() {
    benches::loadtest("single");
}
