//! Serves the embedded pages. They contain no data, so they need no login.

use std::io::Read;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, ETAG, IF_NONE_MATCH, VARY};
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use tonic::body::Body;

use super::{charged, header, with_type};
use crate::error::{Kind, Result};
use crate::host::Host;

/// The path, the content type and the gzip-compressed content of each file.
static ASSETS: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

pub(super) fn respond(head: &Parts, host: &dyn Host) -> Result<Response<Body>> {
    let path = Some(head.uri.path()).filter(|path| *path != "/").unwrap_or("/index.html");
    let Some(&(_, content_type, gzip)) = ASSETS.iter().find(|asset| asset.0 == path) else {
        return Err(Kind::NotFound.error("this port serves only the web console; open the path /"));
    };
    let tag = format!("W/\"{:x}-{:x}\"", gzip.len(), crc32fast::hash(gzip));
    let mut response = with_type(content_type, Bytes::from_static(gzip));
    if header(head, IF_NONE_MATCH) == tag {
        (*response.status_mut(), *response.body_mut()) = (StatusCode::NOT_MODIFIED, Body::empty());
    } else if header(head, ACCEPT_ENCODING).contains("gzip") {
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    } else {
        let mut plain = Vec::new();
        GzDecoder::new(gzip).read_to_end(&mut plain).expect("the build script has compressed it");
        response = with_type(content_type, charged(host, plain)?);
    }
    response.headers_mut().extend([
        (ETAG, tag.parse().expect("the tag is ASCII")),
        // The files change with an upgrade.
        (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (VARY, HeaderValue::from_static("accept-encoding")),
    ]);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_assets_take_at_most_150_kb() {
        assert!(ASSETS.iter().any(|asset| asset.0 == "/index.html"));
        let bytes: usize = ASSETS.iter().map(|asset| asset.2.len()).sum();
        assert!(bytes <= 150_000, "{bytes}");
    }
}
