//! Writes the keys to recover, and checks that a server has exactly those.

use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};

use prost::Message;
use revd_api::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::workloads::fill;

const PAGE_KEYS: i64 = 10_000;

/// Numbered keys below a prefix that ends with a slash.
#[derive(Clone, Copy)]
pub(crate) struct Keys {
    pub(crate) prefix: &'static str,
    pub(crate) count: u32,
    pub(crate) value_bytes: u16,
}

impl Keys {
    /// Puts new values round-robin. Returns the last revision, or 0 if there are no puts.
    pub(crate) fn write(self, address: &str, puts: u32) -> Result<i64, String> {
        // All values differ, because the archive would compress repeated ones to almost nothing.
        let random = RandomState::new();
        let put = move |n: u64| {
            let digits = |word: u16| format!("{:016x}", random.hash_one((n, word))).into_bytes();
            let value = (0..).flat_map(digits).take(self.value_bytes.into()).collect();
            let key = format!("{}{:010}", self.prefix, n % u64::from(self.count)).into();
            PutRequest { key, value, ..PutRequest::default() }
        };
        block_on(async {
            fill::puts(&Connection::open_each(&[address]).await?, puts.into(), put).await
        })
    }

    /// A hash of the keys and values. Fails if their number is wrong.
    pub(crate) fn hash(self, address: &str) -> Result<u64, String> {
        let Self { prefix, count, .. } = self;
        let mut request = RangeRequest {
            key: prefix.into(),
            range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        let (mut found, mut hasher) = (0, DefaultHasher::new());
        block_on(async {
            let connections = Connection::open_each(&[address]).await?;
            let mut range = connections[0].method("/etcdserverpb.KV/Range");
            loop {
                let page = range.call(&request).await?;
                let page = RangeResponse::decode(page).map_err(|e| e.to_string())?;
                for kv in page.kvs.iter() {
                    let kv = kv.map_err(|e| e.to_string())?;
                    (&kv.key, &kv.value).hash(&mut hasher);
                    request.key = [&kv.key[..], b"\0"].concat().into();
                    found += 1;
                }
                if !page.more {
                    return Ok(());
                }
            }
        })?;
        if found != count {
            return Err(format!("{address} has {found} keys under {prefix} instead of {count}"));
        }
        Ok(hasher.finish())
    }

    pub(crate) fn verify(self, address: &str, hash: u64) -> Result<(), String> {
        if self.hash(address)? != hash {
            return Err(format!("{address} has wrong keys or values under {}", self.prefix));
        }
        Ok(())
    }
}
