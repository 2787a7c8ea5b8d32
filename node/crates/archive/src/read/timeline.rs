//! Derives from a listing which states of a timeline can be restored.

use std::collections::HashMap;
use std::fmt;

use crate::format::{Id, Kind, Name, Segment, Stem, cluster_of};
use crate::{Archive, Error, Time};

/// A revision, and a time at which it was the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The revision.
    pub revision: i64,
    /// The time.
    pub time: Time,
}

impl From<&Segment> for Moment {
    fn from(Segment { stem, .. }: &Segment) -> Self {
        Self { revision: stem.end.revision, time: Time::from_unix_ms(stem.time) }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} ({})", self.revision, self.time)
    }
}

/// A period in which every state can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The oldest state.
    pub first: Moment,
    /// The newest state.
    pub last: Moment,
    /// The number of bases.
    pub bases: usize,
    /// The number of files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
}

/// A base, and the unbroken changes after it.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    /// The first base, and then each segment of changes. `nodes[n]` leads to state `n`.
    pub(crate) nodes: Vec<Segment>,
    /// All bases, with the number of their state.
    pub(crate) bases: Vec<(usize, Segment)>,
}

impl Chain {
    pub(crate) fn first(&self) -> Moment {
        (&self.nodes[0]).into()
    }

    pub(crate) fn last(&self) -> Moment {
        (&self.nodes[self.nodes.len() - 1]).into()
    }

    pub(crate) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.bases.iter().map(|(_, base)| base).chain(&self.nodes[1..])
    }
}

/// The history of one cluster, as of one listing.
#[derive(Clone, Debug)]
pub struct Timeline {
    pub(crate) archive: Archive,
    pub(crate) name: String,
    /// The complete segments, in order.
    pub(crate) segments: Vec<Segment>,
    /// The segments that lack a part, or are `excluded`.
    pub(crate) incomplete: Vec<Segment>,
    /// The segments that were found to be corrupt.
    pub(crate) excluded: Vec<Stem>,
    /// The segments that have files, but no last one.
    pub(crate) unfinished: Vec<Stem>,
    /// In order, with a gap between each two.
    pub(crate) chains: Vec<Chain>,
    highest_revision: i64,
}

impl Archive {
    /// Visits the files below `dir` that revd has written.
    pub(crate) fn list(
        &self,
        dir: &str,
        after: &str,
        mut visit: impl FnMut(Name, &str),
    ) -> Result<(), Error> {
        let mut parse = |text: &str| Name::parse(text).into_iter().for_each(|it| visit(it, text));
        self.store.list(dir, after, &mut parse).map_err(|error| self.failed("list", dir, error))
    }
}

impl Timeline {
    pub(crate) fn load(archive: &Archive, name: &str) -> Result<Self, Error> {
        let (mut segments, mut parts) = (Vec::new(), HashMap::<Stem, u32>::new());
        archive.list(name, "", |name, _| match name {
            Name::Segment(segment) => segments.push(segment),
            Name::Part(stem) => *parts.entry(stem).or_default() += 1,
            Name::Temporary(stem) => _ = parts.entry(stem).or_default(),
        })?;
        segments.sort_unstable_by_key(Segment::order);
        let highest_revision = segments.iter().map(|it| it.stem.end.revision).max().unwrap_or(0);
        let lacks_part = |it: &mut Segment| parts.get(&it.stem).copied().unwrap_or(0) < it.parts;
        let incomplete: Vec<_> = segments.extract_if(.., lacks_part).collect();
        segments.iter().chain(&incomplete).for_each(|it| _ = parts.remove(&it.stem));
        let (excluded, unfinished) = (Vec::new(), parts.into_keys().collect());
        let (archive, name, chains) = (archive.clone(), name.to_owned(), chains(&segments));
        Ok(Self {
            archive,
            name,
            segments,
            incomplete,
            excluded,
            unfinished,
            chains,
            highest_revision,
        })
    }

