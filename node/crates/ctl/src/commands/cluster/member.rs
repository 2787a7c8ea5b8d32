//! `member`: the membership of the cluster.

use prost::Message;
use revd_api::etcdserverpb::{MemberAddResponse, MemberListResponse, ResponseHeader};
use serde_json::Value;

use super::arguments::{Surplus, exactly, member_id};
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::text::quote;
use crate::output::{Format, Output, json};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Add a member, and print the variables with which to start it
    #[command(after_help = "Examples:\n  \
        revctl member add m4 --learner --peer-urls https://10.0.0.4:2380")]
    Add {
        /// Name of the new member
        #[arg(value_name = "NAME")]
        arguments: Vec<String>,
        /// URLs at which the other members reach it, separated by commas
        #[arg(long, value_name = "URLS")]
        peer_urls: Option<String>,
        /// Add it as a learner, which does not vote until it is promoted
        #[arg(long)]
        learner: bool,
        /// Add it as a learner that serves clients, and is not meant to be promoted
        #[arg(long)]
        read_replica: bool,
    },
    /// Remove a member
    #[command(after_help = "Examples:\n  revctl member remove 8e9e05c52164694d")]
    Remove(Id),
    /// Change the peer URLs of a member
    #[command(after_help = "Examples:\n  \
        revctl member update 8e9e05c52164694d --peer-urls https://10.0.0.5:2380")]
    Update {
        #[command(flatten)]
        id: Id,
        /// URLs at which the other members reach it, separated by commas
        #[arg(long, value_name = "URLS")]
        peer_urls: Option<String>,
    },
    /// Make a learner that has caught up a voting member
    #[command(after_help = "Examples:\n  revctl member promote 8e9e05c52164694d")]
    Promote {
        #[command(flatten)]
        id: Id,
        /// Confirm that a read replica is to become a voter
        #[arg(long)]
        read_replica: bool,
    },
    /// List the members: ID, status, name, peer URLs, client URLs, and whether it is a learner;
    /// a further column marks read replicas
    #[command(after_help = "Examples:\n  revctl member list -w table")]
    List {
        /// l for linearizable, or s for serializable, which works without a quorum
        #[arg(long, value_name = "l|s", default_value = "l")]
        consistency: String,
        #[command(flatten)]
        surplus: Surplus,
    },
}

#[derive(clap::Args)]
pub(crate) struct Id {
    /// ID of the member, in hexadecimal
    #[arg(value_name = "ID")]
    arguments: Vec<String>,
}

impl Command {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Add { arguments, peer_urls, learner, read_replica } => {
                add(context, arguments, &peer_urls.unwrap_or_default(), learner, read_replica).await
            }
            Self::Remove(id) => {
                let id = member_id(id.arguments)?;
                let response = context.client().await?.member_remove(id).await?;
                let sentence = sentence(id, "removed from", response.header);
                print_change(&mut context.out, "MemberRemoveResponse", &response, &sentence)
            }
            Self::Update { id, peer_urls } => {
                let id = member_id(id.arguments)?;
                let urls = split_peer_urls(&peer_urls.unwrap_or_default())?;
                let response = context.client().await?.member_update(id, urls).await?;
                let sentence = sentence(id, "updated in", response.header);
                print_change(&mut context.out, "MemberUpdateResponse", &response, &sentence)
            }
            Self::Promote { id, read_replica } => {
                let (id, client) = (member_id(id.arguments)?, context.client().await?);
                let response = match read_replica {
                    true => client.member_promote_read_replica(id).await?,
                    false => client.member_promote(id).await?,
                };
                let sentence = sentence(id, "promoted in", response.header);
                print_change(&mut context.out, "MemberPromoteResponse", &response, &sentence)
            }
            Self::List { consistency, surplus } => {
                surplus.reject()?;
                let linearizable = is_linearizable(&consistency)?;
                let target = context.target().await?.with_local_login(!linearizable);
                let response = target.client().await?.member_list(linearizable).await?;
                print_list(&mut context.out, &response)
            }
        }
    }
}

fn is_linearizable(consistency: &str) -> Outcome<bool> {
    match consistency {
        "l" | "s" => Ok(consistency == "l"),
        _ => Err(Failure::new(
            code::BAD_FEATURE,
            format!("unknown consistency {consistency:?}; use l or s"),
        )),
    }
}

