//! Grants, renewals and revocations of leases.

use std::ops::Range;
use std::time::Duration;

use revd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
};

use crate::client::{CallError, Connection, MethodCall, Requests, Responses};
use crate::generator::{Outcome, closed_loop};
use crate::interrupt::block_on;

/// The call for each lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Grant the lease with this TTL in seconds.
    Grant(i64),
    /// Renew the lease, on a stream that stays open.
    Renew,
    /// Put a key with the lease.
    Attach,
    /// Revoke the lease.
    Revoke,
}

/// The first byte of the keys with a lease. The id of the lease follows.
pub const LEASED: u8 = b'l';

/// Makes the same call for each of the leases, on this thread.
///
/// # Errors
/// If a connection or a call fails.
pub fn run(
    address: &str,
    action: Action,
    leases: Range<i64>,
    connections: usize,
    clients: usize,
) -> Result<Outcome, String> {
    let path = match action {
        Action::Grant(_) => "/etcdserverpb.Lease/LeaseGrant",
        Action::Renew => "/etcdserverpb.Lease/LeaseKeepAlive",
        Action::Attach => "/etcdserverpb.KV/Put",
        Action::Revoke => "/etcdserverpb.Lease/LeaseRevoke",
    };
    let Range { start, end } = leases;
    block_on(async {
        let connections = Connection::open_each(&vec![address; connections]).await?;
        let clients = connections.iter().cycle().take(clients).map(|connection| {
            let (mut method, mut stream) = (connection.method(path), None);
            async move |n| Ok(call(&mut method, &mut stream, action, start + n as i64).await?)
        });
        closed_loop((end - start).max(0) as u64, Duration::MAX, clients).await
    })
}

async fn call(
    method: &mut MethodCall,
    stream: &mut Option<(Requests, Responses)>,
    action: Action,
    id: i64,
) -> Result<(), CallError> {
    match action {
        Action::Grant(ttl) => method.call(&LeaseGrantRequest { id, ttl }).await.map(drop),
        Action::Revoke => method.call(&LeaseRevokeRequest { id }).await.map(drop),
        Action::Attach => {
            let key = [&[LEASED][..], &id.to_be_bytes()].concat().into();
            method.call(&PutRequest { key, lease: id, ..PutRequest::default() }).await.map(drop)
        }
        Action::Renew => {
            let (requests, responses) = match stream {
                Some(stream) => stream,
                None => stream.insert(method.stream().await?),
            };
            requests.send(&LeaseKeepAliveRequest { id })?;
            responses.latest().await.map(drop)
        }
    }
}
