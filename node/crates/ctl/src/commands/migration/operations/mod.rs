//! The logic of `follow-status`, `take-over` and `rotate-token-keys`, which both `revctl` and
//! `revd` have. Each operation returns its standard output. This is not a stable API.

mod follow_status;
mod take_over;

use std::error::Error;

use revd_api::revdpb::RotateKeysRequest;
use revd_api::revdpb::tokens_client::TokensClient;
use revd_client::Connection;
use tonic::{Code, Status};

pub use follow_status::follow_status;
pub use take_over::{CutoverFlags, take_over};

/// Why an operation failed.
pub type AnyError = Box<dyn Error + Send + Sync>;

/// A user name and a password, if the command has any.
pub type User = Option<(String, String)>;

/// What differs between the programs: their connection flags, and the errors that name them.
pub trait Cluster {
    /// The endpoints, as the user wrote them.
    fn endpoints(&self) -> &[String];

    /// The credentials.
    fn user(&self) -> Result<User, AnyError>;

    /// Connects to these endpoints, and logs in if there is a user.
    fn open(
        &self,
        endpoints: &[String],
        user: User,
    ) -> impl Future<Output = Result<Connection, AnyError>>;

    /// The cause of an error of [`open`](Self::open), if another member may not have that error.
    fn unavailability(error: &AnyError) -> Option<String>;

    /// Converts the error of a request.
    fn describe(status: Status) -> AnyError;
}

/// Replaces the keys that sign simple auth tokens.
pub async fn rotate_token_keys<C: Cluster>(cluster: &C) -> Result<String, AnyError> {
    let user = cluster.user()?;
    let connection = cluster.open(cluster.endpoints(), user).await?;
    match TokensClient::new(connection).rotate_keys(RotateKeysRequest {}).await {
        Ok(_) => Ok("The token keys were rotated. All earlier tokens are revoked.\n".to_owned()),
        Err(status) if status.code() == Code::Unimplemented => {
            Err("the server cannot rotate token keys: it runs etcd or an earlier release of revd, \
                 or is in a live migration from such a cluster"
                .into())
        }
        Err(status) => Err(C::describe(status)),
    }
}

fn not_revd(endpoint: &str) -> AnyError {
    let remedy = "set --endpoints to members of the new cluster";
    format!("{endpoint} is etcd or an earlier release of revd: {remedy}").into()
}
