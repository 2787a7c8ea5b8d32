//! The *queue*: the positions of all replaced records, in the order in which they were replaced.
//!
//! It is the only home of old versions. The records that a compaction makes garbage are at its
//! front, so finding them takes no walk of the index.
//!
//! The elements of one key form a list from the newest to the oldest. A second link skips 2ᵏ - 1 of
//! them, as in Myers's applicative random-access stack, so a search takes logarithmic time.
//!
//! Copies of the index share the queue. Appending to a shared one copies only its last chunk.

use std::collections::VecDeque;
use std::sync::Arc;

use revd_disk::internal::prefetch_lines;

use super::position::{PackedPos, RecordPos};
use crate::encode::{put_varint, take_varint};
use crate::planted::{Bug, planted};

/// Appending this many elements takes longer than a miss of the CPU cache.
const PREFETCH_ELEMENTS: usize = 16;
const CHUNK_LEN: usize = 128;
/// Tests use few, to get several pages.
const PAGE_CHUNKS: usize = if cfg!(test) { 4 } else { 256 };

#[cfg(test)]
thread_local! {
    /// The links that this thread has followed.
    pub(super) static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Leads from a record to the one that it has replaced. It is only the place within a chunk,
/// because the position of the newer record determines the chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link(u8);

impl Link {
    pub(super) const NONE: Self = Self(u8::MAX);
    /// Stands for a link while the index is built.
    pub(super) const PENDING: Self = Self(0);
}

/// A replaced record. The fields are byte arrays, so that it has no padding.
#[derive(Clone, Copy, Debug)]
struct Element {
    pos: [[u8; 4]; 3],
    link: Link,
    /// The distance to an earlier element of the key, or 0.
    skip: [u8; 4],
    /// The k for `skip`.
    order: u8,
}

impl Element {
    fn new(pos: RecordPos, link: Link, skip: u32, order: u8) -> Self {
        Self { pos: pos.pack().map(u32::to_ne_bytes), link, skip: skip.to_ne_bytes(), order }
    }

    fn pos(&self) -> RecordPos {
        RecordPos::unpack(self.pos.map(u32::from_ne_bytes))
    }
}

#[derive(Clone, Debug)]
struct Chunk {
    elements: [Element; CHUNK_LEN],
    /// The revision that has replaced each element, as a varint from the one before.
    revisions: Vec<u8>,
}

/// A part of the queue, with the record that has replaced its first element.
type Part<T> = (RecordPos, T);

/// The chunks before the front are `None`.
type Page = Vec<Part<Option<Arc<Chunk>>>>;

/// An element, with its number among all that were ever appended.
#[derive(Clone, Copy, Debug)]
struct Found<'a> {
    number: u64,
    element: &'a Element,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    pages: Arc<VecDeque<Part<Arc<Page>>>>,
    /// The number of pages that were removed.
    first_page: usize,
    tail: Option<Part<Chunk>>,
    /// The numbers of the first element, and of the one after the last.
    front: u64,
    end: u64,
    /// The revision that has replaced the last element of the tail.
    revision: u64,
    /// A tombstone is compacted by the revision after its own, which may be long before the one
    /// that has replaced it. Those up to this one have left the index, although they are here.
    last_trimmed: Option<RecordPos>,
}

/// The records that a compaction removes from the front of a [`Queue`].
#[derive(Debug)]
pub(crate) struct Front {
    /// In ascending order.
    pub(crate) records: Vec<RecordPos>,
    /// Whether it removes no others from there.
    pub(crate) is_complete: bool,
    end: u64,
}

impl Queue {
    /// Appends the record at `pos`, which has `link`. Returns the link for `by`, which replaces it.
    /// Searches rarely go below `floor`, so nothing skips from there, which saves cache misses.
    pub(super) fn push(
        &mut self,
        (pos, link): (RecordPos, Link),
        by: RecordPos,
        floor: i64,
    ) -> Link {
        assert!(self.end - self.front < u32::MAX.into(), "the index has too many old versions");
        let previous = (pos.main as i64 > floor).then(|| self.follow(pos, link)).flatten();
        let (target, order) = previous.map_or((self.end, 0), |previous| {
            // Two adjacent skips of the same length become one.
            let middle =
                self.skip(previous).filter(|it| it.element.order == previous.element.order);
            let merged = middle.and_then(|middle| self.skip(middle));
            merged.map_or((previous.number, 1), |it| (it.number, previous.element.order + 1))
        });
        self.append(Element::new(pos, link, (self.end - target) as u32, order), by)
    }

