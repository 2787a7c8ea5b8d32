//! The RocksDB that `build.rs` chooses, through its C interface. The crate `rocksdb` generates its
//! bindings for the release that it bundles, and needs libclang for that.

#![expect(unsafe_code, reason = "calls a C library")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;

use super::maps::{MISSING, count_touched};
use super::{Map, Snapshot, UPKEEP_EVERY, Write, touch};
use crate::Result;

/// The cache holds all data, as those of the other engines do.
const SETTINGS: &str = "create_if_missing=true;compression=kNoCompression;\
    block_based_table_factory={block_cache=4G;filter_policy=bloomfilter:10:false};";

/// Keeps all values out of the sorted files. Without garbage collection, the space only grows.
pub(super) const BLOB_FILES: &str =
    "enable_blob_files=true;enable_blob_garbage_collection=true;blob_cache=4G";

type Object = *mut c_void;
type Message = *mut *mut c_char;

#[link(name = "rocksdb")]
unsafe extern "C" {
    fn rocksdb_options_create() -> Object;
    fn rocksdb_readoptions_create() -> Object;
    fn rocksdb_writeoptions_create() -> Object;
    fn rocksdb_flushoptions_create() -> Object;
    fn rocksdb_writeoptions_set_sync(options: Object, is_synced: u8);
    fn rocksdb_get_options_from_string(old: Object, text: *const c_char, new: Object, m: Message);
    fn rocksdb_open(options: Object, dir: *const c_char, m: Message) -> Object;
    fn rocksdb_flush(db: Object, options: Object, m: Message);
    fn rocksdb_property_int(db: Object, name: *const c_char, value: *mut u64) -> c_int;
    fn rocksdb_close(db: Object);

    fn rocksdb_writebatch_create() -> Object;
    fn rocksdb_writebatch_put(batch: Object, k: *const u8, kl: usize, v: *const u8, vl: usize);
    fn rocksdb_writebatch_delete(batch: Object, k: *const u8, kl: usize);
    fn rocksdb_write(db: Object, options: Object, batch: Object, m: Message);
    fn rocksdb_writebatch_destroy(batch: Object);

    fn rocksdb_get_pinned(db: Object, o: Object, k: *const u8, kl: usize, m: Message) -> Object;
    fn rocksdb_pinnableslice_value(slice: Object, len: *mut usize) -> *const u8;
    fn rocksdb_pinnableslice_destroy(slice: Object);

    fn rocksdb_create_iterator(db: Object, options: Object) -> Object;
    fn rocksdb_iter_seek(iter: Object, k: *const u8, kl: usize);
    fn rocksdb_iter_valid(iter: Object) -> u8;
    fn rocksdb_iter_value(iter: Object, len: *mut usize) -> *const u8;
    fn rocksdb_iter_next(iter: Object);
    fn rocksdb_iter_destroy(iter: Object);
}

/// An object of the library, and the function that frees it.
struct Owned(Object, unsafe extern "C" fn(Object));

impl Owned {
    /// # Safety
    /// `get` must return the address and the length of bytes that this object holds.
    unsafe fn touch(&self, get: unsafe extern "C" fn(Object, *mut usize) -> *const u8) -> u64 {
        let mut len = 0;
        // SAFETY: see above.
        touch(unsafe { std::slice::from_raw_parts(get(self.0, &raw mut len), len) })
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        // SAFETY: nothing else frees the object.
        unsafe { self.1(self.0) }
    }
}

/// Calls a function that may leave an error message.
fn fallible<T>(call: impl FnOnce(Message) -> T) -> Result<T> {
    let mut message = std::ptr::null_mut();
    let output = call(&raw mut message);
    if message.is_null() {
        return Ok(output);
    }
    // SAFETY: the library has stored a C string there.
    Err(unsafe { CStr::from_ptr(message) }.to_string_lossy().into())
}

/// The version of the library that this process has loaded. The C interface has no call for that,
/// so this creates a store in `dir`, and reads it from the file of options.
pub(crate) fn version(dir: &Path) -> Result<String> {
    drop(RocksDb::open(dir, "")?);
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b"OPTIONS-") {
            let text = std::fs::read_to_string(entry.path())?;
            if let Some(it) = text.lines().find_map(|it| it.trim().strip_prefix("rocksdb_version="))
            {
                return Ok(it.to_owned());
            }
        }
    }
    Err(format!("RocksDB has not written its version to {}", dir.display()).into())
}

