//! Authentication settings: tokens and password hashing.

/// The settings for passwords and tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthSettings {
    /// The token provider: `simple`; `jwt` with its options, such as
    /// `jwt,sign-method=RS256,priv-key=/etc/key.pem`; or empty, which disables password login.
    pub token: String,
    /// The token lifetime in seconds. Each use of a simple token restarts it.
    pub token_ttl: u32,
    /// The bcrypt cost of password hashes, from 4 to 31; each step doubles the work. Other values
    /// mean 10.
    pub bcrypt_cost: u32,
}

impl Default for AuthSettings {
    fn default() -> Self {
        Self { token: "simple".to_owned(), token_ttl: 300, bcrypt_cost: 10 }
    }
}
