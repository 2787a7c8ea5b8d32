//! `Debug` implementations that omit passwords, hashes and tokens, so that they cannot be logged.

use std::fmt;

use crate::{authpb, etcdserverpb as pb, revdpb};

macro_rules! show {
    ($($module:ident::$message:ident { $($field:ident),* })+) => {
        $(impl fmt::Debug for $module::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($field), &self.$field))*
                    .finish_non_exhaustive()
            }
        })+
    };
}

show! {
    authpb::User { name, roles, options }
    pb::AuthUserAddRequest { name, options }
    pb::AuthUserChangePasswordRequest { name }
    pb::AuthenticateRequest { name }
    pb::AuthenticateResponse { header }
    revdpb::CutoverRequest { dry_run, force, source_gone, name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cve_2021_28235_requests_are_shown_without_passwords() {
        let (name, password, hash) = ("ada".to_owned(), "secret".to_owned(), "secret".to_owned());
        let add = pb::AuthUserAddRequest {
            name: name.clone(),
            password: password.clone(),
            hashed_password: hash.clone(),
            ..Default::default()
        };
        let change = pb::AuthUserChangePasswordRequest {
            name: name.clone(),
            password: password.clone(),
            hashed_password: hash,
        };
        let log_in = pb::AuthenticateRequest { name, password };
        let token = pb::AuthenticateResponse { token: "secret".into(), ..Default::default() };
        let user = authpb::User { password: "secret".into(), ..Default::default() };
        let shown = format!("{add:?} {change:?} {log_in:?} {token:?} {user:?}");
        assert!(shown.contains("ada") && !shown.contains("secret"), "{shown}");
    }
}
