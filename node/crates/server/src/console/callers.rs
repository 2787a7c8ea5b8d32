//! Logs the console's users in, and identifies the caller of each request.
//!
//! Issuing a token can need a quorum, so a login only records the state against which the password
//! was checked. During a live migration, it holds a token of the source cluster instead.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request};
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb::AuthenticateRequest;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_console::{Caller, Credentials, Transport};
use revd_replica::auth::User;
use revd_replica::{Auth, Caller as Principal};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::auth::{AccessLevel, CallerIdentity, IdentitySource, MethodInfo, audit};
use crate::errors::EtcdError;
use crate::grpc::call::Call;
use crate::grpc::{InternalChannel, Services};
use crate::limits::Account;
use crate::migration::{Migration, Privilege, source_status};
use crate::services::ServiceSet;

/// How long a login waits for this member to apply the latest changes to users.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(500);

/// The method names for the audit log.
const LOG_IN: &str = "Authenticate";
static IDENTIFY: MethodInfo = MethodInfo { name: "Console", level: AccessLevel::User };

/// A user, and what identifies that user to the API.
struct Login {
    name: String,
    proof: Proof,
}

#[derive(PartialEq)]
enum Proof {
    /// Whatever revokes a simple token changes one of these.
    Password {
        password_since: u64,
        key_epoch: u64,
        disabled_at: u64,
    },
    SourceToken(HeaderValue),
    Certificate,
}

impl Proof {
    fn of_password(auth: &Auth, name: &str) -> Option<Self> {
        let password_since = auth.user(name)?.password_since();
        let (key_epoch, disabled_at) = (auth.token_keys().epoch(), auth.disabled_at());
        auth.is_enabled().then_some(Self::Password { password_since, key_epoch, disabled_at })
    }
}

impl Login {
    /// Checks what this member can check without the source cluster.
    fn is_current(&self, services: &ServiceSet) -> bool {
        let auth = services.context.member.permissions().auth();
        match &self.proof {
            Proof::SourceToken(_) => services.migration.source().is_some(),
            Proof::Certificate => auth.is_enabled() && auth.user(&self.name).is_some(),
            password => Proof::of_password(&auth, &self.name).as_ref() == Some(password),
        }
    }

    /// Identifies the user in a call with this metadata.
    fn apply(&self, metadata: &mut HeaderMap) -> Option<Arc<IdentitySource>> {
        let name = self.name.clone();
        Some(Arc::new(match &self.proof {
            Proof::SourceToken(token) => {
                metadata.insert("token", token.clone());
                return None;
            }
            Proof::Certificate => IdentitySource::Certificate(name),
            &Proof::Password { password_since: auth_revision, .. } => {
                IdentitySource::Service(Ok(Principal::User { name, auth_revision }).into())
            }
        }))
    }
}

/// Whether callers must authenticate.
pub(super) async fn has_users(services: &ServiceSet) -> Result<bool, Status> {
    match services.migration.source() {
        Some(migration) => migration.has_users().await.map_err(to_tonic),
        None => Ok(services.context.member.permissions().is_enabled()),
    }
}

fn to_tonic(status: crate::status::Status) -> Status {
    let is_wrong_password = [EtcdError::AuthFailed, EtcdError::NoPasswordUser]
        .iter()
        .any(|error| error.text() == status.message());
    let code = Code::from_i32(status.code() as i32);
    Status::new(if is_wrong_password { Code::Unauthenticated } else { code }, status.message())
}

fn revoked() -> Status {
    Status::unauthenticated("the login is no longer valid; log in again")
}

/// Authenticates one request at a member that serves clients.
pub(super) struct Callers<'a> {
    pub(super) services: &'a Services,
    pub(super) all: &'a Arc<ServiceSet>,
    pub(super) account: &'a Account,
    /// The common name of the client certificate, if certificates identify users.
    pub(super) certificate: Option<&'a str>,
    pub(super) has_users: bool,
}