async fn add(
    context: &mut Context,
    arguments: Vec<String>,
    urls: &str,
    learner: bool,
    read_replica: bool,
) -> Outcome {
    if let Some(url) = arguments.iter().skip(1).find(|argument| argument.contains("://")) {
        let message = format!("expected only a member name; did you mean --peer-urls={url}?");
        return Err(Failure::bad_arguments(message));
    }
    let [name] = exactly(arguments, "a member name")?;
    let peer_urls = split_peer_urls(urls)?;
    let client = context.client().await?;
    let response = match read_replica {
        true => client.member_add_read_replica(peer_urls).await?,
        false => client.member_add(peer_urls, learner).await?,
    };
    let added = response.member.clone().unwrap_or_default();
    let change = match (added.is_read_replica, added.is_learner) {
        (true, _) => "added as read replica to",
        (_, true) => "added as learner to",
        _ => "added to",
    };
    let mut lines = vec![
        sentence(added.id, change, response.header),
        String::new(),
        variable("NAME", &name),
        variable("INITIAL_CLUSTER", &initial_cluster(&response, added.id, &name)),
        variable("INITIAL_ADVERTISE_PEER_URLS", urls),
        variable("INITIAL_CLUSTER_STATE", "existing"),
    ];
    // Members of release 0.1.5 store no role.
    lines
        .extend((read_replica && !added.is_read_replica).then(|| variable("READ_REPLICA", "true")));
    print_change(&mut context.out, "MemberAddResponse", &response, &lines.join("\n"))
}

fn variable(name: &str, value: &str) -> String {
    format!("ETCD_{name}={}", quote(value.as_bytes()))
}

/// The cluster learns the name of a new member only when that member starts.
fn initial_cluster(response: &MemberAddResponse, new_id: u64, new_name: &str) -> String {
    let entries = response.members.iter().flat_map(|member| {
        let name = if member.id == new_id { new_name } else { &member.name };
        member.peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    entries.collect::<Vec<_>>().join(",")
}

/// Validates the URLs too, because etcd stores those of an update without checking them.
fn split_peer_urls(list: &str) -> Outcome<Vec<String>> {
    if list.is_empty() {
        return Err(Failure::bad_arguments("the member's peer URLs are missing; add --peer-urls"));
    }
    let check = |url: &str| match is_peer_url(url) {
        true => Ok(url.to_owned()),
        false => Err(Failure::error(format!(
            "{url:?} is not a peer URL; use http://HOST:PORT or https://HOST:PORT, without a path"
        ))),
    };
    list.split(',').map(str::trim).map(check).collect()
}

fn is_peer_url(text: &str) -> bool {
    // The parsed URL does not show a default port or a trailing slash, so the text is examined.
    let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    url::Url::parse(text).is_ok_and(|url| match url.scheme() {
        "http" | "https" => has_port && text.contains("://") && text.matches('/').count() == 2,
        scheme => matches!(scheme, "unix" | "unixs"),
    })
}

fn sentence(id: u64, change: &str, header: Option<ResponseHeader>) -> String {
    format!("Member {id:16x} {change} cluster {:16x}", header.unwrap_or_default().cluster_id)
}

fn print_change(out: &mut Output, name: &str, response: &impl Message, simple: &str) -> Outcome {
    match out.format {
        Format::Simple => out.line(simple),
        _ => print_message(out, name, response),
    }
}

/// `--hex` affects the JSON of the member commands only.
fn print_message(out: &mut Output, name: &str, response: &impl Message) -> Outcome {
    if out.format != Format::Json || !out.hex {
        return out.message(name, response);
    }
    let mut value = json::of(name, response);
    convert_ids_to_hex(&mut value);
    out.json(&value)
}

fn convert_ids_to_hex(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(convert_ids_to_hex),
        Value::Object(fields) => {
            for (name, field) in fields {
                match (name.as_str(), field.as_u64()) {
                    ("ID" | "cluster_id" | "member_id", Some(id)) => {
                        *field = format!("{id:x}").into();
                    }
                    _ => convert_ids_to_hex(field),
                }
            }
        }
        _ => {}
    }
}

fn print_list(out: &mut Output, response: &MemberListResponse) -> Outcome {
    match out.format {
        Format::Simple | Format::Table => {
            let has_replicas = response.members.iter().any(|member| member.is_read_replica);
            let has_column = has_replicas && out.format == Format::Table;
            let rows = response.members.iter().map(|member| {
                let mut row = vec![
                    format!("{:x}", member.id),
                    if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
                    member.name.clone(),
                    member.peer_urls.join(","),
                    member.client_urls.join(","),
                    member.is_learner.to_string(),
                ];
                // Scripts for etcdctl read the other rows as before.
                match member.is_read_replica {
                    true => row.push("read replica".to_owned()),
                    false => row.extend(has_column.then(String::new)),
                }
                row
            });
            let mut header =
                vec!["ID", "status", "name", "peer addrs", "client addrs", "is learner"];
            header.extend(has_column.then_some("role"));
            out.rows(&header, &rows.collect::<Vec<_>>())
        }
        Format::Fields => {
            out.header_fields(response.header.as_ref())?;
            response.members.iter().try_for_each(|member| {
                out.id_field("ID", member.id)?;
                out.quoted_field("Name", &member.name)?;
                member.peer_urls.iter().try_for_each(|url| out.quoted_field("PeerURL", url))?;
                member.client_urls.iter().try_for_each(|url| out.quoted_field("ClientURL", url))?;
                out.field("IsLearner", member.is_learner)?;
                if member.is_read_replica {
                    out.field("IsReadReplica", true)?;
                }
                out.line("")
            })
        }
        Format::Json | Format::Protobuf => print_message(out, "MemberListResponse", response),
    }
}
