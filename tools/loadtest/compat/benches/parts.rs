//! Forwards to `cargo bench`.

fn main() {
    benches::bench(&[]);
}
