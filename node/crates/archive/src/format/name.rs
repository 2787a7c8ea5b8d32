//! The names of timelines and files. A listing is the archive's only index.

use std::fmt;

use revd_replica::journal::Point;

use crate::Time;

/// The first half of a file's SHA-256. Zero stands for no file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Id(pub(crate) [u8; 16]);

impl Id {
    pub(crate) const NONE: Self = Self([0; 16]);

    pub(super) fn parse(text: &str) -> Option<Self> {
        u128::from_str_radix(text, 16).ok().map(|number| Self(number.to_be_bytes()))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Base,
    Changes,
    /// The records of `count` consecutive segments of changes, the last of which had the ID `last`.
    Merged {
        last: Id,
        count: u64,
    },
}

/// What all files of a segment have in their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Stem {
    pub(crate) kind: Kind,
    /// The state at the end of the segment.
    pub(crate) end: Point,
    /// Greater than that of the preceding changes, which may end at the same index.
    pub(crate) sequence: u64,
    /// When `end` was the current state, in Unix milliseconds.
    pub(crate) time: u64,
    /// The changes that this segment follows.
    pub(crate) parent: Id,
}

impl Stem {
    pub(crate) const fn order(&self) -> (u64, u64) {
        (self.end.index, self.sequence)
    }

    /// The number of segments of changes that this one stands for.
    pub(crate) const fn count(&self) -> u64 {
        if let Kind::Merged { count, .. } = self.kind { count } else { 1 }
    }

    /// The start of the names of all changes that end at `index`. The two levels of directories
    /// keep each directory small.
    pub(crate) fn changes_at(timeline: &str, index: u64) -> String {
        let (outer, inner) = (index / 100_000_000, index / 10_000 % 10_000);
        format!("{timeline}/changes/{outer:012}/{inner:04}/{index:020}")
    }

    pub(crate) fn name(&self, timeline: &str) -> String {
        let Self { end: Point { index, revision, check, .. }, sequence, time, parent, .. } = self;
        let start = match self.kind {
            Kind::Base => format!("{timeline}/bases/{index:020}"),
            Kind::Changes => Self::changes_at(timeline, *index),
            Kind::Merged { .. } => format!("{timeline}/merged/{index:020}"),
        };
        let name = format!("{start}-{sequence:010}-{revision}-{time}-{check:08x}-{parent}");
        match self.kind {
            Kind::Merged { last, count } => format!("{name}-{last}-{count}"),
            Kind::Base | Kind::Changes => name,
        }
    }

    pub(crate) fn part_name(&self, timeline: &str, id: Id) -> String {
        format!("{}_{id}.part", self.name(timeline))
    }
}

/// The name of a segment's last file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) stem: Stem,
    pub(crate) id: Id,
    /// The number of its other files.
    pub(crate) parts: u32,
    /// The size of all its files.
    pub(crate) bytes: u64,
}

impl Segment {
    /// Identifies the state at the end of the segment, by the changes that lead to it.
    pub(crate) fn state(&self) -> Id {
        match self.stem.kind {
            Kind::Base => self.stem.parent,
            Kind::Changes => self.id,
            Kind::Merged { last, .. } => last,
        }
    }

    /// The greatest segment of changes is the one that all members continue.
    pub(crate) const fn order(&self) -> ((u64, u64), Id) {
        (self.stem.order(), self.id)
    }

    pub(crate) fn name(&self, timeline: &str) -> String {
        format!("{}-{}-{}-{}.seg", self.stem.name(timeline), self.id, self.parts, self.bytes)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Segment(Segment),
    Part(Stem),
    /// A file that a directory store has not finished writing.
    Temporary(Stem),
}

impl Name {
    /// Returns `None` for a name that revd does not write.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (name, is_temporary) = name.strip_suffix(".tmp").map_or((name, false), |it| (it, true));
        let (timeline, rest) = name.split_once('/')?;
        let fields: Vec<_> = rest.rsplit('/').next()?.split(['-', '_', '.']).collect();
        let (&[index, sequence, revision, time, check, parent], more) =
            fields.split_first_chunk()?;
        // The limit keeps sums of these numbers from overflowing.
        let number = |text: &str| text.parse::<i64>().ok().map(i64::unsigned_abs);
        let (kind, id, rest) = match (rest.split('/').next()?, more) {
            ("bases", [id, rest @ ..]) => (Kind::Base, id, rest),
            ("changes", [id, rest @ ..]) => (Kind::Changes, id, rest),
            ("merged", [last, count, id, rest @ ..]) => {
                let count = number(count).filter(|count| (2..1 << 20).contains(count))?;
                (Kind::Merged { last: Id::parse(last)?, count }, id, rest)
            }
            _ => return None,
        };
        let check = u32::from_str_radix(check, 16).ok()?;
        let end = Point::new(number(index)?, revision.parse().ok()?, check);
        let (sequence, time, parent) = (number(sequence)?, number(time)?, Id::parse(parent)?);
        let (stem, id) = (Stem { kind, end, sequence, time, parent }, Id::parse(id)?);
        let (parsed, canonical) = match *rest {
            ["part"] => (Self::Part(stem), stem.part_name(timeline, id)),
            [parts, bytes, "seg"] => {
                let bytes = number(bytes).filter(|bytes| *bytes < 1 << 44)?;
                let segment = Segment { stem, id, parts: parts.parse().ok()?, bytes };
                (Self::Segment(segment), segment.name(timeline))
            }
            _ => return None,
        };
        (canonical == name).then_some(if is_temporary { Self::Temporary(stem) } else { parsed })
    }

    pub(crate) const fn stem(self) -> Stem {
        match self {
            Self::Segment(Segment { stem, .. }) | Self::Part(stem) | Self::Temporary(stem) => stem,
        }
    }
}

/// Cluster IDs are computed from flags, so the name also needs a random number.
pub(crate) fn timeline_name(created: Time, cluster: u64, random: u32) -> String {
    format!("{}-{cluster:016x}-{random:08x}", created.timestamp().strftime("%Y%m%dT%H%M%SZ"))
}

/// The cluster ID, if `name` is that of a timeline.
pub(crate) fn cluster_of(name: &str) -> Option<u64> {
    let [created, cluster, random] = name.split('-').collect::<Vec<_>>()[..] else { return None };
    let is_valid =
        created.ends_with('Z') && [created, cluster, random].map(str::len) == [16, 16, 8];
    u64::from_str_radix(cluster, 16).ok().filter(|_| is_valid)
}
