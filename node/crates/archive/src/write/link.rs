//! Finds where in the archive a member's journal continues.

use revd_replica::journal::{Journal, Relation};

use super::{Cluster, Event};
use crate::format::{Name, Segment, Stem, cluster_of};
use crate::{Archive, Error};

/// The newest changes of a timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) timeline: String,
    pub(super) segment: Segment,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Link {
    /// The journal starts at the head.
    Joined(Head),
    /// This is the member's timeline, but the journal cannot continue it.
    Broken(Head),
    /// The member has no timeline. One that ends before the journal may be its cluster's.
    Absent { has_candidate: bool },
    /// The member may be behind the archive, and cannot reach a quorum to find out.
    Unknown,
}

/// Also releases the journal up to the head that it finds. `known` is the previous result.
pub(super) fn find(
    archive: &Archive,
    journal: &Journal,
    cluster: &dyn Cluster,
    known: Option<&Head>,
    events: &mut Vec<Event>,
) -> Result<Link, Error> {
    let is_shared = |head: &Head| head.segment.stem.end.index < cluster.history_start();
    let compare = |timeline: &str| -> Result<Option<(Head, Relation)>, Error> {
        let start = journal.progress().start.index;
        let mut recent = Stem::changes_at(timeline, start);
        // All segments of an idle cluster have the same index.
        if let Some(Head { segment, .. }) = known.filter(|known| known.timeline == timeline)
            && segment.stem.end.index == start
        {
            recent += &format!("-{:010}", segment.stem.sequence);
        }
        let head = match newest(archive, timeline, &recent)? {
            None => newest(archive, timeline, "")?,
            found => found,
        };
        Ok(head.map(|head| {
            let release = || match is_shared(&head) {
                true => Relation::Before,
                false => journal.release(timeline, head.segment.stem.end),
            };
            let relation = match release() {
                Relation::Ahead if cluster.catch_up() => match release() {
                    Relation::Ahead => Relation::Diverged,
                    relation => relation,
                },
                relation => relation,
            };
            (head, relation)
        }))
    };
    let own = journal.timeline();
    let mut link = Link::Absent { has_candidate: own.is_some() };
    match own.as_deref().map(compare).transpose()?.flatten() {
        Some((head, Relation::Within)) => return Ok(Link::Joined(head)),
        Some((head, _)) if is_shared(&head) => journal.leave_timeline(),
        Some((head, Relation::Before)) => link = Link::Broken(head),
        Some((head, Relation::Diverged)) => {
            journal.leave_timeline();
            events.push(Event::Left(head.timeline));
        }
        Some(_) => return Ok(Link::Unknown),
        None => {}
    }
    for name in archive.timeline_names()?.iter().rev() {
        if cluster_of(name) != Some(cluster.id()) || own.as_ref() == Some(name) {
            continue;
        }
        match (compare(name)?, &mut link) {
            (Some((head, Relation::Within)), _) => return Ok(Link::Joined(head)),
            (Some((_, Relation::Ahead)), _) => return Ok(Link::Unknown),
            (Some((_, Relation::Before)), Link::Absent { has_candidate }) => *has_candidate = true,
            _ => {}
        }
    }
    Ok(link)
}

fn newest(archive: &Archive, timeline: &str, after: &str) -> Result<Option<Head>, Error> {
    let mut newest: Option<Segment> = None;
    archive.list(&format!("{timeline}/changes"), after, |name, _| {
        if let Name::Segment(segment) = name {
            newest = newest.into_iter().chain([segment]).max_by_key(Segment::order);
        }
    })?;
    Ok(newest.map(|segment| Head { timeline: timeline.to_owned(), segment }))
}
