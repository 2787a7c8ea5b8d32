//! Public paths of earlier releases, kept so that existing code compiles. Most of the items now
//! belong to `revd_server` and `revd_member`.

#![allow(deprecated)]

pub mod authority;
mod config;
pub(crate) mod proxies;
#[cfg(test)]
mod tests;

/// The former path of [`crate::commands`].
pub mod asking {
    pub use crate::commands::{is_named_by, run};
}

/// Peer streams and peer RPCs.
pub mod peer {
    #[doc(no_inline)]
    pub use revd_server::member::peer::*;

    /// Peer RPCs.
    pub mod call {
        #[doc(no_inline)]
        pub use revd_server::member::questions::first_release::members;
        #[doc(no_inline)]
        pub use revd_server::member::questions::{AskError as CallError, Calls};

        /// The HTTP path of [`Calls::renew`].
        pub const RENEW: &str = "/revd/lease/renew";
        /// The HTTP path of [`Calls::remaining`].
        pub const REMAINING: &str = "/revd/lease/remaining";
        /// The HTTP path of [`Calls::hashes`].
        pub const HASHES: &str = "/revd/hashes";
        /// The HTTP path for adding a member.
        pub const ADD: &str = "/members/add";
        /// The HTTP path for removing a member. The member ID is appended to it.
        pub const REMOVE: &str = "/members/remove/";
        /// The HTTP path for promoting a learner. The member ID is appended to it.
        pub const PROMOTE: &str = "/members/promote/";
        /// The HTTP path of the member list.
        pub const MEMBERS: &str = "/members";
    }
}

/// The listeners and the HTTP/1.1 endpoints.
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

    /// The member state that the HTTP endpoints report.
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

/// The gRPC services.
pub mod rpc {
    /// The future of a call whose errors use etcd's texts. All calls do, so this is the identity.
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

        /// The names of the gRPC status codes in metrics, indexed by code.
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
