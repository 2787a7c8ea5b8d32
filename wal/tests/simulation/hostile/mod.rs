//! Opens WALs made of arbitrary or corrupted bytes. Each must either be rejected with an error or
//! work. The tests run the fuzz targets (`fuzz/`) on the fuzzer's corpus and on random input;
//! `REVD_HOSTILE=n` sets the number of random inputs for each target.

mod forge;
mod targets;

use std::path::Path;

use revd_sim::Chance;

/// Runs a target on its corpus, and on random changes of it.
fn run_target(name: &str, target: fn(&[u8])) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(name);
    let mut corpus = Vec::new();
    for file in std::fs::read_dir(&dir).unwrap() {
        corpus.push(std::fs::read(file.unwrap().path()).unwrap());
    }
    corpus.sort_unstable();
    assert!(!corpus.is_empty(), "{}", dir.display());
    corpus.iter().for_each(|data| target(data));
    let number = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let first = number("SEED", 0);
    for seed in first..first + number("REVD_HOSTILE", 3000) {
        let mut random = Chance::new(seed);
        let mut data = corpus[random.below(corpus.len() as u64) as usize].clone();
        if random.below(4) == 0 {
            let len = random.below(200) as usize;
            data = random.bytes(len);
        }
        for _ in 0..random.below(8) {
            let at = random.below(data.len() as u64 + 1) as usize;
            match data.get_mut(at) {
                Some(byte) => *byte = random.pick(&[0, 1, 2, 0x7f, 0x80, 0xff, *byte ^ 1]),
                None => data.push(random.next() as u8),
            }
        }
        let seen = std::panic::catch_unwind(|| target(&data));
        assert!(seen.is_ok(), "SEED={seed}: {name} on {data:?}");
    }
}

#[test]
fn computed_checksums_equal_those_of_a_valid_log() {
    let mut chain = 0;
    for (name, bytes) in targets::valid_log().iter().filter(|(name, _)| name.ends_with(".wal")) {
        let mut forged = bytes.clone();
        assert!(name.ends_with("1.wal") || forged[72..76] == u32::to_le_bytes(chain), "{name}");
        chain = forge::seal_all(&mut forged);
        let differs = forged.iter().zip(bytes).position(|(forged, valid)| forged != valid);
        assert_eq!(differs, None, "{name}");
    }
    assert_ne!(chain, 0);
}

#[test]
fn any_segment_header_is_rejected_or_works() {
    run_target("segment_header", targets::segment_header);
}

#[test]
fn any_batch_is_rejected_or_works() {
    run_target("batch", targets::batch);
}

#[test]
fn any_frames_are_rejected_or_work() {
    run_target("frames", targets::frames);
}

#[test]
fn any_file_names_are_rejected_or_work() {
    run_target("names", targets::names);
}

#[test]
fn any_bytes_are_rejected_or_work() {
    run_target("raw_log", targets::raw_log);
}

#[test]
fn any_forged_log_is_rejected_or_works() {
    run_target("forged_log", targets::forged_log);
}
