//! The `member` commands.

use http::Method;
use serde_json::{Value, json};

use super::api::{Api, MEMBERS_PATH, Request};
use super::keys::percent_encode;
use super::options::Options;
use super::{code, items, text};
use crate::failure::{Failure, Outcome};
use crate::output::Output;
use crate::output::text::quote;

#[derive(clap::Subcommand)]
pub(super) enum Command {
    /// List the members
    #[command(after_help = "Examples:\n  revctl member list")]
    List,
    /// Add a member, and print the settings with which to start it
    #[command(after_help = "Examples:\n  revctl member add m4 http://10.0.0.4:2380")]
    Add { name: String, peer_url: String },
    /// Replace the peer URLs of a member
    #[command(after_help = "Examples:\n  revctl member update 8e9e05c52164694d http://m4:2380")]
    Update { id: String, peer_urls: String },
    /// Remove a member
    #[command(after_help = "Examples:\n  revctl member remove 8e9e05c52164694d")]
    Remove { id: String },
}

pub(super) struct Member {
    pub(super) id: String,
    /// Empty until the member has started.
    name: String,
    peer_urls: Vec<String>,
    pub(super) client_urls: Vec<String>,
}

impl Command {
    pub(super) async fn run(self, options: &Options, out: &mut Output) -> Outcome {
        let api = &mut Api::connect(options).await?;
        let outcome = match self {
            Self::List => print_list(api, out).await,
            Self::Add { name, peer_url } => add(api, &name, &peer_url, out).await,
            Self::Update { id, peer_urls } => update(api, &id, &peer_urls, out).await,
            Self::Remove { id } => remove(api, &id, out).await,
        };
        outcome.map_err(|failure| match failure.code {
            code::SERVER_ERROR => failure.with_code(code::ERROR),
            _ => failure,
        })
    }
}

pub(super) async fn list(api: &mut Api<'_>) -> Outcome<Vec<Member>> {
    let reply = api.send(&Request::new(Method::GET, MEMBERS_PATH)).await?;
    let urls = |urls: &Value| items(urls).iter().map(|url| text(url).to_owned()).collect();
    let member = |member: &Value| Member {
        id: text(&member["id"]).to_owned(),
        name: text(&member["name"]).to_owned(),
        peer_urls: urls(&member["peerURLs"]),
        client_urls: urls(&member["clientURLs"]),
    };
    match items(&reply.body["members"]) {
        [] => {
            Err(Failure::new(code::SERVER_ERROR, "the server lists no members; check --endpoints"))
        }
        members => Ok(members.iter().map(member).collect()),
    }
}

async fn print_list(api: &mut Api<'_>, out: &mut Output) -> Outcome {
    let members = list(api).await?;
    let leader = api.send(&Request::new(Method::GET, member_path("leader"))).await;
    let leader = leader.map_err(|why| Failure::error(format!("cannot get the leader: {why}")))?;
    for Member { id, name, peer_urls, client_urls } in members {
        let (peers, clients) = (peer_urls.join(","), client_urls.join(","));
        let is_leader = leader.body["id"] == id;
        out.line(match name.as_str() {
            "" => format!("{id}[unstarted]: peerURLs={peers}"),
            _ => format!(
                "{id}: name={name} peerURLs={peers} clientURLs={clients} isLeader={is_leader}"
            ),
        })?;
    }
    Ok(())
}

async fn add(api: &mut Api<'_>, name: &str, peer_url: &str, out: &mut Output) -> Outcome {
    let request = Request::new(Method::POST, MEMBERS_PATH);
    let added = api.send(&with_peer_urls(request, vec![peer_url])).await?;
    let id = text(&added.body["id"]);
    out.line(format_args!("Added member named {name} with ID {id} to cluster"))?;
    let mut cluster = Vec::new();
    for member in list(api).await? {
        let name = if member.id == id { name } else { &member.name };
        cluster.extend(member.peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    out.line(format_args!("\nETCD_NAME={}", quote(name.as_bytes())))?;
    out.line(format_args!("ETCD_INITIAL_CLUSTER={}", quote(cluster.join(",").as_bytes())))?;
    out.line("ETCD_INITIAL_CLUSTER_STATE=\"existing\"")
}

async fn update(api: &mut Api<'_>, id: &str, peer_urls: &str, out: &mut Output) -> Outcome {
    let request = Request::new(Method::PUT, member_path(id));
    api.send(&with_peer_urls(request, peer_urls.split(',').collect())).await?;
    out.line(format_args!("Updated member with ID {id} in cluster"))
}

async fn remove(api: &mut Api<'_>, id: &str, out: &mut Output) -> Outcome {
    if !list(api).await?.iter().any(|member| member.id == id) {
        return Err(Failure::error(format!("no member has the ID {id:?}; see 'member list'")));
    }
    api.send(&Request::new(Method::DELETE, member_path(id))).await?;
    out.line(format_args!("Removed member {id} from cluster"))
}

fn member_path(id: &str) -> String {
    format!("{MEMBERS_PATH}/{}", percent_encode(id.as_bytes()))
}

fn with_peer_urls(request: Request, urls: Vec<&str>) -> Request {
    Request { body: Some(("application/json", json!({ "peerURLs": urls }).to_string())), ..request }
}
