//! One call: what its client may still send, and what still has to be sent to its client.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::fields::Field;
use crate::request::Length;

/// How many bytes the client may send before the server has released earlier ones.
#[derive(Debug)]
pub(crate) struct Credit {
    whole: u32,
    left: u32,
    /// Bytes that were released, but of which the client has not heard.
    released: u32,
}

impl Credit {
    pub(crate) const fn new(whole: u32) -> Self {
        Self { whole, left: whole, released: 0 }
    }

    /// Takes note of bytes that have arrived. Returns false if there were too many.
    pub(crate) const fn take(&mut self, bytes: usize) -> bool {
        match self.left.checked_sub(bytes as u32) {
            Some(left) => {
                self.left = left;
                true
            }
            None => false,
        }
    }

    /// Releases bytes. Returns how many to tell the client, which is spared a message for each few.
    pub(crate) fn release(&mut self, bytes: usize) -> Option<u32> {
        self.released += bytes as u32;
        let whole = self.left + self.released;
        assert!(whole <= self.whole, "more bytes were released than had arrived");
        let is_much = self.released >= self.whole / 2;
        is_much.then(|| {
            self.left = whole;
            std::mem::take(&mut self.released)
        })
    }

    /// Releases all bytes that have arrived, as [`Credit::release`] does.
    pub(crate) fn release_all(&mut self) -> Option<u32> {
        self.release((self.whole - self.left - self.released) as usize)
    }
}

/// How an answer ends.
#[derive(Debug)]
pub(crate) enum End {
    /// With the last piece of data.
    Data,
    /// With fields behind the data. They are kept until the data have gone.
    Trailers(Vec<(String, Vec<u8>, bool)>),
}

impl End {
    pub(crate) fn new(trailers: &[Field<'_>]) -> Self {
        if trailers.is_empty() {
            return Self::Data;
        }
        let name = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let own = |field: &Field<'_>| (name(field.name), field.value.to_vec(), field.is_usual);
        Self::Trailers(trailers.iter().map(own).collect())
    }
}

/// A call that is not over.
#[derive(Debug)]
pub(crate) struct Call {
    /// Whether the client has sent all that it has to say.
    pub(crate) has_asked: bool,
    pub(crate) credit: Credit,
    /// How many bytes the body has to have, and how many have come.
    pub(crate) length: Length,
    pub(crate) received: u64,
    /// Whether the answer has begun.
    pub(crate) is_begun: bool,
    /// How many bytes the client takes. Below zero if it has changed its mind.
    pub(crate) window: i64,
    /// Data for which there is no room yet.
    pub(crate) waiting: VecDeque<Bytes>,
    /// How many bytes of the first of them have gone to the output. They are still allocated.
    pub(crate) moved: usize,
    pub(crate) end: Option<End>,
    /// Whether data have had to wait since the last [`Event::Room`](crate::Event::Room).
    pub(crate) has_waited: bool,
    /// Whether the call waits for the window of the whole connection.
    pub(crate) is_queued: bool,
}

impl Call {
    pub(crate) const fn new(has_asked: bool, credit: u32, length: Length, window: i64) -> Self {
        Self {
            has_asked,
            credit: Credit::new(credit),
            length,
            received: 0,
            is_begun: false,
            window,
            waiting: VecDeque::new(),
            moved: 0,
            end: None,
            has_waited: false,
            is_queued: false,
        }
    }

    /// Whether the body has the length that the client has announced.
    pub(crate) fn is_as_long_as_announced(&self) -> bool {
        self.length.is_none_or(|length| length == self.received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_hears_of_released_bytes_once_they_are_many() {
        let mut credit = Credit::new(100);
        assert!(credit.take(90));
        assert!(!credit.take(11));
        assert_eq!(
            (credit.release(40), credit.release(20), credit.release(30)),
            (None, Some(60), None)
        );
        assert!(credit.take(70) && !credit.take(1));
    }
}
