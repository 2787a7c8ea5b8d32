//! Live migration settings: the `--follow` flags.

use super::TlsSettings;

/// The source cluster of a live migration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The client URLs of its members, `http://` or `https://`.
    pub endpoints: Vec<String>,
    /// The client certificate and trusted CAs for connections to the source.
    pub tls: Box<TlsSettings>,
    /// The user for replication, if the source has authentication enabled. It needs the role
    /// `root`.
    pub user: Option<SourceUser>,
}

/// Credentials for the source cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceUser {
    /// The user name.
    pub name: String,
    /// The path of a file that contains the password.
    pub password_file: String,
}
