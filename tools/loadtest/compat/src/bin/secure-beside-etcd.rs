//! Forwards to `cargo loadtest secure`.

fn main() {
    benches::loadtest("secure");
}
