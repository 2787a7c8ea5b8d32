//! The `disk` command, which starts a member from a given hard state and log.

use revd_raft::*;

use crate::scripts::command;
use crate::scripts::runner::Runner;
use crate::scripts::tokens::Tokens;
use crate::support::change_of;

impl Runner {
    /// `N term T [vote V] [applied I] [log TERM[:CHANGE]…]`: starts the member with this hard state
    /// and log. A change is written with `-` instead of spaces, and `empty` is a leader's first
    /// entry. All other entries have the payload `x`.
    pub(crate) fn set_disk(&mut self, mut tokens: Tokens) -> Result<(), String> {
        let node = tokens.node()?;
        tokens.skip("term")?;
        let term = tokens.term()?;
        let vote = if tokens.accept("vote") { Some(tokens.node()?) } else { None };
        let applied = if tokens.accept("applied") { tokens.number("index")? } else { 0 };
        let tokens =
            if tokens.accept("log") { tokens.rest() } else { tokens.end().map(|()| vec![])? };
        let mut entries = Vec::new();
        for (index, token) in (1..).zip(tokens) {
            entries.push(self.entry(Index(index), token)?);
        }
        let changes = self.cluster.changes.clone();
        let member = self.member(node)?;
        member.raft = None;
        member.hard_state = HardState { term, vote };
        member.log = entries.into();
        let state = &mut member.checkpoint;
        for entry in member.log.iter().take(applied as usize) {
            state.applied = entry.position();
            match entry.kind {
                EntryKind::Normal => state.words.push(entry.data.clone()),
                EntryKind::Empty => {}
                EntryKind::Configuration => {
                    let changed = state.configuration.apply(&change_of(&changes, entry));
                    state.configuration = changed.unwrap_or(state.configuration.clone());
                }
            }
        }
        member.start();
        self.started(node)
    }

    fn entry(&mut self, index: Index, token: &str) -> Result<Entry, String> {
        let (term, what) = token.split_once(':').unwrap_or((token, ""));
        let term = Tokens::of(term).term()?;
        let (kind, data) = match what {
            "" => (EntryKind::Normal, "x".into()),
            "empty" => (EntryKind::Empty, bytes::Bytes::new()),
            "leave" => (EntryKind::Configuration, bytes::Bytes::new()),
            change => {
                let change = command::change(Tokens::of(&change.replace('-', " ")))?;
                (EntryKind::Configuration, self.cluster.change_data(&change))
            }
        };
        Ok(Entry { term, index, kind, data })
    }
}