    /// Builds a queue from the records of one key after the other, each with the one that has
    /// replaced it. Returns the link of each key's newest record too.
    pub(super) fn of_keys(replaced: Vec<[PackedPos; 2]>) -> (Self, Vec<Link>) {
        assert!(replaced.len() < u32::MAX as usize, "the index has too many old versions");
        let by = |at: usize| RecordPos::unpack(replaced[at][1]);
        let mut sorted =
            Vec::from_iter((0..replaced.len()).map(|at| by(at).number() << 32 | at as u128));
        sorted.sort_unstable();
        let sorted = Vec::from_iter(sorted.iter().map(|both| *both as u32));
        let mut numbers = vec![0; sorted.len()];
        sorted.iter().zip(0..).for_each(|(at, number)| numbers[*at as usize] = number);

        // `path` has what the skips from the key's last element lead to, each with its order.
        let (mut links, mut path, mut newest) = (Vec::new(), Vec::<(u32, u8)>::new(), Vec::new());
        let link_to = |number: u32| Link((number as usize % CHUNK_LEN) as u8);
        for (at, number) in numbers.into_iter().enumerate() {
            let link = path.last().map_or(Link::NONE, |previous| link_to(previous.0));
            let order = match path[..] {
                [.., _, (_, middle), (_, previous)] if middle == previous => {
                    path.truncate(path.len() - 2);
                    previous + 1
                }
                _ => u8::from(!path.is_empty()),
            };
            links.push((link, path.last().map_or(0, |target| number - target.0), order));
            path.push((number, order));
            if replaced.get(at + 1).is_none_or(|[next, _]| *next != replaced[at][1]) {
                newest.push(link_to(number));
                path.clear();
            }
        }
        let mut queue = Self::default();
        for (number, at) in sorted.iter().map(|at| *at as usize).enumerate() {
            if let Some(ahead) = sorted.get(number + PREFETCH_ELEMENTS) {
                prefetch_lines(&replaced[*ahead as usize]);
                prefetch_lines(&links[*ahead as usize]);
            }
            let (link, skip, order) = links[at];
            queue.append(
                Element::new(RecordPos::unpack(replaced[at][0]), link, skip, order),
                by(at),
            );
        }
        (queue, newest)
    }

    fn append(&mut self, element: Element, by: RecordPos) -> Link {
        let (_, tail) = self.tail.get_or_insert_with(|| {
            (
                by,
                Chunk {
                    elements: [element; CHUNK_LEN],
                    revisions: Vec::with_capacity(CHUNK_LEN + 8),
                },
            )
        });
        let at = self.end as usize % CHUNK_LEN;
        tail.elements[at] = element;
        put_varint(by.main - std::mem::replace(&mut self.revision, by.main), &mut tail.revisions);
        self.end += 1;
        if at + 1 == CHUNK_LEN {
            self.seal();
        }
        Link(at as u8)
    }

    fn seal(&mut self) {
        let (first, chunk) = self.tail.take().expect("the tail is full");
        let pages = Arc::make_mut(&mut self.pages);
        if pages.back().is_none_or(|(_, page)| page.len() == PAGE_CHUNKS) {
            pages.push_back((first, Arc::default()));
        }
        let (_, page) = pages.back_mut().expect("a page has room");
        Arc::make_mut(page).push((first, Some(Arc::new(chunk))));
        self.revision = 0;
    }

    /// The chunk with this number, which must not be before the front.
    fn chunk(&self, number: usize) -> &Chunk {
        let chunk = if number == self.end as usize / CHUNK_LEN {
            self.tail.as_ref().map(|(_, tail)| tail)
        } else {
            self.pages[number / PAGE_CHUNKS - self.first_page].1[number % PAGE_CHUNKS].1.as_deref()
        };
        chunk.expect("the chunk has an element of the queue")
    }