    /// The name, which is also that of the timeline's directory.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The ID of the cluster. Different clusters can have the same ID.
    #[must_use]
    pub fn cluster(&self) -> u64 {
        cluster_of(&self.name).unwrap_or(0)
    }

    /// The [tag](crate::Cluster::deployment) of the deployment that has started the timeline. It is
    /// random if release 0.1.2 has.
    #[must_use]
    pub fn deployment(&self) -> u16 {
        let suffix = self.name.rsplit('-').next().and_then(|suffix| suffix.get(..4));
        suffix.and_then(|tag| u16::from_str_radix(tag, 16).ok()).unwrap_or(0)
    }

    /// Whether a directory with this name is a timeline.
    #[must_use]
    pub fn is_name(name: &str) -> bool {
        cluster_of(name).is_some()
    }

    /// The highest revision that any file names, even if it cannot be restored.
    #[must_use]
    pub const fn highest_revision(&self) -> i64 {
        self.highest_revision
    }

    /// The lowest revision that a complete file names.
    #[must_use]
    pub fn lowest_revision(&self) -> i64 {
        self.segments.first().map_or(self.highest_revision, |it| it.stem.end.revision)
    }

    /// What can be restored if the files are intact, oldest first. Two spans have a gap between
    /// them.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        let span = |chain: &Chain| Span {
            first: chain.first(),
            last: chain.last(),
            bases: chain.bases.len(),
            files: chain.segments().map(|segment| u64::from(segment.parts) + 1).sum(),
            bytes: chain.segments().map(|segment| segment.bytes).sum(),
        };
        self.chains.iter().map(span).collect()
    }

    /// The end of the newest changes, if it cannot be restored because they follow no base.
    #[must_use]
    pub fn unrestorable_end(&self) -> Option<Moment> {
        let newest = self.newest()?;
        let last = self.chains.last().and_then(|chain| chain.nodes.last());
        last.is_none_or(|last| last.stem.order() < newest.stem.order()).then(|| newest.into())
    }

    pub(crate) fn listed(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter().chain(&self.incomplete)
    }

    pub(super) fn newest(&self) -> Option<&Segment> {
        self.listed().max_by_key(|it| it.order())
    }

    /// Removes these segments, and returns them.
    pub(crate) fn remove(&mut self, is_removed: impl Fn(&Stem) -> bool) -> Vec<Segment> {
        let removed = self.segments.extract_if(.., |it| is_removed(&it.stem)).collect();
        self.chains = chains(&self.segments);
        removed
    }
}

/// Two members can continue the same segment at once. Both branches are valid, and the chain takes
/// the one that reaches further. It takes merged changes in place of those that they contain.
fn chains(segments: &[Segment]) -> Vec<Chain> {
    let is_base = |segment: &&Segment| segment.stem.kind == Kind::Base;
    let bases: HashMap<_, _> = segments.iter().filter(is_base).map(|it| (it.state(), it)).collect();
    let mut reachable = HashMap::<Id, &Segment>::new();
    for segment in segments.iter().filter(|it| !is_base(it)) {
        let parent = reachable.get(&segment.stem.parent).or(bases.get(&segment.stem.parent));
        if parent.is_some_and(|parent| parent.stem.order() < segment.stem.order()) {
            let known = reachable.entry(segment.state()).or_insert(segment);
            *known = std::cmp::max_by_key(segment, known, |it| it.stem.count());
        }
    }
    let mut chains = Vec::<Chain>::new();
    for last in segments.iter().rev() {
        if chains.last().is_some_and(|later| later.nodes[0].stem.order() <= last.stem.order()) {
            continue;
        }
        let (mut id, mut nodes) = (last.state(), Vec::new());
        while let Some(segment) = reachable.remove(&id) {
            nodes.push(*segment);
            id = segment.stem.parent;
        }
        let Some(first) = bases.get(&id) else { continue };
        nodes.push(**first);
        nodes.reverse();
        let base = |(at, node)| Some((at, **bases.get(&Segment::state(node))?));
        chains.push(Chain { bases: nodes.iter().enumerate().filter_map(base).collect(), nodes });
    }
    chains.reverse();
    chains
}
