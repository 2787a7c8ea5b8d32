//! The identity of a request's sender, carried from the API layer to the state machine.

/// The identity of a request's sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// No identity: authentication is disabled, or the call has no credentials.
    #[default]
    Anonymous,
    /// An authenticated user.
    User {
        /// The user's name.
        name: String,
        /// The auth revision at which the API layer authenticated the user.
        auth_revision: u64,
    },
    /// The cluster itself, when it expires a lease or cleans up after an abandoned call.
    Internal,
}
