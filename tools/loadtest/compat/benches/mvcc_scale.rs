//! Forwards to the benchmark of the same name in `revd-loadtest`.

fn main() {
    benches::bench(&["--package=revd-loadtest", "--bench=mvcc_scale"]);
}
