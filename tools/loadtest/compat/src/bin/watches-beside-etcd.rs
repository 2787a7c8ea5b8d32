//! Forwards to `cargo loadtest watches`.

fn main() {
    benches::loadtest("watches");
}
