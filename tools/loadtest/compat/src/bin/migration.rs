//! Forwards to `cargo loadtest migration`.

fn main() {
    benches::loadtest("migration");
}
