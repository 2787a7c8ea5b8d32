//! Forwards to `cargo loadtest scale`.

fn main() {
    benches::loadtest("scale");
}