impl Callers<'_> {
    pub(super) async fn log_in(
        &self,
        name: String,
        password: String,
    ) -> Result<Credentials, Status> {
        if !self.has_users {
            return Err(to_tonic(EtcdError::AuthNotEnabled.into()));
        }
        let proof = match self.all.migration.source() {
            Some(_) => self.log_in_at_source(name.clone(), password).await,
            None => self.check_password(&name, &password).await,
        };
        let proof = proof.inspect_err(|status| audit::login_failed(&name, LOG_IN, status));
        Ok(Arc::new(Login { name, proof: proof.map_err(to_tonic)? }))
    }

    async fn check_password(
        &self,
        name: &str,
        password: &str,
    ) -> Result<Proof, crate::status::Status> {
        let context = &self.all.context;
        if context.member.status().leader != 0 {
            // Without a quorum, the users that this member has applied decide.
            let _ = tokio::time::timeout(BARRIER_TIMEOUT, context.member.barrier()).await;
        }
        // Taken first, so that a change during the check revokes the login.
        let proof = Proof::of_password(&context.member.permissions().auth(), name);
        context.authenticator.by_password(self.account, name, password).await?;
        // An empty `--auth-token` turns password logins off.
        let proof = proof.filter(|_| context.authenticator.issues_tokens());
        proof.ok_or_else(|| EtcdError::AuthFailed.into())
    }

    async fn log_in_at_source(
        &self,
        name: String,
        password: String,
    ) -> Result<Proof, crate::status::Status> {
        let mut client = AuthClient::new(InternalChannel {
            services: self.services.downgrade(),
            principal: CallerIdentity::default(),
            account: self.account.clone(),
        });
        let mut request = tonic::Request::new(AuthenticateRequest { name, password });
        request.set_timeout(self.all.context.member.request_timeout());
        let response = client.authenticate(request).await.map_err(|why| source_status(&why))?;
        let token = response.into_inner().token.try_into();
        token.map(Proof::SourceToken).map_err(|_| EtcdError::InvalidAuthToken.into())
    }

    pub(super) async fn identify(&self, login: Option<Credentials>) -> Result<Caller, Status> {
        if !self.has_users {
            return Ok(Caller::new(self.transport(None)));
        }
        let is_current = |login: &Arc<Login>| login.is_current(self.all);
        let login = if let Some(login) = login {
            login.downcast().ok().filter(is_current).ok_or_else(revoked)?
        } else {
            // The owner of a certificate that names no user can still log in with a password.
            let login = |name: &str| Login { name: name.to_owned(), proof: Proof::Certificate };
            let login = self.certificate.map(login).map(Arc::new).filter(is_current);
            login.ok_or_else(|| Status::unauthenticated("authentication is enabled; log in"))?
        };
        let auth = self.all.context.member.permissions().auth();
        let user = auth.user(&login.name);
        let mut caller = Caller::new(self.transport(Some(Arc::clone(&login))));
        caller.is_admin = match self.all.migration.source() {
            Some(migration) => self.verify_in_migration(migration, &login, &auth).await?,
            None => user.is_some_and(User::is_admin),
        };
        caller.name = Some(login.name.clone());
        let limited = user.filter(|_| !caller.is_admin);
        caller.readable = limited.map(|user| permitted(&auth, user, Type::Read));
        caller.writable = limited.map(|user| permitted(&auth, user, Type::Write));
        Ok(caller)
    }

    /// Verifies a login as the client port would. Returns whether its user is an administrator.
    async fn verify_in_migration(
        &self,
        migration: &Migration,
        login: &Login,
        auth: &Auth,
    ) -> Result<bool, Status> {
        let mut metadata = HeaderMap::new();
        let call = Call {
            message: (),
            identity: CallerIdentity::default(),
            method: &IDENTIFY,
            identity_source: login.apply(&mut metadata),
            deadline: None,
            metadata: Arc::new(metadata),
            account: self.account.clone(),
            observer: None,
        };
        let verified = migration.authorize(&self.all.context.authenticator, &call, Privilege::User);
        match &*verified.await.map_err(to_tonic)? {
            // These two are the source's response.
            Principal::Internal => Ok(true),
            Principal::User { name, .. } if name.is_empty() => Ok(false),
            // A JSON Web Token is stale after any change to users or roles.
            Principal::User { name, auth_revision } if *auth_revision >= auth.revision() => {
                auth.user(name).map(User::is_admin).ok_or_else(revoked)
            }
            Principal::User { .. } | Principal::Anonymous => Err(revoked()),
        }
    }

    fn transport(&self, login: Option<Arc<Login>>) -> Transport {
        let (services, all) = (self.services.clone(), Arc::clone(self.all));
        let account = self.account.clone();
        Arc::new(move |mut request: Request<Body>| {
            // A download or an undo makes calls long after its caller was identified.
            if login.as_ref().is_some_and(|login| !login.is_current(&all)) {
                return Box::pin(async { revoked().into_http() });
            }
            let identity_source = login.as_ref().and_then(|it| it.apply(request.headers_mut()));
            let served = services.call_as(identity_source, &account, request);
            Box::pin(async {
                let Ok(response) = served.await;
                response.map(Body::new)
            })
        })
    }
}

fn permitted(auth: &Auth, user: &User, access: Type) -> Vec<(Bytes, Bytes)> {
    let roles = user.roles().filter_map(|role| auth.role(role));
    let permissions = roles.flat_map(|role| role.permissions());
    let matching = permissions.filter(|it| [access, Type::Readwrite].contains(&it.perm_type()));
    matching.map(|permission| (permission.key.clone(), permission.range_end.clone())).collect()
}
