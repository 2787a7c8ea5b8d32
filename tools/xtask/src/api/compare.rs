//! Compares two versions of the public API, and finds the items of the old version that the new
//! version has removed or changed incompatibly.

use std::collections::{BTreeSet, HashMap};

use super::render::MARK;
use super::surface::{Entry, REASON, Surface};

/// One message for each breaking change, by the old name of the item. Omits those whose first line
/// is in `known`, and reports the lines of `known` that are no longer true.
pub(super) fn breaks(old: &Surface, new: &Surface, known: &str) -> Vec<String> {
    let moves = Moves::between(old, new);
    let mut messages = Vec::new();
    for (old_key, before) in &old.entries {
        let key = moves.apply(old_key);
        let changes = match new.entries.get(&key) {
            Some(after) => changes(before, after, &moves),
            None => {
                // A removed module or type is reported once, not with all of its contents.
                let is_implied = moves.mentions_removed(old_key)
                    || (before.parent.as_ref())
                        .is_some_and(|parent| !new.entries.contains_key(&moves.apply(parent)));
                if is_implied { Vec::new() } else { vec!["removed".to_owned()] }
            }
        };
        messages
            .extend(changes.iter().map(|change| format!("{old_key}: {change}").replace(MARK, "")));
    }
    let mut known: BTreeSet<&str> = known.lines().filter(|line| !line.starts_with('#')).collect();
    messages.retain(|message| !known.remove(message.lines().next().unwrap_or_default()));
    messages.extend(known.iter().map(|line| format!("remove this from the known breaks: {line}")));
    messages
}

/// One message for each new type that can never grow, and whose documentation does not say why.
pub(super) fn new_exhaustive_types(old: &Surface, new: &Surface) -> Vec<String> {
    let moves = Moves::between(old, new);
    let released: BTreeSet<_> = old.definitions.iter().map(|path| moves.apply(path)).collect();
    let added = new.definitions.difference(&released).filter(|it| !new.with_reason.contains(*it));
    added
        .flat_map(|path| [format!("enum {path}"), format!("struct {path}")])
        .filter(|key| new.entries.get(key).is_some_and(|entry| entry.members.is_some()))
        .map(|key| format!("{key}: add #[non_exhaustive], or document \"{REASON}…\""))
        .map(|message| message.replace(MARK, ""))
        .collect()
}

fn changes(before: &Entry, after: &Entry, moves: &Moves) -> Vec<String> {
    let moved = |set: &BTreeSet<String>| set.iter().map(|text| moves.apply(text)).collect();
    let (properties, bounds): (BTreeSet<_>, BTreeSet<_>) =
        (moved(&before.properties), moved(&before.bounds));
    let mut changes = Vec::new();
    let signature = moves.apply(&before.signature);
    if signature != after.signature {
        changes.push(format!("changed\n    was: {signature}\n    now: {}", after.signature));
    } else {
        changes.extend(after.bounds.difference(&bounds).map(|bound| format!("new bound {bound}")));
    }
    changes.extend(properties.difference(&after.properties).map(|it| format!("no longer {it}")));
    match (&before.members, &after.members) {
        (Some(before), Some(after)) => {
            changes.extend(after.difference(before).map(|member| format!("new {member}")));
        }
        (Some(_), None) => {
            changes.push("now #[non_exhaustive], or has a private field".to_owned());
        }
        (None, _) => {}
    }
    changes
}

/// For each old definition path of a type or trait, the new one, or `None` if it was removed.
struct Moves<'a>(HashMap<&'a str, Option<&'a str>>);

impl<'a> Moves<'a> {
    fn between(old: &'a Surface, new: &'a Surface) -> Self {
        // What the importable paths of each old definition resolve to now.
        let mut targets: HashMap<&str, Vec<&str>> = HashMap::new();
        let is_type = |key: &str| key.starts_with("type ") || key.starts_with("trait ");
        for (key, before) in old.entries.iter().filter(|(key, _)| is_type(key)) {
            if let Some(definition) = leading_path(&before.signature) {
                let after = new.entries.get(key).and_then(|after| leading_path(&after.signature));
                targets.entry(definition).or_default().extend(after);
            }
        }
        let moves = targets.into_iter().map(|(path, targets)| {
            let remains = new.definitions.get(&format!("{MARK}{path}{MARK}"));
            // If the paths now lead to several types, the one that has not moved is the original.
            let moved = targets.first().copied().filter(|_| !targets.contains(&path));
            (path, moved.or(remains.map(|_| path)))
        });
        let mut moves = Self(moves.collect());
        moves.add_unnameable(old, new);
        moves
    }

    /// Adds the types that appear in signatures but cannot be imported. Users cannot depend on the
    /// name of such a type, so it is identified by its position in a signature.
    fn add_unnameable(&mut self, old: &'a Surface, new: &'a Surface) {
        let is_in = |api: &Surface, path| api.definitions.contains(&format!("{MARK}{path}{MARK}"));
        for (key, before) in &old.entries {
            let Some(after) = new.entries.get(&self.apply(key)) else { continue };
            for (was, now) in before.signature.split(MARK).zip(after.signature.split(MARK)) {
                if is_in(old, was) && !is_in(new, was) && is_in(new, now) && !is_in(old, now) {
                    self.0.entry(was).or_insert(Some(now));
                }
            }
        }
    }

    /// Rewrites text of the old API with the new definition paths.
    fn apply(&self, text: &str) -> String {
        let parts =
            text.split(MARK).map(|part| self.0.get(part).copied().flatten().unwrap_or(part));
        parts.collect::<Vec<_>>().join(&MARK.to_string())
    }

    fn mentions_removed(&self, text: &str) -> bool {
        text.split(MARK).any(|part| self.0.get(part) == Some(&None))
    }
}

/// The definition path with which `text` starts, if it belongs to the workspace.
fn leading_path(text: &str) -> Option<&str> {
    text.strip_prefix(MARK)?.split(MARK).next()
}
