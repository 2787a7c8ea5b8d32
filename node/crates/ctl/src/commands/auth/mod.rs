//! The commands for authentication: `auth`, `user` and `role`.

mod password;
mod role;
mod user;

use revd_api::etcdserverpb::{AuthUserAddResponse, ResponseHeader};
use revd_client::{Client, Connection, StatusKind};

use super::cluster::arguments::Surplus;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::{Format, Output};

/// The name of the administrator's user and role.
const ROOT: &str = "root";

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Turn authentication on or off
    #[command(subcommand, after_help = "Examples:\n  revctl user add root\n  revctl auth enable")]
    Auth(Auth),
    /// Manage users and their roles
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  revctl user add ana\n  revctl user grant-role ana app")]
    User(user::Command),
    /// Manage roles and their permissions
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  revctl role add app\n  \
        revctl role grant-permission app readwrite app/ --prefix")]
    Role(role::Command),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Auth(command) => command.run(context).await,
            Self::User(command) => command.run(context).await,
            Self::Role(command) => command.run(context).await,
        }
    }
}

#[derive(clap::Subcommand)]
pub(crate) enum Auth {
    /// Require clients to authenticate. The user root must exist, and is given the role root
    #[command(after_help = "Examples:\n  revctl user add root\n  revctl auth enable")]
    Enable(Surplus),
    /// Let all clients do everything. Users and roles are kept
    #[command(after_help = "Examples:\n  revctl --user root auth disable")]
    Disable(Surplus),
    /// Show whether authentication is enabled
    #[command(after_help = "Examples:\n  revctl auth status")]
    Status(Surplus),
}

impl Auth {
    async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Enable(surplus) => {
                surplus.reject()?;
                enable(&context.client().await?).await?;
                context.out.line("Authentication Enabled")
            }
            Self::Disable(surplus) => {
                surplus.reject()?;
                context.client().await?.auth_disable().await?;
                context.out.line("Authentication Disabled")
            }
            Self::Status(surplus) => {
                surplus.reject()?;
                let status = context.client().await?.auth_status().await?;
                if context.out.format != Format::Simple {
                    return context.out.message("AuthStatusResponse", &status);
                }
                context.out.line(format_args!("Authentication Status: {}", status.enabled))?;
                context.out.line(format_args!("AuthRevision: {}", status.auth_revision))
            }
        }
    }
}

async fn enable(client: &Client<Connection>) -> Outcome {
    let Err(error) = client.auth_enable().await else { return Ok(()) };
    let text = error.status().map(|status| status.message().to_owned()).unwrap_or_default();
    if error.is(StatusKind::RootUserMissing) {
        return Err(Failure::error(format!("{text}; run `revctl user add root` first")));
    }
    if !error.is(StatusKind::RootRoleMissing) {
        return Err(error.into());
    }
    client.role_add(ROOT).await.map_err(|error| match error.is(StatusKind::RoleExists) {
        true => Failure::error(format!("{text}; run `revctl user grant-role root root` first")),
        false => error.into(),
    })?;
    client.user_grant_role(ROOT, ROOT).await?;
    client.auth_enable().await?;
    Ok(())
}

/// Prints the response to a change of a user or role.
fn confirm(out: &mut Output, header: Option<ResponseHeader>, simple: impl AsRef<[u8]>) -> Outcome {
    match out.format {
        Format::Simple => out.names(simple.as_ref()).and_then(|()| out.line("")),
        Format::Fields => out.header_fields(header.as_ref()),
        // All these responses consist of a header, so one type can stand for them.
        _ => out.message("AuthUserAddResponse", &AuthUserAddResponse { header }),
    }
}
