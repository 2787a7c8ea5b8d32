//! The paths of the first release for items that now belong to `revd_server` and `revd_member`.

#![allow(deprecated)]

pub mod authority;
#[cfg(test)]
mod tests;

/// The streams between members, and the questions that members ask each other.
pub mod peer {
    #[doc(no_inline)]
    pub use revd_server::member::peer::*;

    /// Questions to another member.
    pub mod call {
        #[doc(no_inline)]
        pub use revd_server::member::questions::first_release::members;
        #[doc(no_inline)]
        pub use revd_server::member::questions::{AskError as CallError, Calls};

        /// The path of [`Calls::renew`].
        pub const RENEW: &str = "/revd/lease/renew";
        /// The path of [`Calls::remaining`].
        pub const REMAINING: &str = "/revd/lease/remaining";
        /// The path of [`Calls::hashes`].
        pub const HASHES: &str = "/revd/hashes";
        /// The path that adds a member.
        pub const ADD: &str = "/members/add";
        /// The path that removes a member, without the member ID at its end.
        pub const REMOVE: &str = "/members/remove/";
        /// The path that promotes a learner, without the member ID at its end.
        pub const PROMOTE: &str = "/members/promote/";
        /// The path of the member list.
        pub const MEMBERS: &str = "/members";
    }
}

/// The listeners, and the endpoints for HTTP/1.1.
pub mod http {
    #[doc(no_inline)]
    pub use revd_server::first_release::Numbers;
    #[doc(no_inline)]
    pub use revd_server::http::*;
    #[doc(no_inline)]
    pub use revd_server::member::questions::{change, hashes, lease};

    pub use super::authority;

    /// Routing on the client port.
    pub mod door {
        #[doc(no_inline)]
        pub use revd_server::{first_release::ends_by_itself, http::door::*};
    }

    /// Listening sockets.
    pub mod listen {
        #[doc(no_inline)]
        pub use revd_server::{first_release::bind, http::listen::*};
    }

    /// What the endpoints need to know about the member.
    pub mod member {
        #[doc(no_inline)]
        pub use revd_server::first_release::{Histogram, MemberRecord, Numbers};
        #[doc(no_inline)]
        pub use revd_server::http::member::*;
    }

    /// The member list on the peer port.
    pub mod peer {
        #[doc(no_inline)]
        pub use revd_server::member::questions::{first_release::read_members, members::*};
    }
}

/// The services behind gRPC.
pub mod rpc {
    /// A name of the first release: the future of a call whose errors have etcd's words. All calls
    /// have them.
    pub type Wording<F> = F;

    #[doc(no_inline)]
    pub use revd_server::grpc::{Answer, Served, Services};
    #[doc(no_inline)]
    pub use revd_server::member::membership;
    #[doc(no_inline)]
    pub use revd_server::rpc::*;

    /// Counts of calls, messages and bytes by method.
    pub mod traffic {
        #[doc(no_inline)]
        pub use revd_server::grpc::traffic::*;
        use revd_server::status::Code;

        /// The number of gRPC status codes.
        #[deprecated(note = "use `revd_server::status::Code::ALL`")]
        pub const CODES: usize = Code::ALL.len();

        /// The names of the status codes in metrics, by number.
        #[deprecated(note = "use `revd_server::status::Code::text`")]
        pub const CODE_NAMES: [&str; CODES] = {
            let mut names = [""; CODES];
            let mut number = 0;
            while number < CODES {
                names[number] = Code::ALL[number].text();
                number += 1;
            }
            names
        };
    }
}
