//! Checks of positional arguments. clap cannot make them, because they fail with exit code 128.

use crate::failure::{Failure, Outcome};

/// The positional arguments of a command that takes none.
#[derive(clap::Args)]
pub(crate) struct Surplus {
    #[arg(hide = true)]
    surplus: Vec<String>,
}

impl Surplus {
    pub(crate) fn reject(&self) -> Outcome {
        reject_surplus(&self.surplus)
    }
}

/// Fails for arguments that etcdctl ignores. They are not quoted, because one may be a secret.
pub(crate) fn reject_surplus<T>(arguments: &[T]) -> Outcome {
    let surplus = match arguments.len() {
        0 => return Ok(()),
        1 => "1 argument".to_owned(),
        count => format!("{count} arguments"),
    };
    Err(Failure::bad_arguments(format!(
        "{surplus} too many; quote text that has spaces, give a switch its value as in \
         --flag=true, or see --help"
    )))
}

/// Requires `N` arguments, which `expected` describes.
pub(crate) fn exactly<const N: usize>(given: Vec<String>, expected: &str) -> Outcome<[String; N]> {
    given.try_into().map_err(|given: Vec<_>| wrong_number(given.len(), expected))
}

pub(crate) fn wrong_number(given: usize, expected: &str) -> Failure {
    let noun = if given == 1 { "argument" } else { "arguments" };
    Failure::bad_arguments(format!("expected {expected}, but got {given} {noun}; see --help"))
}

/// Requires one argument, which is a member ID.
pub(super) fn member_id(given: Vec<String>) -> Outcome<u64> {
    let [text] = exactly(given, "a member ID")?;
    u64::from_str_radix(&text, 16).ok().filter(|_| !text.starts_with('+')).ok_or_else(|| {
        Failure::bad_arguments(format!(
            "{text:?} is not a member ID; use the hexadecimal ID that `revctl member list` shows"
        ))
    })
}
