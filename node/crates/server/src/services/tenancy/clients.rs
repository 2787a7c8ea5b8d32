//! Lists and disconnects clients: at this member, and through it at its peers.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use revd_api::revdpb as pb;
use revd_member::peer_rpc::clients;
use revd_member::{Handle, names};
use revd_net::task::boxed;

use crate::limits::{Budget, QUOTED_BYTES_MAX, truncate};
use crate::status::{Code, Status};

/// The operations of the peer RPC, whose bodies are those of the gRPC methods.
const LIST: &str = "list";
const DISCONNECT: &str = "disconnect";

const OBSERVED: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps a peer's response within its size limit.
const CLIENTS_MAX: usize = 1_000;

/// Makes this member serve its peers' requests.
pub(super) fn serve_peers(member: &Handle, budget: Budget) {
    clients::serve(member, move |operation, body| {
        let (budget, operation) = (budget.clone(), operation.to_owned());
        boxed(async move {
            let response = match operation.as_str() {
                LIST => list_here(&budget, Message::decode(body).ok()?).await.encode_to_vec(),
                DISCONNECT => disconnect_here(&budget, &Message::decode(body).ok()?, None)
                    .ok()?
                    .encode_to_vec(),
                _ => return None,
            };
            Some(response.into())
        })
    });
}

/// The responses of the peers, and why the others are missing.
async fn ask_peers<R: Message + Default>(
    member: &Handle,
    operation: &str,
    request: &impl Message,
) -> (Vec<R>, Vec<String>) {
    let (own, body) = (member.status().member_id, Bytes::from(request.encode_to_vec()));
    let ask = async |id| {
        let response = clients::request(member, id, operation, body.clone());
        let response = tokio::time::timeout(PEER_TIMEOUT, response).await;
        let response = response.unwrap_or(Err("does not respond"));
        let decoded =
            response.and_then(|it| R::decode(it).map_err(|_| "sends a malformed response"));
        decoded.map_err(|why| format!("member {} {why}", names::label(id)))
    };
    let peers = Vec::from_iter(member.members().iter().map(|it| it.id).filter(|id| *id != own));
    let (mut responses, mut errors) = (Vec::new(), Vec::new());
    for response in join_all(peers.into_iter().map(ask)).await {
        response.map_or_else(|why| errors.push(why), |it| responses.push(it));
    }
    (responses, errors)
}

pub(super) async fn list(
    member: &Handle,
    budget: &Budget,
    request: pb::ListClientsRequest,
) -> pb::ListClientsResponse {
    let peers = ask_peers::<pb::ListClientsResponse>(member, LIST, &request);
    let (own, (peers, errors)) = tokio::join!(list_here(budget, request), peers);
    let mut rows = Vec::from_iter(peers.into_iter().chain([own]).flat_map(|it| it.clients));
    if !request.by_address {
        let owner = |(user, leases): (&str, _)| pb::Client {
            user: user.to_owned(),
            leases,
            ..Default::default()
        };
        rows.extend(member.tenancy().owners().counts().map(owner));
    }
    pb::ListClientsResponse { clients: ranked(rows, request), errors }
}

async fn list_here(budget: &Budget, request: pb::ListClientsRequest) -> pb::ListClientsResponse {
    let clients = ranked(budget.observe(OBSERVED).await, request);
    pb::ListClientsResponse { clients, errors: Vec::new() }
}

/// What a client's rank depends on, each with an amount that is too small to matter.
const fn amounts(it: &pb::Client) -> [(u64, u64); 7] {
    [
        (it.work, 1_000),
        (it.written_bytes, 100 << 10),
        (it.read_bytes, 1 << 20),
        (it.watchers, 100),
        (it.leases + it.lease_grants, 100),
        (it.connections, 100),
        (it.memory_bytes, 10 << 20),
    ]
}

