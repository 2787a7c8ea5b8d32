//! Tests the adapter `Connection::direct` with TLS.

#![allow(deprecated, reason = "tests an adapter")]

use super::{authority, dial, member};

#[tokio::test]
async fn a_connection_with_tls_has_no_direct_handle() {
    let dir = tempfile::tempdir().unwrap();
    let one = member(dir.path(), &authority(dir.path()), "one", &["127.0.0.1"]);
    let near = dial(&one, &one).await.0.unwrap();
    assert!(near.direct().is_none(), "direct writes would bypass TLS");
}
