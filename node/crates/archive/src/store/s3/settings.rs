//! Parses an `s3://` URL and the `AWS_*` variables. Errors quote neither, because a secret may be
//! in the wrong place.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use url::Url;

use super::credentials::CredentialsFile;
use crate::Location;

const FORM: &str = "the archive URL must have the form s3://BUCKET/PREFIX?endpoint=URL&region=R";

const PARAMETERS: [&str; 6] =
    ["endpoint", "region", "credentials", "addressing", "sse", "sse-kms-key-id"];

/// The required and the optional variables of each source of credentials, in order of preference.
const CREDENTIALS: [(&[&str], &[&str]); 4] = [
    (&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], &["AWS_SESSION_TOKEN"]),
    (
        &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        &["AWS_ROLE_SESSION_NAME", "AWS_ENDPOINT_URL_STS"],
    ),
    (&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"], &[]),
    (&["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"], &[]),
];

pub(super) struct Settings {
    pub(super) builder: AmazonS3Builder,
    pub(super) bucket: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    /// Empty for the system's CAs.
    pub(super) ca_file: String,
    pub(super) proxy: Option<reqwest::Proxy>,
}

impl Settings {
    pub(super) fn parse(location: &Location) -> Result<Self, String> {
        if location.url.contains('@') {
            let why = "the archive URL must not contain credentials; set AWS_ACCESS_KEY_ID and \
                       AWS_SECRET_ACCESS_KEY, and write an @ in the prefix as %40";
            return Err(why.to_owned());
        }
        let url = Url::parse(&location.url).ok();
        let url = url.filter(|url| url.port().is_none() && url.fragment().is_none()).ok_or(FORM)?;
        let bucket = url.host_str().filter(|name| is_name(name)).ok_or(FORM)?.to_owned();
        let path = Path::from_url_path(url.path())
            .map_err(|_| "the archive URL's prefix has an empty part or an invalid character")?;
        let prefix = path.parts().map(|part| format!("{}/", part.as_ref())).collect();

        let [endpoint, region, credentials, addressing, sse, kms_key] = parameters(&url)?;
        let first = |names: [&str; 2]| names.into_iter().find_map(|name| variable(location, name));
        let endpoint = endpoint.as_deref().or(first(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        let region = region.as_deref().or(first(["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let region = Some(region.unwrap_or("us-east-1")).filter(|name| is_name(name));
        let region = region.ok_or("the archive's region must be a name such as eu-west-1")?;

        let builder = AmazonS3Builder::new().with_bucket_name(&bucket).with_region(region);
        let mut builder = with_encryption(builder, sse.as_deref(), kms_key)?;
        if region.starts_with("cn-") {
            let sts = format!("https://sts.{region}.amazonaws.com.cn");
            builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, sts);
        }
        let endpoint = bucket_url(&bucket, region, endpoint, addressing.as_deref())?;
        let proxy =
            variable(location, "AWS_PROXY_URL").map(|it| proxy(it, &endpoint)).transpose()?;
        // With this option, the builder takes the URL as it is.
        let builder = builder.with_virtual_hosted_style_request(true).with_endpoint(endpoint);
        let builder = match credentials.as_deref() {
            None => with_credentials(builder, location)?,
            // A builder without credentials uses the instance metadata service.
            Some("instance") => builder,
            Some(_) => return Err("the archive URL allows only credentials=instance".to_owned()),
        };
        let ca_file = variable(location, "AWS_CA_BUNDLE").unwrap_or_default().to_owned();
        Ok(Self { builder, bucket, prefix, ca_file, proxy })
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// A value from a Kubernetes secret often ends with a newline.
fn variable<'l>(location: &'l Location, name: &str) -> Option<&'l str> {
    let (_, value) = location.variables.iter().rfind(|(known, _)| known == name)?;
    Some(value.trim()).filter(|value| !value.is_empty())
}

fn parameters(url: &Url) -> Result<[Option<String>; PARAMETERS.len()], String> {
    let mut values = PARAMETERS.map(|_| None);
    for (name, value) in url.query_pairs() {
        let Some(at) = PARAMETERS.iter().position(|known| *known == name) else {
            let known = PARAMETERS.join(", ");
            return Err(format!("the archive URL has an unknown parameter; use only {known}"));
        };
        if values[at].replace(value.into_owned()).is_some() {
            return Err(format!("the archive URL has the parameter {name} twice"));
        }
    }
    Ok(values)
}

/// The URL of the bucket, without a trailing slash.
fn bucket_url(
    bucket: &str,
    region: &str,
    endpoint: Option<&str>,
    addressing: Option<&str>,
) -> Result<String, &'static str> {
    let is_virtual = match addressing {
        // AWS's wildcard certificates do not cover names with dots.
        None => endpoint.is_none() && !bucket.contains(|c| matches!(c, '.' | '_' | 'A'..='Z')),
        Some("virtual") => true,
        Some("path") => false,
        Some(_) => return Err("the archive URL allows only addressing=virtual or addressing=path"),
    };
    let china = if region.starts_with("cn-") { ".cn" } else { "" };
    let aws = format!("https://s3.{region}.amazonaws.com{china}");
    let text = endpoint.unwrap_or(&aws);
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.filter(|_| !text.contains(['@', '?', '#'])).ok_or(
        "the archive's endpoint must have the form https://HOST[:PORT] or http://HOST[:PORT]",
    )?;
    let server = url.as_str().trim_end_matches('/');
    match (is_virtual, url.domain()) {
        (false, _) => Ok(format!("{server}/{bucket}")),
        (true, Some(_)) => Ok(server.replacen("://", &format!("://{bucket}."), 1)),
        (true, None) => Err("addressing=virtual needs an endpoint with a name, not an IP address"),
    }
}

/// The services that give credentials to a container or an instance are local, and use HTTP. So
/// only HTTPS and the requests to the bucket go through the proxy.
fn proxy(text: &str, bucket_url: &str) -> Result<reqwest::Proxy, &'static str> {
    let proxy = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let proxy = proxy.ok_or("AWS_PROXY_URL must have the form http://[USER:PASSWORD@]HOST:PORT")?;
    let bucket = Url::parse(bucket_url).map(|url| url.origin()).ok();
    Ok(reqwest::Proxy::custom(move |url| {
        (url.scheme() == "https" || Some(url.origin()) == bucket).then(|| proxy.clone())
    }))
}

fn with_encryption(
    builder: AmazonS3Builder,
    sse: Option<&str>,
    kms_key: Option<String>,
) -> Result<AmazonS3Builder, &'static str> {
    match (sse, kms_key) {
        (None, None) => Ok(builder),
        (None | Some("aws:kms"), Some(key)) if key.bytes().all(|it| it.is_ascii_graphic()) => {
            Ok(builder.with_sse_kms_encryption(key))
        }
        (Some(sse @ ("AES256" | "aws:kms")), None) => {
            let key = "aws_server_side_encryption".parse().expect("object_store knows the key");
            Ok(builder.with_config(key, sse))
        }
        _ => Err("the archive URL allows only sse=AES256, sse=aws:kms or sse-kms-key-id=KEY"),
    }
}

/// Rejects incomplete credentials, with which the builder would use the instance metadata service.
fn with_credentials(
    builder: AmazonS3Builder,
    location: &Location,
) -> Result<AmazonS3Builder, String> {
    let value = |name: &str| variable(location, name);
    for (required, optional) in CREDENTIALS {
        let Some(given) = required.iter().find(|name| value(name).is_some()) else { continue };
        if let Some(missing) = required.iter().find(|name| value(name).is_none()) {
            return Err(format!("{given} is set, but {missing} is not: set both, or none"));
        }
        return required.iter().chain(optional).try_fold(builder, |builder, &name| {
            let key = name.to_ascii_lowercase().parse().expect("object_store knows the variable");
            match value(name) {
                Some(text) if text.contains(char::is_control) => {
                    Err(format!("{name} contains a control character, such as a line break"))
                }
                Some(url) if name == "AWS_ENDPOINT_URL_STS" && !url.starts_with("https://") => {
                    Err(format!("{name} must start with https://"))
                }
                Some(text) => Ok(builder.with_config(key, text)),
                None => Ok(builder),
            }
        });
    }
    if let Some(path) = value("AWS_SHARED_CREDENTIALS_FILE").map(str::to_owned) {
        let profile = value("AWS_PROFILE").unwrap_or("default").to_owned();
        let file = CredentialsFile { path, profile };
        return file.read().map(|_| builder.with_credentials(Arc::new(file)));
    }
    let why = "there are no credentials for the S3 archive; set AWS_ACCESS_KEY_ID and \
               AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE, give the pod or task a role, \
               or add the parameter credentials=instance to the URL to use the EC2 instance's role";
    Err(why.to_owned())
}
