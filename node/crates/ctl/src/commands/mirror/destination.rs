//! Connects to the destination of a mirror, which has its own certificates and user.

use clap::{Args, FromArgMatches};
use revd_client::{Client, Connection};

use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::globals::Globals;
use crate::syntax::go_flags;

#[derive(clap::Args)]
pub(super) struct Access {
    /// CA bundle for verifying the destination's certificates
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<String>,
    /// Client certificate for the destination
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<String>,
    /// Private key for --dest-cert
    #[arg(long, value_name = "FILE")]
    dest_key: Option<String>,
    /// Connect without TLS if the destination has no scheme and no certificate is given
    #[arg(long, default_value_t = true)]
    dest_insecure_transport: bool,
    /// User in the destination. Without a password, revctl prompts for it
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    dest_user: Option<String>,
    /// Password of --dest-user
    #[arg(long, value_name = "PASSWORD")]
    dest_password: Option<String>,
}

impl Access {
    pub(super) async fn connect(
        self,
        endpoint: &str,
        source: &Globals,
    ) -> Outcome<Client<Connection>> {
        let given = |flag: Option<String>| flag.filter(|value| !value.is_empty());
        let (user, mut password) = (given(self.dest_user), given(self.dest_password));
        if password.is_none() && user.as_ref().is_some_and(|user| !user.contains(':')) {
            let typed = rpassword::prompt_password("Destination password: ").map_err(|error| {
                Failure::error(format!(
                    "cannot prompt for a password: {error}; use --dest-password"
                ))
            });
            password = Some(typed?);
        }
        let globals = Globals {
            endpoints: vec![endpoint.to_owned()],
            insecure_transport: self.dest_insecure_transport,
            cacert: given(self.dest_cacert),
            cert: given(self.dest_cert),
            key: given(self.dest_key),
            user,
            password,
            dial_timeout: source.dial_timeout,
            command_timeout: source.command_timeout,
            keepalive_time: source.keepalive_time,
            keepalive_timeout: source.keepalive_timeout,
            max_request_bytes: source.max_request_bytes,
            max_recv_bytes: source.max_recv_bytes,
            // Nothing else is inherited, so that the source's credentials stay with the source.
            ..defaults()
        };
        let client = async { Target::new(&globals).await?.client().await }.await;
        client.map_err(|cause| failure("connect to", cause))
    }
}

/// Rewords a failure of the destination, whose remedy would otherwise name the source's flags.
pub(super) fn failure(verb: &str, cause: Failure) -> Failure {
    let message = cause.message.replace("--endpoints", "the destination argument");
    let flags = ["cacert", "cert", "key", "user", "password"].into_iter();
    let message = flags.fold(message, |message, flag| {
        message.replace(&format!("--{flag}"), &format!("--dest-{flag}"))
    });
    Failure::new(cause.code, format!("cannot {verb} the destination: {message}"))
}

fn defaults() -> Globals {
    let flags = go_flags(Globals::augment_args(clap::Command::new("revctl")));
    let defaults = flags.try_get_matches_from(["revctl"]);
    defaults.and_then(|it| Globals::from_arg_matches(&it)).expect("no global flag is required")
}
