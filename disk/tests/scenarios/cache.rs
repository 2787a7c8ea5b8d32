//! What a mapping of a real file reports about the page cache.

use revd_disk::{Access, BLOCK, Buffer, Disk, Open, Real};

#[test]
fn only_a_buffered_read_puts_a_direct_write_into_the_page_cache() {
    let dir = tempfile::tempdir().unwrap();
    let file = Real::new().open(&dir.path().join("file"), Open::new_file(Access::Direct)).unwrap();
    let (mut written, mut read) = (Buffer::zeroed(128 * BLOCK), Buffer::zeroed(16 * BLOCK));
    written.fill(7);
    file.write_at(&written, 0).unwrap();
    let (mapping, offset) = (file.map(1 << 20).unwrap(), 80 * BLOCK as u64);
    file.read_uncached_at(&mut read, offset).unwrap();
    assert!(read.iter().all(|byte| *byte == 7));
    let before = mapping.cached_blocks(64);
    assert!(before == 0 || !file.is_direct(), "{before:#x}");

    mapping.prefetch(offset, read.len() as u64);
    file.read_exact_at(&mut read, offset).unwrap();
    if file.is_direct() {
        assert_eq!(mapping.cached_blocks(64), 0xffff_0000, "no other block is read ahead");
    }
    assert!(file.read_uncached_at(&mut read, 1 << 20).unwrap_err().is_unreadable());
}
