//! A tokenizer for script commands and assertions.

use revd_raft::{NodeId, Term};

use crate::support::id;

/// The rest of a line.
#[derive(Clone, Debug)]
pub(crate) struct Tokens<'a>(std::iter::Peekable<std::str::SplitWhitespace<'a>>);

impl<'a> Tokens<'a> {
    pub(crate) fn of(text: &'a str) -> Tokens<'a> {
        Tokens(text.split_whitespace().peekable())
    }

    pub(crate) fn peek(&mut self) -> Option<&'a str> {
        self.0.peek().copied()
    }

    /// The next word, which must exist. `what` names it in the error.
    pub(crate) fn next(&mut self, what: &str) -> Result<&'a str, String> {
        self.0.next().ok_or_else(|| format!("{what} is missing"))
    }

    pub(crate) fn number(&mut self, what: &str) -> Result<u64, String> {
        let word = self.next(what)?;
        word.parse().map_err(|_| format!("{word} is not a valid {what}"))
    }

    pub(crate) fn node(&mut self) -> Result<NodeId, String> {
        self.number("member").map(id)
    }

    pub(crate) fn term(&mut self) -> Result<Term, String> {
        self.number("term").map(Term)
    }

    /// All numbers that follow; at least one.
    pub(crate) fn nodes(&mut self) -> Result<Vec<NodeId>, String> {
        let mut nodes = vec![self.node()?];
        while self.peek().is_some_and(|word| word.parse::<u64>().is_ok()) {
            nodes.push(self.node()?);
        }
        Ok(nodes)
    }

    /// Reads `word`, which must come next.
    pub(crate) fn skip(&mut self, word: &str) -> Result<(), String> {
        match self.next(word)? {
            found if found == word => Ok(()),
            found => Err(format!("expected {word}, found {found}")),
        }
    }

    /// Reads `word` if it comes next, and returns whether it did.
    pub(crate) fn accept(&mut self, word: &str) -> bool {
        self.0.next_if(|found| *found == word).is_some()
    }

    pub(crate) fn rest(self) -> Vec<&'a str> {
        self.0.collect()
    }

    /// Checks that the line has no further word.
    pub(crate) fn end(mut self) -> Result<(), String> {
        self.0.next().map_or(Ok(()), |word| Err(format!("unexpected {word} at the end")))
    }
}
