//! An import rejects every kind of corrupt chunk, and then continues with the correct one.

use revd_mvcc::store::{ChunkError, Import, ImportError};

use crate::snapshot::world::{Random, begin, install};
use crate::snapshot::{seeds, small};

fn rejected(import: &mut Import, bytes: &[u8]) -> ChunkError {
    match import.push(bytes) {
        Err(ImportError::Chunk(error)) => error,
        other => panic!("{other:?}"),
    }
}

/// Flips each bit of short chunks and each byte of long ones, at their position in the stream.
#[test]
fn any_changed_bit_is_found() {
    let (world, expected_snapshot, chunks) = small(9, 300);
    let mut import = begin(&world.disk);
    let mut tried = 0;
    for chunk in &chunks {
        let mut corrupted = chunk.clone();
        let all = chunk.len() < 200;
        for at in 0..chunk.len() {
            for bit in (0..8).filter(|bit| all || at % 8 == *bit) {
                corrupted[at] ^= 1 << bit;
                rejected(&mut import, &corrupted);
                corrupted[at] ^= 1 << bit;
                tried += 1;
            }
        }
        import.push(chunk).unwrap();
    }
    assert!(tried > 10_000, "{tried}");
    expected_snapshot.check(&install(import.finish(b"").unwrap(), &world.disk));
}

#[test]
fn any_shortened_or_extended_chunk_is_rejected() {
    let (world, expected_snapshot, chunks) = small(9, 300);
    let mut import = begin(&world.disk);
    for chunk in &chunks {
        for len in 0..chunk.len() {
            let error = rejected(&mut import, &chunk[..len]);
            assert!(matches!(error, ChunkError::Length { .. }), "{error}");
        }
        let error = rejected(&mut import, &[&chunk[..], b"\0"].concat());
        assert!(matches!(error, ChunkError::Length { .. }), "{error}");
        import.push(chunk).unwrap();
    }
    expected_snapshot.check(&install(import.finish(b"").unwrap(), &world.disk));
}

/// Before each chunk, offers all other chunks of the stream, and those of another snapshot.
#[test]
fn missing_repeated_reordered_and_foreign_chunks_are_rejected() {
    for seed in seeds(6) {
        let (world, expected_snapshot, chunks) = small(seed, 400);
        let (_, _, others) = small(seed + 1_000, 400);
        let mut import = begin(&world.disk);
        for (at, chunk) in chunks.iter().enumerate() {
            for (other, wrong) in chunks.iter().enumerate().filter(|(other, _)| *other != at) {
                let error = rejected(&mut import, wrong);
                let is_order = matches!(error, ChunkError::OutOfOrder { .. });
                assert!(is_order, "{other} in place of {at}: {error}");
            }
            for foreign in others.iter().skip(usize::from(at == 0)) {
                let error = rejected(&mut import, foreign);
                let is_told = match error {
                    ChunkError::OtherSnapshot { .. } => at > 0,
                    ChunkError::OutOfOrder { expected: 0, .. } => at == 0,
                    _ => false,
                };
                assert!(is_told, "{error}");
            }
            import.push(chunk).unwrap();
        }
        for chunk in &chunks {
            assert_eq!(rejected(&mut import, chunk), ChunkError::Ended);
        }
        expected_snapshot.check(&install(import.finish(b"").unwrap(), &world.disk));
    }
}

/// Two streams of one snapshot are chunked differently. An import accepts only the chunks that
/// continue its position, and the result is the same.
#[test]
fn streams_with_different_chunks_mix_only_where_they_fit() {
    for seed in seeds(10) {
        let (mut world, expected_snapshot, small) = small(seed, 200);
        let mut export = world.store.export(b"the note").unwrap();
        let large = crate::snapshot::chunks(&mut export, 900);
        drop(export);
        let mut random = Random::new(seed);
        let mut import = begin(&world.disk);
        while !import.is_complete() {
            let from = if random.below(2) == 0 { &small } else { &large };
            let any = &from[random.below(from.len() as u64) as usize];
            // Most chunks are rejected. Every accepted one must be correct.
            match import.push(any) {
                Ok(()) | Err(ImportError::Chunk(ChunkError::OutOfOrder { .. })) => {}
                Err(error) => panic!("SEED={seed}: {error}"),
            }
        }
        expected_snapshot.check(&install(import.finish(b"").unwrap(), &world.disk));
    }
}

#[test]
fn an_incomplete_snapshot_cannot_be_finished() {
    let (world, _, chunks) = small(9, 300);
    for taken in 0..chunks.len() {
        let mut import = begin(&world.disk);
        // Nothing of the earlier round is durable, so the import starts again.
        assert_eq!(import.position(), None);
        chunks[..taken].iter().for_each(|chunk| import.push(chunk).unwrap());
        assert!(matches!(import.finish(b""), Err(ImportError::Unfinished { .. })));
    }
}