/// Adds up the rows of each client, and keeps those with the largest share of anything.
fn ranked(rows: Vec<pb::Client>, request: pb::ListClientsRequest) -> Vec<pb::Client> {
    let mut sums = HashMap::<_, pb::Client>::new();
    for mut row in rows {
        let (user, address) = (std::mem::take(&mut row.user), std::mem::take(&mut row.address));
        let name = match request.by_address || user.is_empty() {
            true => (String::new(), address),
            false => (truncate(&user, QUOTED_BYTES_MAX).into_owned(), String::new()),
        };
        add(sums.entry(name).or_default(), row);
    }
    let named = sums.into_iter().map(|((user, address), sum)| pb::Client { user, address, ..sum });
    let mut clients = Vec::from_iter(named);
    let totals: [u64; 7] =
        std::array::from_fn(|at| clients.iter().map(|it| amounts(it)[at].0).sum());
    clients.sort_by_cached_key(|client| {
        let shares = amounts(client).into_iter().zip(totals);
        let shares =
            shares.map(|((own, small), all)| (u128::from(own) << 32) / u128::from(all + small));
        (std::cmp::Reverse(shares.max()), client.user.clone(), client.address.clone())
    });
    clients.truncate(CLIENTS_MAX);
    clients
}

fn add(sum: &mut pb::Client, row: pb::Client) {
    sum.calls += row.calls;
    sum.work += row.work;
    sum.written_bytes += row.written_bytes;
    sum.read_bytes += row.read_bytes;
    sum.lease_grants += row.lease_grants;
    sum.limited += row.limited;
    sum.watchers += row.watchers;
    sum.leases += row.leases;
    sum.connections += row.connections;
    sum.memory_bytes += row.memory_bytes;
    if row.busiest_prefix == sum.busiest_prefix {
        sum.busiest_prefix_calls += row.busiest_prefix_calls;
    } else if row.busiest_prefix_calls > sum.busiest_prefix_calls {
        (sum.busiest_prefix, sum.busiest_prefix_calls) =
            (row.busiest_prefix, row.busiest_prefix_calls);
    }
}

/// `own` is the ID of the caller's connection.
pub(super) async fn disconnect(
    member: &Handle,
    budget: &Budget,
    request: &pb::DisconnectRequest,
    own: u64,
) -> Result<pb::DisconnectResponse, Status> {
    let here = disconnect_here(budget, request, Some(own))?.connections;
    let (peers, errors) = ask_peers::<pb::DisconnectResponse>(member, DISCONNECT, request).await;
    let connections = here + peers.iter().map(|it| it.connections).sum::<u64>();
    Ok(pb::DisconnectResponse { connections, errors })
}

fn disconnect_here(
    budget: &Budget,
    pb::DisconnectRequest { user, address }: &pb::DisconnectRequest,
    except: Option<u64>,
) -> Result<pb::DisconnectResponse, Status> {
    let with_port = address.parse::<SocketAddr>().ok();
    let host = with_port.map(|it| it.ip()).or(address.parse::<IpAddr>().ok());
    let connections = match (user.is_empty(), host) {
        (false, None) if address.is_empty() => {
            budget.disconnect(|found, _| found == Some(user), except)
        }
        (true, Some(host)) => {
            let is_chosen = |found: SocketAddr| {
                found.ip().to_canonical() == host.to_canonical()
                    && with_port.is_none_or(|it| it.port() == found.port())
            };
            budget.disconnect(|_, found| found.is_some_and(is_chosen), except)
        }
        _ => {
            let text = match user.is_empty() {
                true => "revd: expected an IP address such as 10.0.0.7 or 10.0.0.7:41000",
                false => "revd: name either a user or an address",
            };
            return Err(Status::new(Code::InvalidArgument, text));
        }
    };
    Ok(pb::DisconnectResponse { connections, errors: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_with_the_largest_share_of_anything_comes_first() {
        let row = |user: &str, address: &str, work, watchers| pb::Client {
            user: user.to_owned(),
            address: address.to_owned(),
            work,
            watchers,
            ..pb::Client::default()
        };
        let rows = [
            row("busy", "a", 900, 0),
            row("busy", "b", 900, 3),
            row("leak", "b", 0, 900),
            row("", "c", 1, 0),
        ];
        let by = |by_address| ranked(rows.to_vec(), pb::ListClientsRequest { by_address });
        assert_eq!(
            by(false),
            [row("leak", "", 0, 900), row("busy", "", 1_800, 3), row("", "c", 1, 0)]
        );
        assert_eq!(by(true)[0], row("", "b", 900, 903));
    }
}
