//! `user`: users, their passwords and their roles.

use revd_api::authpb::UserAddOptions;
use revd_api::etcdserverpb::AuthUserAddRequest;

use super::{confirm, password, role};
use crate::commands::cluster::arguments::{Surplus, exactly};
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::Format;
use crate::output::terminal::note;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Add a user
    #[command(after_help = "Examples:\n  revctl user add ana\n  \
        revctl user add ana --interactive=false < password.txt")]
    Add(Add),
    /// Delete a user
    #[command(after_help = "Examples:\n  revctl user delete ana")]
    Delete(Name),
    /// Show the roles of a user
    #[command(after_help = "Examples:\n  revctl user get ana --detail")]
    Get {
        #[command(flatten)]
        name: Name,
        /// Show the permissions of each role too
        #[arg(long)]
        detail: bool,
    },
    /// List the users
    #[command(after_help = "Examples:\n  revctl user list")]
    List(Surplus),
    /// Change the password of a user
    #[command(after_help = "Examples:\n  revctl user passwd ana")]
    Passwd {
        #[command(flatten)]
        name: Name,
        #[command(flatten)]
        source: password::Source,
    },
    /// Give a user a role
    #[command(after_help = "Examples:\n  revctl user grant-role ana app")]
    GrantRole(UserAndRole),
    /// Take a role from a user
    #[command(after_help = "Examples:\n  revctl user revoke-role ana app")]
    RevokeRole(UserAndRole),
}

#[derive(clap::Args)]
pub(crate) struct Name {
    /// Name of the user
    #[arg(value_name = "USER")]
    arguments: Vec<String>,
}

impl Name {
    fn text(self) -> Outcome<String> {
        exactly(self.arguments, "a user name").map(|[name]| name)
    }
}

#[derive(clap::Args)]
pub(crate) struct UserAndRole {
    /// Name of the user, and name of the role
    #[arg(value_name = "USER ROLE")]
    arguments: Vec<String>,
}

impl UserAndRole {
    fn names(self) -> Outcome<[String; 2]> {
        exactly(self.arguments, "a user name and a role name")
    }
}

impl Command {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let (header, sentence) = match self {
            Self::Add(add) => return add.run(context).await,
            Self::Get { name, detail } => return get(context, &name.text()?, detail).await,
            Self::List(surplus) => return list(context, surplus).await,
            Self::Delete(name) => {
                let name = name.text()?;
                let response = context.client().await?.user_delete(&name).await?;
                (response.header, format!("User {name} deleted"))
            }
            Self::Passwd { name, source } => {
                let name = name.text()?;
                let new = source.read(&mut context.out, &name)?;
                let response = context.client().await?.user_change_password(&name, &new).await?;
                (response.header, "Password updated".to_owned())
            }
            Self::GrantRole(arguments) => {
                let [user, role] = arguments.names()?;
                let response = context.client().await?.user_grant_role(&user, &role).await?;
                (response.header, format!("Role {role} is granted to user {user}"))
            }
            Self::RevokeRole(arguments) => {
                let [user, role] = arguments.names()?;
                let response = context.client().await?.user_revoke_role(&user, &role).await?;
                (response.header, format!("Role {role} is revoked from user {user}"))
            }
        };
        confirm(&mut context.out, header, sentence)
    }
}

#[derive(clap::Args)]
pub(crate) struct Add {
    /// Name of the user, optionally with the password
    #[arg(value_name = "USER[:PASSWORD]")]
    arguments: Vec<String>,
    /// The password. With this flag, a colon is part of the user name
    #[arg(long, value_name = "PASSWORD")]
    new_user_password: Option<String>,
    /// Add a user who can authenticate only with a client certificate
    #[arg(long)]
    no_password: bool,
    #[command(flatten)]
    source: password::Source,
}

impl Add {
    async fn run(self, context: &mut Context) -> Outcome {
        let Self { arguments, new_user_password, no_password, source } = self;
        let [argument] = exactly(arguments, "a user name")?;
        let flag = new_user_password.filter(|password| !password.is_empty());
        if no_password && flag.is_some() {
            let problem = "--new-user-password and --no-password exclude each other; remove one";
            return Err(Failure::bad_arguments(problem));
        }
        if (no_password || flag.is_some()) && argument.contains(':') {
            note("Warning: the colon and the text after it become part of the user's name");
        }
        let (name, password) = match (flag, argument.split_once(':')) {
            _ if no_password => (&*argument, String::new()),
            (Some(password), _) => (&*argument, password),
            (None, Some(("", _))) => {
                return Err(Failure::bad_arguments("the user name is empty; use USER:PASSWORD"));
            }
            (None, Some((_, ""))) => {
                let problem = "the password after the colon is empty; give one, or --no-password";
                return Err(Failure::bad_arguments(problem));
            }
            (None, Some((name, password))) => (name, password.to_owned()),
            (None, None) => (&*argument, source.read(&mut context.out, &argument)?),
        };
        let options = Some(UserAddOptions { no_password });
        let request =
            AuthUserAddRequest { name: name.to_owned(), password, options, ..Default::default() };
        let response = context.client().await?.user_add_with(request).await?;
        confirm(&mut context.out, response.header, format!("User {name} created"))
    }
}

async fn get(context: &mut Context, name: &str, detail: bool) -> Outcome {
    let client = context.client().await?;
    let response = client.user_get(name).await?;
    let out = &mut context.out;
    if !detail && out.format != Format::Simple {
        return out.message("AuthUserGetResponse", &response);
    }
    out.name_line(format_args!("User: {name}"))?;
    if !detail {
        let roles: String = response.roles.iter().map(|role| format!(" {role}")).collect();
        return out.name_line(format_args!("Roles:{roles}"));
    }
    for name in &response.roles {
        out.line("")?;
        role::print(out, name, &client.role_get(name).await?)?;
    }
    Ok(())
}

async fn list(context: &mut Context, surplus: Surplus) -> Outcome {
    surplus.reject()?;
    let response = context.client().await?.user_list().await?;
    match context.out.format {
        Format::Simple => response.users.iter().try_for_each(|user| context.out.name_line(user)),
        _ => context.out.message("AuthUserListResponse", &response),
    }
}
