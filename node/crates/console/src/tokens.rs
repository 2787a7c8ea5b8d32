//! A bounded table of values that a browser names by a random token: sessions and downloads.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

/// At a limit, the oldest token ends. The first one keeps a user from ending the others' tokens.
const TOKENS_PER_USER_MAX: usize = 32;
const TOKENS_MAX: usize = 1024;

pub(crate) struct Tokens<T> {
    lifetime: Duration,
    entries: HashMap<String, Entry<T>>,
}

struct Entry<T> {
    user: String,
    expires: Instant,
    value: T,
}

impl<T: Clone> Tokens<T> {
    pub(crate) fn new(lifetime: Duration) -> Self {
        Self { lifetime, entries: HashMap::new() }
    }

    pub(crate) fn issue(&mut self, user: &str, value: T, now: Instant) -> String {
        self.make_space(TOKENS_PER_USER_MAX, |entry| entry.user == user);
        self.make_space(TOKENS_MAX, |_| true);
        let mut random = [0; 32];
        getrandom::fill(&mut random).expect("the operating system supplies random bytes");
        let (token, expires) = (BASE64_URL_SAFE_NO_PAD.encode(random), now + self.lifetime);
        self.entries.insert(token.clone(), Entry { user: user.to_owned(), expires, value });
        token
    }

    pub(crate) fn get(&self, token: &str, now: Instant) -> Option<T> {
        self.entries.get(token).filter(|it| now < it.expires).map(|it| it.value.clone())
    }

    pub(crate) fn take(&mut self, token: &str, now: Instant) -> Option<T> {
        self.entries.remove(token).filter(|it| now < it.expires).map(|it| it.value)
    }

    fn make_space(&mut self, limit: usize, counts: impl Fn(&Entry<T>) -> bool) {
        let counted = || self.entries.iter().filter(|(_, entry)| counts(entry));
        let oldest = counted().min_by_key(|(_, it)| it.expires).map(|(token, _)| token.clone());
        if let Some(token) = oldest.filter(|_| counted().count() >= limit) {
            self.entries.remove(&token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_expire_and_one_user_cannot_displace_another() {
        let (mut tokens, start) = (Tokens::new(Duration::from_secs(10)), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let first = tokens.issue("ada", 0, start);
        let many: Vec<_> = (1..1100).map(|n| tokens.issue("bob", n, at(n))).collect();
        let valid: Vec<_> = many.iter().filter_map(|token| tokens.get(token, start)).collect();
        assert_eq!(valid, Vec::from_iter(1100 - TOKENS_PER_USER_MAX as u64..1100));
        assert_eq!([9_999, 10_000].map(|ms| tokens.get(&first, at(ms))), [Some(0), None]);
        (1..1100).for_each(|n| drop(tokens.issue(&n.to_string(), n, at(n))));
        assert_eq!((tokens.entries.len(), tokens.get(&first, start)), (TOKENS_MAX, None));
    }
}
