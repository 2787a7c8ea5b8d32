//! Finds the prefix that a client names most often, with the Space-Saving algorithm.

/// Any prefix with more than this fraction of the calls is found.
const CANDIDATES: usize = 8;

const LEVELS: usize = 2;
const PREFIX_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Prefixes(Vec<(Vec<u8>, u64)>);

/// The first two levels of a key, as in `/registry/pods/`, or all of a key without levels.
fn prefix_of(key: &[u8]) -> &[u8] {
    let key = &key[..key.len().min(PREFIX_BYTES_MAX)];
    let ends = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    ends.take(LEVELS).last().map_or(key, |(end, _)| &key[..=end])
}

impl Prefixes {
    pub(super) fn add(&mut self, key: &[u8]) {
        let prefix = prefix_of(key);
        if let Some((_, calls)) = self.0.iter_mut().find(|(known, _)| known == prefix) {
            *calls += 1;
        } else if self.0.len() < CANDIDATES {
            self.0.push((prefix.to_vec(), 1));
        } else if let Some(rarest) = self.0.iter_mut().min_by_key(|(_, calls)| *calls) {
            *rarest = (prefix.to_vec(), rarest.1 + 1);
        }
    }

    pub(super) fn busiest(&self) -> Option<(Vec<u8>, u64)> {
        self.0.iter().max_by_key(|(_, calls)| *calls).cloned()
    }

    /// Lets older calls count less, while another observation still needs them.
    pub(super) fn halve(&mut self) {
        self.0.iter_mut().for_each(|(_, calls)| *calls /= 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_prefix_is_found_among_many_rare_ones() {
        let mut prefixes = Prefixes::default();
        for number in 0..1_000 {
            prefixes.add(format!("rare{number}").as_bytes());
            if number % 4 == 0 {
                prefixes.add(format!("/registry/pods/default/{number}").as_bytes());
            }
        }
        assert_eq!(prefixes.busiest().unwrap().0, b"/registry/pods/");
        assert_eq!(prefixes.0.len(), CANDIDATES);
        assert_eq!([prefix_of(b"a/b"), prefix_of(b"/a"), prefix_of(b"")], [&b"a/"[..], b"/a", b""]);
    }
}
