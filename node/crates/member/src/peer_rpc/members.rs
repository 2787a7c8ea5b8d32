//! The member list RPC, `GET /members`, in etcd's format.
//!
//! A joining member calls it to discover the members of the cluster.

use bytes::Bytes;
use http::Response;
use http::header::HeaderValue;
use revd_net::tls::Dialler;
use revd_replica::Member;

use super::PeerRpcError;
use super::reply::{self, Reply};
use crate::handle::Handle;
use crate::peer::client::{self, member_json::write_list};
use crate::peer::{GENERATION, Origin};

use crate::peer::client::member_json::read_list;

pub(crate) const PATH: &str = "/members";

/// The header with the cluster ID, in hex.
const CLUSTER_ID: &str = "x-etcd-cluster-id";

/// A cluster's members, as reported by one of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberList {
    /// The cluster ID.
    pub cluster: u64,
    /// The cluster's [generation](Handle::generation).
    pub generation: u64,
    /// The members.
    pub members: Vec<Member>,
}

/// Fetches the member list from a peer URL, without TLS.
///
/// # Errors
/// [`PeerRpcError`] if the request fails, or the response does not come from a revd member.
pub async fn ask(url: &str) -> Result<MemberList, PeerRpcError> {
    ask_with(&Dialler::default(), url).await
}

/// Like [`ask`], but connects with `dialler`, which may use TLS.
///
/// # Errors
/// The same as [`ask`].
pub(crate) async fn ask_with(dialler: &Dialler, url: &str) -> Result<MemberList, PeerRpcError> {
    let response = client::get(dialler, url, PATH).await?;
    let not_revd =
        || PeerRpcError::Unreachable("the response does not come from a revd member".to_owned());
    read_member_list(&response).ok_or_else(not_revd)
}

/// The kind of server at a peer URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerServer {
    /// A revd member, with its member list and its origin.
    Revd(MemberList, Option<Origin>),
    /// An etcd member.
    Etcd,
}

/// Detects whether revd or etcd serves a peer URL.
///
/// # Errors
/// [`PeerRpcError`] if the request fails, or the server is neither.
pub async fn identify(dialler: &Dialler, url: &str) -> Result<PeerServer, PeerRpcError> {
    let response = client::get(dialler, url, PATH).await?;
    let headers = response.headers();
    match read_member_list(&response) {
        Some(list) => Ok(PeerServer::Revd(list, Origin::from_headers(headers))),
        None if headers.contains_key(CLUSTER_ID) && !headers.contains_key(GENERATION) => {
            Ok(PeerServer::Etcd)
        }
        None => Err(PeerRpcError::Unreachable(
            "the response does not come from a revd member".to_owned(),
        )),
    }
}

pub(super) fn respond(handle: &Handle) -> Reply {
    let (cluster, generation) = (handle.status().cluster_id, handle.generation());
    let mut reply =
        write_member_list(&MemberList { cluster, generation, members: handle.members().to_vec() });
    Origin::write_header(handle.routes().origin(), reply.headers_mut());
    reply
}

fn write_member_list(list: &MemberList) -> Reply {
    let mut reply = reply::json(write_list(&list.members));
    let cluster = HeaderValue::try_from(format!("{:x}", list.cluster));
    reply.headers_mut().insert(CLUSTER_ID, cluster.expect("hex digits are a valid header value"));
    reply.headers_mut().insert(GENERATION, HeaderValue::from(list.generation));
    reply
}

pub(crate) fn read_member_list(response: &Response<Bytes>) -> Option<MemberList> {
    let text = |name| response.headers().get(name)?.to_str().ok();
    let cluster = u64::from_str_radix(text(CLUSTER_ID)?, 16).ok()?;
    let generation = text(GENERATION)?.parse().ok()?;
    Some(MemberList { cluster, generation, members: read_list(response.body())? })
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn members_are_listed_as_etcd_lists_them() {
        let first = Member {
            id: u64::MAX,
            peer_urls: vec!["http://a:1".into()],
            name: "a".into(),
            client_urls: vec!["http://a:2".into()],
            ..Member::default()
        };
        let second = Member { id: 2, is_learner: true, ..Member::default() };
        let list = MemberList { cluster: 0x0cdf_8181, generation: 3, members: vec![first, second] };
        let (head, body) = write_member_list(&list).into_parts();
        assert_eq!(head.headers["x-etcd-cluster-id"], "cdf8181");
        let body = body.collect().await.unwrap().to_bytes();
        assert_eq!(
            body,
            "[{\"id\":18446744073709551615,\"peerURLs\":[\"http://a:1\"],\"name\":\"a\",\
             \"clientURLs\":[\"http://a:2\"]},{\"id\":2,\"peerURLs\":[],\"isLearner\":true}]\n"
        );
        assert_eq!(read_member_list(&Response::from_parts(head, body)), Some(list));
    }
}
