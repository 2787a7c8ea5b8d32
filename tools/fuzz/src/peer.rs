//! The fuzz target for the peer protocol: incoming requests, and responses from peers. The first
//! byte of the input selects the parser. *Parts* are byte strings with a separator between them.
//!
//! | first byte | rest of the input |
//! | --- | --- |
//! | `f` | parts, each `m` plus a Raft message (the target frames it) or `x` plus raw bytes |
//! | `e` | the data of a log entry |
//! | `h` | the header lines of a handshake |
//! | `q` | three parts: path, header lines and body of an RPC request |
//! | `r` | two parts: header lines and body of an RPC response |
//!
//! Snapshot streams are in the target `bbolt`. Decoded messages are not passed to Raft, which
//! trusts its peers to follow the protocol.

use bytes::Bytes;
use http::Response;
use revd_member::{peer, peer_rpc};
use revd_raft::{
    ChangeStep, ConfChange, Configuration, Entry, ForwardedProposal, Index, NodeId, Position,
    RaftMessage, ReadId, ReadReady, Rpc, Term,
};
use revd_replica::migration::step::Batch;
use revd_replica::{Author, Command, Follow, Member, Membership, RequestId, auth, v2};

use crate::etcd_wal;
use crate::input::{first_parts, headers, join, split_step, tagged, tagged_parts};

pub(crate) fn run(input: &[u8]) -> bool {
    match input.split_first() {
        Some((b'f', rest)) => stream(rest),
        Some((b'e', rest)) => log_entry(&Bytes::copy_from_slice(rest)),
        Some((b'h', rest)) => peer::fuzzing::handshake(&headers(rest)),
        Some((b'q', rest)) => {
            let [path, lines, body] = first_parts(rest);
            peer_rpc::fuzzing::request(&String::from_utf8_lossy(path), &headers(lines), body)
        }
        Some((b'r', rest)) => {
            let [lines, body] = first_parts(rest);
            let mut response = Response::new(Bytes::copy_from_slice(body));
            *response.headers_mut() = headers(lines);
            peer_rpc::fuzzing::response(&response)
        }
        _ => false,
    }
}

fn frame(message: &[u8]) -> Vec<u8> {
    let header = [message.len() as u32, crc32c::crc32c(message)].map(u32::to_le_bytes);
    [header.as_flattened(), message].concat()
}

fn stream(input: &[u8]) -> bool {
    let parts = tagged_parts(input);
    let parts = parts.map(|(tag, bytes)| if tag == b'x' { bytes.to_vec() } else { frame(bytes) });
    let stream = parts.collect::<Vec<_>>().concat();
    let whole = peer::fuzzing::messages(&stream, usize::MAX);
    assert_eq!(whole, peer::fuzzing::messages(&stream, split_step(input)));
    let (messages, error) = whole;
    let encoded: Vec<u8> = messages.iter().flat_map(|message| frame(&message.encode())).collect();
    assert!(stream.starts_with(&encoded), "a message has two encodings: {messages:?}");
    error.is_none()
}

fn log_entry(data: &Bytes) -> bool {
    let Ok(first) = revd_replica::DecodedEntry::decode(data) else { return false };
    let encoded = first.command.encode(first.request, &first.author);
    let second =
        revd_replica::DecodedEntry::decode(&encoded).expect("an encoded command is readable");
    assert_eq!((first.request, first.author), (second.request, second.author));
    assert_eq!(first.command, second.command);
    true
}

const HANDSHAKE: &str = "upgrade:revd-peer/1\nx-revd-cluster:c\nx-revd-from:1\nx-revd-to:2\n\
    x-revd-stream:append\nx-revd-urls:http://127.0.0.1:1,http://127.0.0.1:2\n\
    x-revd-named-urls:http://127.0.0.1:3\nx-revd-generation:0\nx-revd-dialled:http://127.0.0.1:4";

