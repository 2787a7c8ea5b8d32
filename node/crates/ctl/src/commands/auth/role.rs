//! `role`: roles and their permissions.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb::AuthRoleGetResponse;
use revd_client::Keys;

use super::{ROOT, confirm};
use crate::commands::cluster::arguments::{Surplus, exactly, reject_surplus, wrong_number};
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::text::quote;
use crate::output::{Format, Output};
use crate::syntax::bytes;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Add a role without permissions
    #[command(after_help = "Examples:\n  revctl role add app")]
    Add(Name),
    /// Delete a role, and take it from all users
    #[command(after_help = "Examples:\n  revctl role delete app")]
    Delete(Name),
    /// Show the permissions of a role
    #[command(after_help = "Examples:\n  revctl role get app")]
    Get(Name),
    /// List the roles
    #[command(after_help = "Examples:\n  revctl role list")]
    List(Surplus),
    /// Allow a role to read or write a key or a range of keys
    #[command(after_help = "Examples:\n  revctl role grant-permission app read config\n  \
        revctl role grant-permission app readwrite app/ --prefix")]
    GrantPermission {
        /// The role; read, write or readwrite; the key; and optionally the end of the range
        #[arg(value_name = "ROLE ACCESS KEY [END]")]
        arguments: Vec<OsString>,
        #[command(flatten)]
        extent: Extent,
    },
    /// Remove the permission that a role has for exactly this key or range
    #[command(after_help = "Examples:\n  revctl role revoke-permission app app/ --prefix")]
    RevokePermission {
        /// The role, the key, and optionally the end of the range
        #[arg(value_name = "ROLE KEY [END]")]
        arguments: Vec<OsString>,
        #[command(flatten)]
        extent: Extent,
    },
}

#[derive(clap::Args)]
pub(crate) struct Name {
    /// Name of the role
    #[arg(value_name = "ROLE")]
    arguments: Vec<String>,
}

impl Name {
    fn text(self) -> Outcome<String> {
        exactly(self.arguments, "a role name").map(|[name]| name)
    }
}

#[derive(clap::Args)]
pub(crate) struct Extent {
    /// Select all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Select KEY and all keys after it
    #[arg(long)]
    from_key: bool,
}

impl Extent {
    /// The keys that `key`, the arguments after it, and the flags select.
    fn keys(&self, key: &OsStr, rest: &[OsString]) -> Outcome<Keys> {
        // etcdctl reads no range end after an empty key, so its scripts may write `"" ""`.
        let (end, surplus) = match rest {
            [end, surplus @ ..] if !key.is_empty() => (Some(end), surplus),
            [end] if end.is_empty() => (None, &[][..]),
            _ => (None, rest),
        };
        reject_surplus(surplus)?;
        match (self.prefix, self.from_key, end) {
            (true, false, None) => Ok(Keys::prefix(bytes(key))),
            (false, true, None) => Ok(Keys::from_on(bytes(key))),
            (false, false, Some(end)) => Ok(Keys::from_wire(bytes(key), bytes(end))),
            (false, false, None) if key.is_empty() => Ok(Keys::one("\0")),
            (false, false, None) => Ok(Keys::one(bytes(key))),
            _ => Err(Failure::bad_arguments(
                "--prefix, --from-key and a range end exclude each other; give only one of them",
            )),
        }
    }
}

impl Command {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Add(name) => {
                let name = name.text()?;
                let response = context.client().await?.role_add(&name).await?;
                confirm(&mut context.out, response.header, format!("Role {name} created"))
            }
            Self::Delete(name) => {
                let name = name.text()?;
                let response = context.client().await?.role_delete(&name).await?;
                confirm(&mut context.out, response.header, format!("Role {name} deleted"))
            }
            Self::Get(name) => {
                let name = name.text()?;
                let response = context.client().await?.role_get(&name).await?;
                print(&mut context.out, &name, &response)
            }
            Self::List(surplus) => list(context, surplus).await,
            Self::GrantPermission { arguments, extent } => grant(context, &arguments, extent).await,
            Self::RevokePermission { arguments, extent } => {
                revoke(context, &arguments, extent).await
            }
        }
    }
}

