//! Turns failed requests into short errors. Those of `object_store` quote the whole response, which
//! can repeat the session token, and they treat a missing bucket as a missing file.

use std::error::Error;
use std::io::{self, ErrorKind};

use http::response::Parts;
use object_store::client::{HttpError, HttpErrorKind};
use revd_net::tls::TlsRole;

const QUOTED_CHARS_MAX: usize = 200;

pub(super) enum Failure {
    /// The bucket exists, but the file does not.
    NoFile,
    /// Worth a retry. All requests are idempotent.
    Transient(String),
    /// The same, without a response.
    Connection(String),
    /// The server does not accept the request in this form.
    Rejected(String),
    Permanent(String),
}

impl Failure {
    pub(super) fn connection(error: &(dyn Error + 'static)) -> Self {
        let cause = chain(error).last().unwrap_or(error);
        let (why, setting) = match cause.downcast_ref() {
            Some(rustls::Error::General(why)) => (name_ca_variable(why), "AWS_CA_BUNDLE"),
            Some(other) => (format!("the TLS handshake failed: {other}"), "its scheme"),
            None => (cause.to_string(), "the network, and AWS_PROXY_URL if it is set"),
        };
        Self::Connection(format!("{why}; check the endpoint and {setting}"))
    }

    /// A proxy may respond in place of a server that is down.
    pub(super) fn not_from_s3(why: &str) -> Self {
        Self::Transient(format!("the response {why}; check the endpoint, and any proxy before it"))
    }

    pub(super) fn response(head: &Parts, body: &str) -> Self {
        let (status, code) = (head.status.as_u16(), element(body, "Code").unwrap_or_default());
        let region = head.headers.get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
        let why = match (status, code, region.or(element(body, "Region")).map(quote)) {
            (404, "NoSuchKey", _) => return Self::NoFile,
            (_, "NoSuchBucket", _) => "the bucket does not exist; create it, or correct the URL",
            (301 | 307, _, Some(region)) | (_, "AuthorizationHeaderMalformed", Some(region)) => {
                &format!("the bucket is in another region; set region={region} in the URL")
            }
            (_, "InvalidAccessKeyId", _) => {
                "the access key is unknown; check AWS_ACCESS_KEY_ID, or the credentials file"
            }
            (_, "SignatureDoesNotMatch", _) => {
                "the signature is wrong; check AWS_SECRET_ACCESS_KEY, or the credentials file"
            }
            (_, "ExpiredToken" | "InvalidToken", _) => {
                "the token is invalid; renew AWS_SESSION_TOKEN"
            }
            (_, "RequestTimeTooSkewed", _) => "the clocks differ; correct this machine's clock",
            (_, "AccessDenied", _) | (401 | 403, "", _) => {
                "access is denied; check the credentials, and that they allow s3:ListBucket, \
                 s3:GetObject, s3:PutObject and s3:DeleteObject"
            }
            (300..=405, "", _) => "this is not an S3 response; check the endpoint",
            _ => &quote(element(body, "Message").unwrap_or("the request has failed")),
        };
        let label = if code.is_empty() { head.status.to_string() } else { quote(code) };
        let is_transient =
            matches!(status, 408 | 429 | 500 | 502..=504) || code == "RequestTimeout";
        let text = format!("{why} ({label})");
        // These say that a checksum is wrong, not that it is unwanted.
        let is_damaged = matches!(code, "BadDigest" | "XAmzContentSHA256Mismatch");
        match status {
            _ if is_transient || is_damaged => Self::Transient(text),
            400 | 501 => Self::Rejected(text),
            _ => Self::Permanent(text),
        }
    }

    /// Wraps the failure for [`cause`]. `object_store` retries errors of the kind `Request`.
    pub(super) fn at(self, server: &str) -> HttpError {
        let (retry, kind, why) = match &self {
            Self::NoFile => (HttpErrorKind::Unknown, ErrorKind::NotFound, "there is no such file"),
            Self::Rejected(why) => (HttpErrorKind::Unknown, ErrorKind::InvalidInput, why.as_str()),
            Self::Transient(why) | Self::Connection(why) => {
                (HttpErrorKind::Request, ErrorKind::Other, why.as_str())
            }
            Self::Permanent(why) => (HttpErrorKind::Unknown, ErrorKind::Other, why.as_str()),
        };
        HttpError::new(retry, io::Error::new(kind, format!("{server}: {why}")))
    }
}

/// Removes `object_store`'s wrappers. The kind is `NotFound` only for [`Failure::NoFile`], and
/// `InvalidInput` only for [`Failure::Rejected`].
pub(super) fn cause(error: &object_store::Error) -> io::Error {
    let http = chain(error).find(|error| error.is::<HttpError>());
    match http.and_then(|http| http.source()?.downcast_ref::<io::Error>()) {
        Some(own) => io::Error::new(own.kind(), own.to_string()),
        None => io::Error::other(quote(&error.source().unwrap_or(error).to_string())),
    }
}

/// TLS errors name a flag, but this CA file comes from a variable.
pub(super) fn name_ca_variable(text: &str) -> String {
    text.replace(&TlsRole::Servers.flag("trusted-ca-file"), "AWS_CA_BUNDLE")
}

fn chain<'e>(error: &'e (dyn Error + 'static)) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

pub(super) fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

fn quote(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(QUOTED_CHARS_MAX).collect()
}
