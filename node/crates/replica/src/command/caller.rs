//! How a log entry records the sender of its request.

pub use crate::auth::caller::Caller;
use crate::command::entry::Author;

/// The auth revision that marks [`Caller::Internal`] in an entry. No real auth store reaches it.
const INTERNAL_AUTH_REVISION: u64 = u64::MAX;

impl From<&Caller> for Author {
    fn from(caller: &Caller) -> Self {
        match caller {
            Caller::Anonymous => Self::default(),
            Caller::User { name, auth_revision } => {
                Self { user: name.clone(), auth_revision: *auth_revision }
            }
            Caller::Internal => Self { user: String::new(), auth_revision: INTERNAL_AUTH_REVISION },
        }
    }
}

impl From<&Author> for Caller {
    fn from(author: &Author) -> Self {
        match (author.user.as_str(), author.auth_revision) {
            ("", INTERNAL_AUTH_REVISION) => Self::Internal,
            // A user with an empty name (from a certificate without a common name) has an auth
            // revision.
            ("", 0) => Self::Anonymous,
            (name, auth_revision) => Self::User { name: name.to_owned(), auth_revision },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::{Command, RequestId};

    #[test]
    fn a_caller_round_trips_through_an_entry() {
        let user = Caller::User { name: "ada".to_owned(), auth_revision: 7 };
        let nameless = Caller::User { name: String::new(), auth_revision: 1 };
        for caller in [Caller::Anonymous, user, nameless, Caller::Internal] {
            let command = Command::LeaseRevoke { id: 1 };
            let bytes = command.encode(RequestId(1), &Author::from(&caller));
            let decoded = crate::DecodedEntry::decode(&bytes).unwrap();
            assert_eq!(Caller::from(&decoded.author), caller);
        }
    }
}
