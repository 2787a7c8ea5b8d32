//! Forwards to `cargo loadtest recovery`.

fn main() {
    benches::loadtest("recovery");
}
