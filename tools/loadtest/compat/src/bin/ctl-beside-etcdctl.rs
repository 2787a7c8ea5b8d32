//! Forwards to `cargo loadtest ctl`.

fn main() {
    benches::loadtest("ctl");
}
