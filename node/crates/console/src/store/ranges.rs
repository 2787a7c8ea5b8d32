//! The part of a prefix that a caller may read. The API rejects a range that has any other part.

use std::collections::VecDeque;

use bytes::Bytes;
use revd_api::etcdserverpb::RangeRequest;
use revd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use revd_client::{Client, KeyValue, Keys};

use super::{Channel, successor};
use crate::error::Result;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Unbounded,
}

impl End {
    fn is_above(&self, key: &Bytes) -> bool {
        !matches!(self, Self::Before(end) if end <= key)
    }
}

/// Ascending, disjoint and non-empty ranges.
#[derive(Clone, Debug)]
pub(crate) struct Ranges(VecDeque<(Bytes, End)>);

fn from_wire((key, end): (Bytes, Bytes)) -> (Bytes, End) {
    let end = match &end[..] {
        [] => End::Before(successor(&key)),
        [0] => End::Unbounded,
        _ => End::Before(end),
    };
    (key, end)
}

impl Ranges {
    pub(crate) fn new(keys: Keys, readable: Option<&[(Bytes, Bytes)]>) -> Self {
        let (first, last) = from_wire(keys.into_wire());
        let mut allowed = match readable {
            Some(permissions) => permissions.iter().cloned().map(from_wire).collect(),
            None => vec![(Bytes::new(), End::Unbounded)],
        };
        allowed.sort();
        let mut ranges = VecDeque::<(Bytes, End)>::new();
        for (start, end) in allowed {
            let (start, end) = (start.max(first.clone()), end.min(last.clone()));
            match ranges.back_mut() {
                _ if !end.is_above(&start) => {}
                Some((_, known)) if known.is_above(&start) => *known = end.max(known.clone()),
                _ => ranges.push_back((start, end)),
            }
        }
        Self(ranges)
    }

    /// Whether the permissions cover all of these keys.
    pub(crate) fn covers(keys: &Keys, permissions: Option<&[(Bytes, Bytes)]>) -> bool {
        let (first, last) = from_wire(keys.clone().into_wire());
        let mut ranges = Self::new(keys.clone(), permissions).0.into_iter();
        let reached = ranges.try_fold(End::Before(first), |reached, (start, end)| {
            (reached == End::Before(start)).then_some(end)
        });
        reached == Some(last)
    }

    pub(crate) fn start(&self) -> Option<&Bytes> {
        self.0.front().map(|(start, _)| start)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Keys> {
        self.0.iter().map(|(start, end)| match end {
            End::Before(end) => Keys::between(start.clone(), end.clone()),
            End::Unbounded => Keys::from_on(start.clone()),
        })
    }

    /// Removes all keys below this one.
    pub(crate) fn skip_to(&mut self, key: Bytes) {
        self.0.retain(|(_, end)| end.is_above(&key));
        if let Some((start, _)) = self.0.front_mut() {
            *start = key.max(start.clone());
        }
    }

    /// Removes these keys, and all below them.
    pub(super) fn skip(&mut self, keys: Keys) {
        match from_wire(keys.into_wire()).1 {
            End::Before(key) => self.skip_to(key),
            End::Unbounded => self.0.clear(),
        }
    }

    pub(crate) async fn count(&self, client: &Client<Channel>, revision: i64) -> Result<i64> {
        let mut total = 0;
        for keys in self.iter() {
            total += super::count(client, keys, revision).await?.0;
        }
        Ok(total)
    }

    /// The keys that were created first, without values and leases, and the number of all keys.
    pub(crate) async fn oldest(
        &self,
        client: &Client<Channel>,
        limit: usize,
    ) -> Result<(Vec<KeyValue>, i64)> {
        let (mut oldest, mut total) = (Vec::new(), 0);
        for keys in self.iter() {
            let request = RangeRequest {
                limit: limit as i64,
                keys_only: true,
                sort_order: SortOrder::Ascend.into(),
                sort_target: SortTarget::Create.into(),
                ..super::range(keys, 0)
            };
            let response = client.range(request).await?;
            total += response.count;
            oldest.extend(response.kvs.decode()?);
            oldest.sort_by_key(|kv| kv.create_revision);
            oldest.truncate(limit);
        }
        Ok((oldest, total))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_merged_and_limited_to_the_prefix() {
        let readable = [("bx", "\0"), ("a", "bc"), ("bb", "bd"), ("bf", ""), ("0", "1")];
        let readable = readable.map(|(key, end)| (Bytes::from(key), Bytes::from(end)));
        let mut ranges = Ranges::new(Keys::prefix("b"), Some(&readable));
        let expected =
            [("b", "bd"), ("bf", "bf\0"), ("bx", "c")].map(|it| Keys::between(it.0, it.1));
        assert_eq!(Vec::from_iter(ranges.iter()), expected);
        ranges.skip(Keys::prefix("bf"));
        assert_eq!(Vec::from_iter(ranges.iter()), expected[2..]);
    }
}