/// A process opens one store, so options are never freed.
pub(super) struct RocksDb {
    db: Owned,
    for_reads: Object,
    for_writes: Object,
}

// SAFETY: RocksDB synchronizes all calls on a store, and only reads their options.
unsafe impl Sync for RocksDb {}

impl RocksDb {
    pub(super) fn open(dir: &Path, more_settings: &str) -> Result<Self> {
        let settings = CString::new([SETTINGS, more_settings].concat())?;
        let dir = CString::new(dir.as_os_str().as_encoded_bytes())?;
        // SAFETY: all arguments are new objects of the right type, or C strings.
        unsafe {
            let [defaults, options] = [rocksdb_options_create(), rocksdb_options_create()];
            fallible(|m| rocksdb_get_options_from_string(defaults, settings.as_ptr(), options, m))?;
            let db = Owned(fallible(|m| rocksdb_open(options, dir.as_ptr(), m))?, rocksdb_close);
            let for_writes = rocksdb_writeoptions_create();
            rocksdb_writeoptions_set_sync(for_writes, 1);
            Ok(Self { db, for_reads: rocksdb_readoptions_create(), for_writes })
        }
    }

    fn property(&self, name: &CStr) -> Result<u64> {
        let mut value = 0;
        // SAFETY: the store is open.
        match unsafe { rocksdb_property_int(self.db.0, name.as_ptr(), &raw mut value) } {
            0 => Ok(value),
            _ => Err(format!("RocksDB has no property {name:?}").into()),
        }
    }
}

impl Map for RocksDb {
    fn write(&self, writes: &[Write<'_>]) -> Result<()> {
        // SAFETY: the batch copies the slices, and exists until the write has returned.
        unsafe {
            let batch = Owned(rocksdb_writebatch_create(), rocksdb_writebatch_destroy);
            for (key, value) in writes {
                let (key, len) = (key.as_ptr(), key.len());
                match value {
                    Some(it) => rocksdb_writebatch_put(batch.0, key, len, it.as_ptr(), it.len()),
                    None => rocksdb_writebatch_delete(batch.0, key, len),
                }
            }
            fallible(|m| rocksdb_write(self.db.0, self.for_writes, batch.0, m))
        }
    }

    fn settle(&self) -> Result<()> {
        // SAFETY: the store is open.
        fallible(|m| unsafe { rocksdb_flush(self.db.0, rocksdb_flushoptions_create(), m) })?;
        while self.property(c"rocksdb.compaction-pending")? > 0
            || self.property(c"rocksdb.num-running-compactions")? > 0
        {
            std::thread::sleep(UPKEEP_EVERY);
        }
        Ok(())
    }

    fn scan(&self, from: &[u8], count: usize) -> Result<usize> {
        // SAFETY: the iterator is read and advanced only while it is valid.
        unsafe {
            let it =
                Owned(rocksdb_create_iterator(self.db.0, self.for_reads), rocksdb_iter_destroy);
            rocksdb_iter_seek(it.0, from.as_ptr(), from.len());
            count_touched((0..count).take_while(|_| rocksdb_iter_valid(it.0) > 0).map(|_| {
                let touched = it.touch(rocksdb_iter_value);
                rocksdb_iter_next(it.0);
                Ok(touched)
            }))
        }
    }

    /// Each get uses the latest state, because a snapshot would only fix its sequence number.
    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, _: Snapshot) -> Result<u64> {
        let (db, options) = (self.db.0, self.for_reads);
        // SAFETY: a result that is not null is a slice that the caller must free.
        let get = |key: &[u8]| unsafe {
            let found = fallible(|m| rocksdb_get_pinned(db, options, key.as_ptr(), key.len(), m))?;
            let found = Some(found).filter(|it| !it.is_null()).ok_or(MISSING)?;
            Ok(Owned(found, rocksdb_pinnableslice_destroy).touch(rocksdb_pinnableslice_value))
        };
        keys.map(get).sum()
    }
}
