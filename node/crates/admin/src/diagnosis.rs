//! Describes a failed call in one sentence: the cause, and the remedy in terms of the flags.
//!
//! A server's own text comes first and unchanged, because scripts search for it.

use revd_client::{EndpointFailure, FailureKind as Kind, Status, StatusKind};

/// The text of Go's clients for a timeout, for which scripts also search.
const DEADLINE_EXCEEDED: &str = "context deadline exceeded";

/// Remedies for errors without a [`Kind`].
const REMEDIES: [(StatusKind, &str); 13] = [
    (StatusKind::AboveClientLimit, "raise --max-request-bytes of this command"),
    (StatusKind::ResponseTooLarge, "raise --max-recv-bytes"),
    (StatusKind::RequestTooLarge, "send less, or raise the servers' --max-request-bytes"),
    (StatusKind::Timeout, "check that a quorum of the members is running"),
    (
        StatusKind::NoSpace,
        "`revctl doctor` shows whether the quota or a disk is full, and how to free it",
    ),
    (StatusKind::Compacted, "use a later revision"),
    (StatusKind::FutureRevision, "use an earlier revision"),
    (StatusKind::MemberNotFound, "use the ID in the first column of `revctl member list`"),
    (
        StatusKind::PeerUrlExists,
        "`revctl member list` shows the member that has the URL; start it, or remove it first",
    ),
    (
        StatusKind::Unhealthy,
        "retry once the voters have been connected for 5 s; if `revctl doctor` shows one that is \
         down, start or remove it first",
    ),
    (StatusKind::TooFewStarted, "start or remove the members that were added but never started"),
    (StatusKind::LearnerNotReady, "start the learner, and retry when it has caught up"),
    (
        StatusKind::TooManyLearners,
        "promote or remove a learner, or raise --max-learners on all voters; read replicas have a \
         separate limit of 32",
    ),
];

pub(crate) fn describe(status: &Status) -> String {
    let (kind, failures) = (Kind::of(status), EndpointFailure::all_of(status));
    let is_from_server = |text: &&str| text.starts_with("etcdserver: ");
    let main = failures.iter().find(|failure| Some(failure.kind) == kind);
    let server_text = Some(status.message())
        .filter(is_from_server)
        .or_else(|| main.map(|failure| failure.message.as_str()).filter(is_from_server));
    let causes = || failures.iter().map(endpoint_cause).collect::<Vec<_>>().join(", and ");
    let cause = match (server_text, status.message()) {
        (Some(text), _) => text.to_owned(),
        (None, text) if failures.is_empty() => text.to_owned(),
        (None, DEADLINE_EXCEEDED) => format!("{DEADLINE_EXCEEDED}: {}", causes()),
        (None, _) => causes(),
    };
    let is_cause = |kind| match server_text {
        Some(text) => StatusKind::of_message(text) == kind,
        None if failures.is_empty() => StatusKind::of(status) == kind,
        None => failures.iter().any(|failure| StatusKind::of_message(&failure.message) == kind),
    };
    let specific = REMEDIES.iter().find(|(kind, _)| is_cause(Some(*kind)));
    match specific.map(|found| found.1).or_else(|| remedy(kind?, main.is_some_and(has_tls))) {
        Some(remedy) => format!("{cause}; {remedy}"),
        None => cause,
    }
}

fn has_tls(failure: &EndpointFailure) -> bool {
    ["https:", "unixs:"].iter().any(|scheme| failure.endpoint.starts_with(scheme))
}

fn endpoint_cause(failure: &EndpointFailure) -> String {
    let EndpointFailure { endpoint, kind, message, .. } = failure;
    let detail = message.rsplit("x509: ").next().unwrap_or(message);
    match kind {
        Kind::Unreachable => format!("{endpoint} is unreachable ({message})"),
        Kind::ConnectionLost => format!("the connection to {endpoint} broke ({message})"),
        Kind::WrongScheme if has_tls(failure) => format!("{endpoint} does not respond to TLS"),
        Kind::WrongScheme => format!("{endpoint} does not respond to gRPC without TLS"),
        Kind::UnknownAuthority => format!("the certificate of {endpoint} is from an unknown CA"),
        Kind::InvalidServerCertificate => {
            format!("the certificate of {endpoint} is invalid ({detail})")
        }
        Kind::ClientCertificateRequired => format!("{endpoint} requires a client certificate"),
        Kind::ClientCertificateRejected => {
            format!("{endpoint} rejected the client certificate, or received none")
        }
        _ => failure.to_string(),
    }
}

fn remedy(kind: Kind, has_tls: bool) -> Option<&'static str> {
    Some(match kind {
        Kind::Unreachable => {
            "check that the member is running and that --endpoints or ETCDCTL_ENDPOINTS is its URL"
        }
        Kind::Timeout => "check the members, or raise --command-timeout and --dial-timeout",
        Kind::ConnectionLost => "check the member's log, and list more members in --endpoints",
        Kind::WrongScheme if has_tls => "use http:// in --endpoints",
        Kind::WrongScheme => "use https:// in --endpoints, and check that it is a client port",
        Kind::UnknownAuthority => "set --cacert to the CA that issued it",
        Kind::InvalidServerCertificate => "use one of its names in --endpoints, or replace it",
        Kind::ClientCertificateRequired => "set --cert and --key",
        Kind::ClientCertificateRejected => {
            "set --cert and --key to a valid certificate from a CA that the member trusts"
        }
        Kind::Tls => "check --cacert, --cert and --key, and the member's log",
        Kind::NoLeader => {
            "the member is degraded or has no quorum; `revctl doctor` shows why, such as a full \
             disk. List others in --endpoints. With --consistency s, `get`, `export` and `du` read \
             the member's own data"
        }
        Kind::Learner => "list a voting member in --endpoints",
        Kind::CredentialsRequired => "authentication is enabled, so set --user",
        Kind::InvalidToken => {
            "the token has expired or is invalid, so renew --auth-jwt-token or log in with --user"
        }
        Kind::WrongPassword => "check --user and the password",
        Kind::PermissionDenied => "set --user to a user with a role that has this permission",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_follows_the_unchanged_text_of_the_server() {
        for (status, remedy) in [
            (Status::unavailable("etcdserver: no leader"), "quorum"),
            (Status::unavailable("etcdserver: request timed out"), "quorum"),
            (Status::unavailable("etcdserver: rpc not supported for learner"), "voting member"),
            (Status::unauthenticated("etcdserver: invalid auth token"), "--auth-jwt-token"),
            (Status::unavailable("etcdserver: unhealthy cluster"), "remove it first"),
            (Status::not_found("etcdserver: member not found"), "first column"),
            (Status::failed_precondition("etcdserver: Peer URLs already exists"), "member list"),
            (Status::deadline_exceeded(DEADLINE_EXCEEDED), "--command-timeout"),
        ] {
            let text = describe(&status);
            let rest = text.strip_prefix(status.message()).unwrap();
            assert!(rest.starts_with("; ") && rest.contains(remedy), "{text}");
        }
        assert_eq!(describe(&Status::not_found("etcdserver: other")), "etcdserver: other");
    }
}