async fn list(context: &mut Context, surplus: Surplus) -> Outcome {
    surplus.reject()?;
    let response = context.client().await?.role_list().await?;
    let (out, mut roles) = (&mut context.out, response.roles.iter());
    match out.format {
        Format::Simple => roles.try_for_each(|role| out.name_line(role)),
        Format::Fields => {
            out.header_fields(response.header.as_ref())?;
            let roles: String = roles.map(|role| format!(" {}", quote(role.as_bytes()))).collect();
            out.line(format_args!("\"Roles\" :{roles}"))
        }
        _ => out.message("AuthRoleListResponse", &response),
    }
}

async fn grant(context: &mut Context, arguments: &[OsString], extent: Extent) -> Outcome {
    let [role, access, key, rest @ ..] = arguments else {
        return Err(wrong_number(arguments.len(), "a role name, a type of access and a key"));
    };
    let access =
        Type::from_str_name(&access.to_string_lossy().to_uppercase()).ok_or_else(|| {
            Failure::bad_arguments(format!(
                "unknown access {access:?}; use read, write or readwrite"
            ))
        })?;
    let (keys, role) = (extent.keys(key, rest)?, role_name(role)?);
    let response = context.client().await?.role_grant_permission(role, access, keys).await?;
    confirm(&mut context.out, response.header, format!("Role {role} updated"))
}

async fn revoke(context: &mut Context, arguments: &[OsString], extent: Extent) -> Outcome {
    let [role, key, rest @ ..] = arguments else {
        return Err(wrong_number(arguments.len(), "a role name and a key"));
    };
    let (keys, role) = (extent.keys(key, rest)?, role_name(role)?);
    let (_, end) = keys.clone().into_wire();
    let response = context.client().await?.role_revoke_permission(role, keys).await?;
    let mut sentence =
        format!("Permission of {} ", if end.is_empty() { "key" } else { "range" }).into_bytes();
    sentence.extend(interval(key.as_bytes(), &end));
    sentence.extend(format!(" is revoked from role {role}").bytes());
    confirm(&mut context.out, response.header, sentence)
}

fn role_name(argument: &OsStr) -> Outcome<&str> {
    argument.to_str().ok_or_else(|| Failure::error(format!("the role {argument:?} is not UTF-8")))
}

pub(super) fn print(out: &mut Output, name: &str, role: &AuthRoleGetResponse) -> Outcome {
    match out.format {
        Format::Simple => print_simple(out, name, &role.perm),
        Format::Fields => {
            out.header_fields(role.header.as_ref())?;
            role.perm.iter().try_for_each(|permission| {
                // etcdctl writes a second space before this value.
                out.field("PermType", format_args!(" {}", permission.perm_type().as_str_name()))?;
                out.quoted_field("Key", &permission.key)?;
                out.quoted_field("RangeEnd", &permission.range_end)
            })
        }
        _ => out.message("AuthRoleGetResponse", role),
    }
}

fn print_simple(out: &mut Output, name: &str, permissions: &[Permission]) -> Outcome {
    out.name_line(format_args!("Role {name}"))?;
    for (heading, access) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
        out.line(heading)?;
        if name == ROOT && permissions.is_empty() {
            // The role may access all keys, but older servers do not list that permission.
            out.line("\t[, <open ended>")?;
        }
        let allows = |it: &&Permission| [access, Type::Readwrite].contains(&it.perm_type());
        for Permission { key, range_end, .. } in permissions.iter().filter(allows) {
            out.write(b"\t")?;
            out.names(&interval(key, range_end))?;
            if !key.is_empty() && Keys::prefix(key.clone()).into_wire().1 == range_end {
                out.names(&[b" (prefix ", &key[..], b")"].concat())?;
            }
            out.line("")?;
        }
    }
    Ok(())
}

fn interval(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    match range_end {
        b"" => key.to_vec(),
        b"\0" => [b"[", key, b", <open ended>"].concat(),
        _ => [b"[", key, b", ", range_end, b")"].concat(),
    }
}
