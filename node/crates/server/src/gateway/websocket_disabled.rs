//! Rejects websocket upgrades in a build without the cargo feature `websockets`.

use std::sync::Arc;

use http::Response;
use http::request::Parts;

use super::{Gateway, responses};
use crate::grpc::Services;
use crate::limits::Account;
use crate::status::{Code, Status};
use crate::transport::body::ResponseBody;
use crate::transport::upgrade::Upgrade;

impl Gateway {
    /// Responds to a websocket upgrade with 501. The connection continues with HTTP/1.1.
    pub(crate) fn upgrade_to_websocket(
        self: &Arc<Self>,
        _services: Option<&Services>,
        _head: &Parts,
        _account: Account,
        _upgrade: Upgrade,
    ) -> Response<ResponseBody> {
        not_supported()
    }
}

fn not_supported() -> Response<ResponseBody> {
    let text = "revd: websockets are not supported: revd-server was built without the cargo \
                feature `websockets`; use a POST request, or rebuild with that feature";
    responses::error_response(&Status::new(Code::Unimplemented, text))
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn the_error_names_the_missing_feature() {
        let response = not_supported();
        assert_eq!(response.status(), StatusCode::NOT_IMPLEMENTED);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains("feature `websockets`"));
    }
}
