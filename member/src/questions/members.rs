//! The list of members: `GET /members`, in etcd's form.
//!
//! A member that joins a cluster asks for this list before it knows any other member.

use bytes::Bytes;
use http::Response;
use http::header::HeaderValue;
use revd_replica::Member;
use serde_json::{Map, Value, json};

use super::AskError;
use super::asking;
use super::reply::{self, Reply};
use crate::driver::Handle;
use crate::peer::{GENERATION, Origin};
use crate::tls::Dialler;

pub(super) const PATH: &str = "/members";

/// The header with the id of the cluster, in hexadecimal digits.
const CLUSTER_ID: &str = "x-etcd-cluster-id";

/// The members of a cluster, as one of them knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roll {
    /// The id of the cluster.
    pub cluster: u64,
    /// How often the cluster has gone on with a single survivor.
    pub generation: u64,
    /// The members.
    pub members: Vec<Member>,
}

/// Asks the member at a URL without TLS for the members of its cluster.
///
/// # Errors
/// [`AskError`], also if the answer does not come from a revd member.
pub async fn ask(url: &str) -> Result<Roll, AskError> {
    ask_with(&Dialler::default(), url).await
}

/// As [`ask`], at any URL that the dialler reaches.
///
/// # Errors
/// As [`ask`].
pub async fn ask_with(dialler: &Dialler, url: &str) -> Result<Roll, AskError> {
    let answer = asking::get(dialler, url, PATH).await?;
    let stranger = || AskError::Unreachable("no revd member has answered".to_owned());
    read_roll(&answer).ok_or_else(stranger)
}

/// The server behind a peer URL.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerServer {
    /// A revd member, with its member list and its origin.
    Revd(Roll, Option<Origin>),
    /// An etcd member.
    Etcd,
}

/// Finds out whether revd or etcd serves a peer URL.
///
/// # Errors
/// [`AskError`], also if it is neither.
pub async fn identify(dialler: &Dialler, url: &str) -> Result<PeerServer, AskError> {
    let response = asking::get(dialler, url, PATH).await?;
    let headers = response.headers();
    match read_roll(&response) {
        Some(roll) => Ok(PeerServer::Revd(roll, Origin::from_headers(headers))),
        None if headers.contains_key(CLUSTER_ID) && !headers.contains_key(GENERATION) => {
            Ok(PeerServer::Etcd)
        }
        None => Err(AskError::Unreachable("no revd member has answered".to_owned())),
    }
}

pub(super) fn answer(handle: &Handle) -> Reply {
    let (cluster, generation) = (handle.status().cluster_id, handle.generation());
    let mut reply = write_roll(&Roll { cluster, generation, members: handle.members().to_vec() });
    Origin::write_header(handle.ways().origin(), reply.headers_mut());
    reply
}

fn write_roll(roll: &Roll) -> Reply {
    let mut reply = reply::json(write_list(&roll.members));
    let cluster = HeaderValue::try_from(format!("{:x}", roll.cluster));
    reply.headers_mut().insert(CLUSTER_ID, cluster.expect("hexadecimal digits are a value"));
    reply.headers_mut().insert(GENERATION, HeaderValue::from(roll.generation));
    reply
}

pub(super) fn read_roll(answer: &Response<Bytes>) -> Option<Roll> {
    let text = |name| answer.headers().get(name)?.to_str().ok();
    let cluster = u64::from_str_radix(text(CLUSTER_ID)?, 16).ok()?;
    let generation = text(GENERATION)?.parse().ok()?;
    Some(Roll { cluster, generation, members: read_list(answer.body())? })
}

/// A list of members as one line of JSON.
pub(super) fn write_list(members: &[Member]) -> String {
    let list: Vec<Value> = members.iter().map(write).collect();
    format!("{}\n", Value::from(list))
}

/// Reads a list of members.
#[doc(hidden)] // Public for `revd::http`.
pub fn read_list(text: &[u8]) -> Option<Vec<Member>> {
    serde_json::from_slice::<Vec<Value>>(text).ok()?.iter().map(read).collect()
}

/// One member as JSON. Fields that are empty are left out.
pub(super) fn write(member: &Member) -> Value {
    let mut object = Map::new();
    object.insert("id".into(), json!(member.id));
    object.insert("peerURLs".into(), json!(member.peer_urls));
    if !member.name.is_empty() {
        object.insert("name".into(), json!(member.name));
    }
    if !member.client_urls.is_empty() {
        object.insert("clientURLs".into(), json!(member.client_urls));
    }
    if member.is_learner {
        object.insert("isLearner".into(), json!(true));
    }
    Value::from(object)
}

pub(super) fn read(object: &Value) -> Option<Member> {
    let texts = |name: &str| -> Vec<String> {
        let list = object.get(name).and_then(Value::as_array).into_iter().flatten();
        list.filter_map(|text| text.as_str().map(str::to_owned)).collect()
    };
    Some(Member {
        id: object.get("id")?.as_u64()?,
        peer_urls: texts("peerURLs"),
        name: object.get("name").and_then(Value::as_str).unwrap_or_default().to_owned(),
        client_urls: texts("clientURLs"),
        is_learner: object.get("isLearner").and_then(Value::as_bool).unwrap_or_default(),
    })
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
            is_learner: false,
        };
        let second = Member { id: 2, is_learner: true, ..Member::default() };
        let roll = Roll { cluster: 0x0cdf_8181, generation: 3, members: vec![first, second] };
        let (head, body) = write_roll(&roll).into_parts();
        assert_eq!(head.headers["x-etcd-cluster-id"], "cdf8181");
        let body = body.collect().await.unwrap().to_bytes();
        assert_eq!(
            body,
            "[{\"id\":18446744073709551615,\"peerURLs\":[\"http://a:1\"],\"name\":\"a\",\
             \"clientURLs\":[\"http://a:2\"]},{\"id\":2,\"peerURLs\":[],\"isLearner\":true}]\n"
        );
        assert_eq!(read_roll(&Response::from_parts(head, body)), Some(roll));
    }
}
