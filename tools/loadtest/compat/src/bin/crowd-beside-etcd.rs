//! Forwards to `cargo loadtest crowd`.

fn main() {
    benches::loadtest("crowd");
}