    fn get(&self, number: u64) -> Option<Found<'_>> {
        #[cfg(test)]
        STEPS.set(STEPS.get() + 1);
        let (chunk, at) = (number as usize / CHUNK_LEN, number as usize % CHUNK_LEN);
        (number >= self.front).then(|| Found { number, element: &self.chunk(chunk).elements[at] })
    }

    /// The element that `record` has replaced, if it is still here.
    fn follow(&self, record: RecordPos, link: Link) -> Option<Found<'_>> {
        if link == Link::NONE {
            return None;
        }
        let chunk = if self.tail.as_ref().is_some_and(|(first, _)| *first <= record) {
            self.end as usize / CHUNK_LEN
        } else {
            let page = self.pages.partition_point(|(first, _)| *first <= record).checked_sub(1)?;
            let chunks = self.pages[page].1.partition_point(|(first, _)| *first <= record);
            (self.first_page + page) * PAGE_CHUNKS + chunks - 1
        };
        self.get((chunk * CHUNK_LEN) as u64 + u64::from(link.0))
    }

    fn skip(&self, from: Found<'_>) -> Option<Found<'_>> {
        let distance = u32::from_ne_bytes(from.element.skip);
        self.get(from.number - u64::from(distance)).filter(|_| distance > 0)
    }

    fn previous(&self, from: Found<'_>) -> Option<Found<'_>> {
        match from.element.order {
            1 => self.skip(from),
            _ => self.follow(from.element.pos(), from.element.link),
        }
    }

    /// The newest record up to `revision` among those before `record`.
    pub(super) fn at(&self, (record, link): (RecordPos, Link), revision: u64) -> Option<RecordPos> {
        let is_later = |it: &Found<'_>| it.element.pos().main > revision;
        let mut found = self.follow(record, link)?;
        while is_later(&found) {
            let skipped =
                self.skip(found).filter(|it| is_later(it) || planted(Bug::SkipPastRevision));
            found = skipped.or_else(|| self.previous(found))?;
        }
        Some(found.element.pos())
    }

    /// The records before `record` from `revision` on, in ascending order. The first takes
    /// logarithmic time, and the others constant time on average.
    pub(super) fn since(
        &self,
        (record, link): (RecordPos, Link),
        revision: u64,
    ) -> impl Iterator<Item = RecordPos> + use<'_> {
        let mut path = Vec::from_iter(self.follow(record, link));
        path.retain(|newest| newest.element.pos().main >= revision);
        let mut start = 0;
        let all = std::iter::from_fn(move || {
            let is_left = |it: &Found<'_>| it.number >= start && it.element.pos().main >= revision;
            let earlier = |from| {
                self.skip(from).filter(is_left).or_else(|| self.previous(from).filter(is_left))
            };
            while let Some(earlier) = earlier(*path.last()?) {
                path.push(earlier);
            }
            let oldest = path.pop()?;
            start = oldest.number + 1;
            Some(oldest.element.pos())
        });
        all.filter(|pos| !self.is_trimmed(*pos))
    }

    /// All records before `record`, in descending order. It is faster than [`Queue::since`].
    pub(super) fn before(
        &self,
        (record, link): (RecordPos, Link),
    ) -> impl Iterator<Item = RecordPos> {
        let all = std::iter::successors(self.follow(record, link), |it| self.previous(*it));
        all.map(|found| found.element.pos()).filter(|pos| !self.is_trimmed(*pos))
    }

    fn is_trimmed(&self, pos: RecordPos) -> bool {
        pos.is_tombstone() && Some(pos) <= self.last_trimmed
    }

    /// Each element, with the revision that has replaced it.
    fn elements(&self) -> impl Iterator<Item = (RecordPos, u64)> {
        let chunks = self.front as usize / CHUNK_LEN..(self.end as usize).div_ceil(CHUNK_LEN);
        let elements = chunks.map(|number| self.chunk(number)).flat_map(|chunk| {
            let (mut rest, mut revision) = (&chunk.revisions[..], 0);
            chunk.elements.iter().map_while(move |element| {
                revision += take_varint(&mut rest)?;
                Some((element.pos(), revision))
            })
        });
        elements.skip(self.front as usize % CHUNK_LEN)
    }

    /// Each record, with the revision that has replaced it.
    pub(crate) fn records(&self) -> impl Iterator<Item = (RecordPos, u64)> {
        self.elements().filter(|(pos, _)| !self.is_trimmed(*pos))
    }

    /// Up to `len_max` of the records that were replaced at or below `floor`.
    pub(crate) fn front(&self, floor: u64, len_max: usize) -> Front {
        let floor = floor + u64::from(planted(Bug::TrimBeyondFloor));
        let mut replaced = self.elements().take_while(|(_, revision)| *revision <= floor);
        let mut records = Vec::from_iter(replaced.by_ref().take(len_max).map(|(pos, _)| pos));
        let (end, is_complete) = (self.front + records.len() as u64, replaced.next().is_none());
        records.retain(|pos| !self.is_trimmed(*pos) || planted(Bug::TrimTombstoneTwice));
        records.sort_unstable_by_key(|pos| pos.number());
        Front { records, is_complete, end }
    }

    /// Removes the result of the last call of [`Queue::front`] on this queue or on a copy.
    pub(super) fn remove(&mut self, removed: &Front) {
        for chunk in self.front as usize / CHUNK_LEN..removed.end as usize / CHUNK_LEN {
            let pages = Arc::make_mut(&mut self.pages);
            Arc::make_mut(&mut pages[0].1)[chunk % PAGE_CHUNKS].1 = None;
            if (chunk + 1).is_multiple_of(PAGE_CHUNKS) {
                pages.pop_front();
                self.first_page += 1;
            }
        }
        self.front = removed.end;
    }

    /// Removes all tombstones up to `last`.
    pub(super) fn remove_tombstones(&mut self, last: RecordPos) {
        self.last_trimmed = self.last_trimmed.max(Some(last));
    }
}
