//! Requests for a key or a range of keys. Further options are set with struct update syntax.
//!
//! ```
//! use revd_client::etcdserverpb::{PutRequest, RangeRequest};
//! use revd_client::{Keys, request};
//!
//! let first_ten = RangeRequest { limit: 10, ..request::get(Keys::prefix("jobs/")) };
//! let swap = PutRequest { prev_kv: true, ..request::put("name", "revd") };
//! ```

use bytes::Bytes;
use revd_api::etcdserverpb as pb;

use crate::keys::Keys;

/// Reads these keys.
pub fn get(keys: impl Into<Keys>) -> pb::RangeRequest {
    let Keys { key, range_end } = keys.into();
    pb::RangeRequest { key, range_end, ..Default::default() }
}

/// Puts this key.
pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

/// Deletes these keys.
pub fn delete(keys: impl Into<Keys>) -> pb::DeleteRangeRequest {
    let Keys { key, range_end } = keys.into();
    pb::DeleteRangeRequest { key, range_end, ..Default::default() }
}

/// Watches these keys from now on.
pub fn watch(keys: impl Into<Keys>) -> pb::WatchCreateRequest {
    let Keys { key, range_end } = keys.into();
    pb::WatchCreateRequest { key, range_end, ..Default::default() }
}
