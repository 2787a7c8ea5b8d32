//! Forwards to `cargo loadtest leases`.

fn main() {
    benches::loadtest("leases");
}
