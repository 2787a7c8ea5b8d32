//! Forwards to `cargo loadtest restart`.

fn main() {
    benches::loadtest("restart");
}