const NEW_MEMBER: &str = r#"{"id":2,"peerURLs":["http://127.0.0.1:1"],"isLearner":true}"#;
const MEMBER: &str = r#"{"id":1,"peerURLs":[],"name":"a","clientURLs":["http://127.0.0.1:2"]}"#;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let imported = etcd_wal::seeds().into_iter().filter_map(|seed| etcd_wal::import(&seed));
    let imported: Vec<Entry> = imported.flatten().collect();
    let author = Author { user: "root".to_owned(), auth_revision: 1 };
    let own = commands().map(|command| command.encode(RequestId(1), &author));
    let entries = imported.iter().map(|entry| entry.data.clone()).chain(own);
    let mut seeds: Vec<Vec<u8>> = entries.map(|data| tagged(b'e', data)).collect();
    for body in bodies(&imported[..2]) {
        let message = RaftMessage { from: NodeId(1), to: NodeId(2), term: Term(1), body }.encode();
        seeds.push(tagged(b'f', join([tagged(b'm', &message), tagged(b'x', frame(&message))])));
    }
    let caller = "x-revd-user:\"root\"\nx-revd-auth-revision:1";
    let cluster = "x-etcd-cluster-id:c\nx-revd-generation:0\nx-revd-refusal:1";
    let algorithm = revd_replica::state::hash::ALGORITHM;
    seeds.extend([
        tagged(b'h', HANDSHAKE),
        tagged(b'q', join(["/members/add", caller, NEW_MEMBER])),
        tagged(b'q', join(["/members/remove/7", caller, ""])),
        tagged(b'q', join(["/members/promote/7", "", ""])),
        tagged(b'r', join([cluster, &format!("[{MEMBER}]")])),
        tagged(b'r', join(["", &format!(r#"{{"algorithm":{algorithm},"hashes":[[1,2]]}}"#)])),
    ]);
    seeds
}

/// Commands that no entry of etcd's WAL is translated to.
fn commands() -> [Command; 8] {
    let path = v2::Path::read(b"/a/b");
    let delete = v2::Delete { path, is_dir: true, is_recursive: true, expected: None };
    let lease = revd_mvcc::LeaseId(7);
    let batch = Batch { granted: vec![(lease, 60)], gone: vec![lease], ..Batch::default() };
    [
        Command::LeaseExpire { id: 7, term: 1 },
        Command::ClusterVersion("3.6.0".to_owned()),
        Command::Membership(Membership::Found(vec![Member::default()])),
        Command::Membership(Membership::Survive(Member::default())),
        Command::V2(Box::new(v2::Change {
            at: v2::Moment(1),
            operation: v2::Operation::Delete(delete),
        })),
        Command::Migration(Box::new(Follow::Begin { source: "etcd".to_owned() })),
        Command::Migration(Box::new(Follow::Batch(batch))),
        Command::Migration(Box::new(Follow::Account { after: 1, change: auth::Change::Disable })),
    ]
}

/// One Raft message of each kind.
fn bodies(entries: &[Entry]) -> [Rpc; 15] {
    let (index, campaign, id) = (Index(entries[0].index.0 - 1), Term(2), ReadId(1));
    let at = Position::new(index, Term(1));
    let configuration = Configuration::new([NodeId(1), NodeId(2)], [NodeId(3)]);
    let steps = vec![ChangeStep::AddVoter(NodeId(3)), ChangeStep::Remove(NodeId(1))];
    let (change, data) = (ConfChange::Joint { auto_leave: true, steps }, Bytes::from("data"));
    let proposals = vec![
        ForwardedProposal::Normal(data.clone()),
        ForwardedProposal::Configuration { change, data },
    ];
    [
        Rpc::PreVote { campaign, last: at, committed: at },
        Rpc::PreVoteResponse { campaign, granted: true, committed: at },
        Rpc::Vote { last: at, committed: at, ignore_lease: false },
        Rpc::VoteResponse { granted: true, committed: at },
        Rpc::Append { previous: at, entries: entries.to_vec(), commit: index },
        Rpc::AppendResponse { matched: index, counts_for_quorum: true },
        Rpc::AppendRejected { previous: index, hint: at },
        Rpc::Heartbeat { commit: index, round: 1 },
        Rpc::HeartbeatResponse { round: 1 },
        Rpc::ReadIndex { ids: vec![id], confirms_leader: true },
        Rpc::Pulse { silence_ns_min: 1 },
        Rpc::ReadIndexResponse { reads: vec![ReadReady { id, index }] },
        Rpc::Propose { proposals },
        Rpc::TimeoutNow,
        Rpc::Snapshot { position: at, configuration: configuration.expect("the ids differ") },
    ]
}
