//! The kinds of caller in the authorization tests, the identity that each one authenticates as, and
//! what each identity may do.

use Credential::{Basic, Bearer, Forged, Token};
use Identity::{Anonymous, Editor, Invalid, Nameless, NoRole, Reader, Root, Unknown, Writer};

/// What an operation requires of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Nothing: credentials are ignored.
    Public,
    /// Any identity.
    User,
    /// Read permission for the keys below `app/`.
    Read,
    /// Write permission for these keys.
    Write,
    /// Both.
    ReadWrite,
    /// To be the user `reader`, whom the request is about.
    Owner,
    /// The role `root`.
    Admin,
    /// To be a member of the cluster. No caller is.
    Peer,
}

/// The identity that a server must derive from a caller's credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Identity {
    Anonymous,
    /// The credentials are invalid.
    Invalid,
    /// A certificate without a common name.
    Nameless,
    /// A certificate or a JSON Web Token with a name that no user has.
    Unknown,
    NoRole,
    Reader,
    Writer,
    Editor,
    Root,
}

impl Identity {
    /// The access policy.
    pub fn has(self, permission: Permission) -> bool {
        match permission {
            Permission::Public => true,
            Permission::User => !matches!(self, Anonymous | Invalid),
            Permission::Read => matches!(self, Reader | Editor | Root),
            Permission::Write => matches!(self, Writer | Editor | Root),
            Permission::ReadWrite => matches!(self, Editor | Root),
            Permission::Owner => matches!(self, Reader | Root),
            Permission::Admin => self == Root,
            Permission::Peer => false,
        }
    }

    /// The errors with which a gRPC method rejects this identity.
    pub fn rejections(self) -> &'static [&'static str] {
        const EMPTY: &str = "etcdserver: user name is empty";
        const DENIED: &str = "etcdserver: permission denied";
        const OLD: &str = "etcdserver: revision of auth store is old";
        match self {
            Anonymous => &[EMPTY],
            Invalid => &["etcdserver: invalid auth token"],
            Nameless => &[DENIED, EMPTY],
            Unknown => &[DENIED, "etcdserver: user name not found", OLD],
            NoRole | Reader | Writer | Editor | Root => &[DENIED],
        }
    }

    /// The name of the user, or the common name of the certificate.
    pub fn name(self) -> &'static str {
        match self {
            Anonymous | Invalid | Nameless => "",
            Unknown => "unknown",
            NoRole => "norole",
            Reader => "reader",
            Writer => "writer",
            Editor => "editor",
            Root => "root",
        }
    }
}

/// The password of all users.
pub const PASSWORD: &str = "password-of-the-matrix";

/// A user who logs in and is then deleted.
pub const DELETED: &str = "deleted";

/// A header that a caller sends. A token is given by the name of the user who has logged in; any
/// other text is sent as it is.
#[derive(Clone, Copy, Debug)]
pub enum Credential {
    /// A token in the metadata `token`, or in the cookie of a websocket.
    Token(&'static str),
    /// A token in `authorization`, or in the subprotocol of a websocket.
    Bearer(&'static str),
    /// HTTP basic authentication.
    Basic(&'static str, &'static str),
    /// The headers with which members name a user and an auth revision to each other.
    Forged(&'static str, u64),
}

/// One kind of caller.
#[derive(Debug)]
pub struct Caller {
    /// The client certificate. A caller without one uses the ports without TLS.
    pub certificate: Option<Identity>,
    pub headers: &'static [Credential],
    /// The identity that the headers prove in the v3 API.
    pub v3: Identity,
    /// The identity in the v2 API, which accepts only basic authentication.
    pub v2: Identity,
}

const fn caller(
    certificate: Option<Identity>,
    headers: &'static [Credential],
    v3: Identity,
    v2: Identity,
) -> Caller {
    Caller { certificate, headers, v3, v2 }
}

#[rustfmt::skip]
pub static CALLERS: &[Caller] = &[
    //     certificate     headers                              v3         v2
    caller(None,           &[],                                 Anonymous, Anonymous),
    caller(None,           &[Forged("root", 1)],                Anonymous, Anonymous),
    // This is how a member names itself.
    caller(None,           &[Forged("", u64::MAX)],             Anonymous, Anonymous),
    caller(None,           &[Token("")],                        Invalid,   Anonymous),
    caller(None,           &[Token("guess.1"), Bearer("root")], Invalid,   Anonymous),
    caller(None,           &[Token(DELETED)],                   Invalid,   Anonymous),
    caller(None,           &[Token("norole")],                  NoRole,    Anonymous),
    caller(None,           &[Token("reader")],                  Reader,    Anonymous),
    caller(None,           &[Token("writer")],                  Writer,    Anonymous),
    caller(None,           &[Bearer("editor")],                 Editor,    Anonymous),
    caller(None,           &[Token("root")],                    Root,      Anonymous),
    caller(None,           &[Basic("root", PASSWORD)],          Invalid,   Root),
    caller(None,           &[Basic("root", "guess")],           Invalid,   Invalid),
    caller(None,           &[Basic("editor", PASSWORD)],        Invalid,   Editor),
    caller(Some(Root),     &[],                                 Anonymous, Anonymous),
    caller(Some(Editor),   &[Forged("root", 1)],                Anonymous, Anonymous),
    caller(Some(Unknown),  &[],                                 Anonymous, Anonymous),
    caller(Some(Nameless), &[],                                 Anonymous, Anonymous),
    caller(Some(Root),     &[Token("reader")],                  Reader,    Anonymous),
    caller(Some(Root),     &[Token("guess.1")],                 Invalid,   Anonymous),
    caller(Some(Editor),   &[Token("root")],                    Root,      Anonymous),
    caller(Some(Nameless), &[Bearer("root")],                   Root,      Anonymous),
];

impl Caller {
    /// The identity in the client certificate, if the caller sends no token. A token takes
    /// precedence, even an invalid one.
    pub fn certificate_only(&self) -> Option<Identity> {
        self.certificate.filter(|_| self.v3 == Anonymous)
    }

    /// Whether the client certificate has a common name.
    pub fn has_named_certificate(&self) -> bool {
        self.certificate.is_some_and(|identity| identity != Nameless)
    }
}
