//! `quota` and `limit`: change and list what the cluster enforces.

use std::ffi::OsString;

use revd_api::revdpb::{self as pb, Limits, PrefixQuota, SetLimitsRequest, UserLimits};
use revd_client::Client;
use revd_files::number::{BYTE_UNITS, COUNT_SUFFIXES, number};
use serde_json::{Value, json};

use super::{Tenancy, cell, counted, table, with_prefix};
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::output::text::size;
use crate::output::{Format, Output};
use crate::syntax;

#[derive(clap::Subcommand)]
pub(crate) enum Quota {
    /// Set limits of a prefix, and keep its others
    #[command(after_help = "Examples:\n  revctl quota set billing/ --bytes 100MB --keys 50000\n  \
                            revctl quota set billing/ --write-rate 20kB --keys none")]
    #[command(group = clap::ArgGroup::new("any").required(true).multiple(true))]
    Set {
        /// What the keys start with. Quotas may nest
        prefix: OsString,
        /// The size of its current keys and values, or none
        #[arg(long, group = "any", value_name = "SIZE", value_parser = bytes)]
        bytes: Option<u64>,
        /// The number of its current keys, or none
        #[arg(long, group = "any", value_name = "N", value_parser = count)]
        keys: Option<u64>,
        /// What each member lets clients put per second, or none. Further puts wait
        #[arg(long, group = "any", value_name = "SIZE", value_parser = rate)]
        write_rate: Option<u64>,
    },
    /// Remove the quota of a prefix
    #[command(after_help = "Examples:\n  revctl quota remove billing/")]
    Remove {
        /// The prefix, as `quota list` shows it
        prefix: OsString,
    },
    /// Set the quota of all members, in place of their --quota-backend-bytes
    #[command(after_help = "Examples:\n  revctl quota cluster 8GiB\n  revctl quota cluster none")]
    Cluster {
        /// The size, or none
        #[arg(value_parser = bytes)]
        size: u64,
    },
    /// List the quotas and their usage
    #[command(after_help = "Examples:\n  revctl quota list")]
    List,
    /// Remove the quotas of all prefixes and of the cluster, and the limits of all users
    #[command(after_help = "Examples:\n  revctl quota clear")]
    Clear,
}

#[derive(clap::Subcommand)]
pub(crate) enum Limit {
    /// Set limits of a user, and keep its others
    #[command(
        after_help = "Examples:\n  revctl limit set billing --work-rate 5000 --leases 100\n  \
                            revctl limit set billing --watchers 1000 --report-only"
    )]
    Set(UserFlags),
    /// Remove all limits of a user
    #[command(after_help = "Examples:\n  revctl limit remove billing")]
    Remove {
        /// The user
        name: String,
    },
    /// List the limits of all users
    #[command(after_help = "Examples:\n  revctl limit list")]
    List,
}

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("any").required(true).multiple(true))]
pub(crate) struct UserFlags {
    /// The user
    name: String,
    /// Its work per second at each member, as `top` shows it, or none. Further calls wait
    #[arg(long, group = "any", value_name = "N", value_parser = count)]
    work_rate: Option<u64>,
    /// Its leases in the cluster, or none
    #[arg(long, group = "any", value_name = "N", value_parser = count)]
    leases: Option<u64>,
    /// Its watchers at each member, or none
    #[arg(long, group = "any", value_name = "N", value_parser = count)]
    watchers: Option<u64>,
    /// Its connections to each member, or none
    #[arg(long, group = "any", value_name = "N", value_parser = count)]
    connections: Option<u64>,
    /// Only log and count what exceeds its limits. --report-only=false enforces them again
    #[arg(long, group = "any", value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    report_only: Option<bool>,
}

/// The API has 0 for no limit, which a user might take for the opposite.
fn limit(text: &str, units: &[(&str, f64)]) -> Option<u64> {
    let positive = || u64::try_from(number(text, units)?).ok().filter(|it| *it > 0);
    if text == "none" { Some(0) } else { positive() }
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    limit(text, &BYTE_UNITS).ok_or("expected a size above 0, such as 100MB or 2GiB, or none")
}

fn rate(text: &str) -> Result<u64, &'static str> {
    bytes(text.strip_suffix("/s").unwrap_or(text))
}

fn count(text: &str) -> Result<u64, &'static str> {
    limit(text, &COUNT_SUFFIXES).ok_or("expected a number above 0, or none")
}

fn shown(limit: u64, format: fn(u64) -> String) -> String {
    if limit == 0 { "none".to_owned() } else { format(limit) }
}

fn plain(number: u64) -> String {
    number.to_string()
}

impl Tenancy {
    async fn get(&self) -> Outcome<(Limits, pb::GetLimitsResponse)> {
        let mut all = self.call(async |it| it.get_limits(pb::GetLimitsRequest {}).await).await?;
        Ok((all.limits.take().unwrap_or_default(), all))
    }

    async fn change(&self, request: SetLimitsRequest) -> Outcome {
        self.call(async |it| it.set_limits(request).await).await.map(drop)
    }

    async fn set(&self, limits: Limits) -> Outcome {
        self.change(SetLimitsRequest { limits: Some(limits), ..SetLimitsRequest::default() }).await
    }
}

impl Quota {
    /// Each change ends with the list of all quotas.
    pub(super) async fn run(self, tenancy: &Tenancy, out: &mut Output) -> Outcome {
        let current = async |prefix: &[u8]| {
            Outcome::Ok(tenancy.get().await?.0.quotas.into_iter().find(|it| it.prefix == prefix))
        };
        let set = |quota| tenancy.set(Limits { quotas: vec![quota], ..Limits::default() });
        match self {
            Self::Set { prefix, bytes, keys, write_rate } => {
                let prefix = syntax::bytes(&prefix);
                let old = current(&prefix).await?.unwrap_or_default();
                let (bytes, keys) = (bytes.unwrap_or(old.bytes), keys.unwrap_or(old.keys));
                let write_rate = write_rate.unwrap_or(old.write_rate);
                set(PrefixQuota { prefix, bytes, keys, write_rate }).await?;
            }
            Self::Remove { prefix } => {
                let prefix = syntax::bytes(&prefix);
                let missing = format!("{} has no quota; see `revctl quota list`", cell(&prefix));
                current(&prefix).await?.ok_or_else(|| Failure::error(missing))?;
                set(PrefixQuota { prefix, ..PrefixQuota::default() }).await?;
            }
            Self::Cluster { size } => {
                let limits = Some(Limits { cluster_bytes: size, ..Limits::default() });
                tenancy
                    .change(SetLimitsRequest {
                        limits,
                        sets_cluster_bytes: true,
                        replaces_all: false,
                    })
                    .await?;
            }
            Self::Clear => {
                let (Limits { quotas, users, cluster_bytes }, _) = tenancy.get().await?;
                let clear = SetLimitsRequest { replaces_all: true, ..Default::default() };
                tenancy.change(clear).await?;
                note(format_args!(
                    "Removed {}, the limits of {}, and the cluster's quota ({}).",
                    counted(quotas.len() as u64, "quota"),
                    counted(users.len() as u64, "user"),
                    shown(cluster_bytes, size)
                ));
            }
            Self::List => {}
        }
        print_quotas(out, tenancy.get().await?)
    }
}

fn print_quotas(out: &mut Output, (limits, response): (Limits, pb::GetLimitsResponse)) -> Outcome {
    let (quotas, in_use) =
        (limits.quotas.iter().zip(response.usage), response.cluster_bytes_in_use);
    if out.format == Format::Json {
        let quotas = quotas.map(|(it, used)| {
            let object = json!({
                "bytes": it.bytes,
                "keys": it.keys,
                "write_rate": it.write_rate,
                "used_bytes": used.bytes,
                "used_keys": used.keys,
            });
            with_prefix(object, "prefix", &it.prefix)
        });
        let cluster = json!({ "bytes": limits.cluster_bytes, "used_bytes": in_use });
        return out.json(&json!({ "quotas": Value::from_iter(quotas), "cluster": cluster }));
    }
    let mut rows = Vec::from_iter(quotas.map(|(it, used)| {
        let (bytes, keys) = (shown(it.bytes, size), shown(it.keys, plain));
        let rate = shown(it.write_rate, |rate| size(rate) + "/s");
        vec![cell(&it.prefix), size(used.bytes), bytes, plain(used.keys), keys, rate]
    }));
    if limits.cluster_bytes > 0 {
        let cells = ["(cluster)", &size(in_use), &size(limits.cluster_bytes), "", "", ""];
        rows.push(cells.map(str::to_owned).into());
    }
    table(out, &["PREFIX", "BYTES", "MAX BYTES", "KEYS", "MAX KEYS", "WRITE RATE"], &rows)
}

impl Limit {
    /// Each change ends with the list of all limits.
    pub(super) async fn run(self, tenancy: &Tenancy, out: &mut Output) -> Outcome {
        let current = async |name: &str| {
            Outcome::Ok(tenancy.get().await?.0.users.into_iter().find(|it| it.user == name))
        };
        let set = |user| tenancy.set(Limits { users: vec![user], ..Limits::default() });
        match self {
            Self::Set(flags) => {
                let old = current(&flags.name).await?.unwrap_or_default();
                set(flags.applied_to(&old)).await?;
                let status = Client::new(tenancy.connection.clone()).auth_status().await;
                if status.is_ok_and(|it| !it.enabled) {
                    note("Limits apply only after `revctl auth enable`.");
                }
            }
            Self::Remove { name } => {
                let missing =
                    format!("{} has no limits; see `revctl limit list`", cell(name.as_bytes()));
                current(&name).await?.ok_or_else(|| Failure::error(missing))?;
                set(UserLimits { user: name, ..UserLimits::default() }).await?;
            }
            Self::List => {}
        }
        print_limits(out, &tenancy.get().await?.0.users)
    }
}

impl UserFlags {
    fn applied_to(self, old: &UserLimits) -> UserLimits {
        UserLimits {
            user: self.name,
            work_rate: self.work_rate.unwrap_or(old.work_rate),
            leases: self.leases.unwrap_or(old.leases),
            watchers: self.watchers.unwrap_or(old.watchers),
            connections: self.connections.unwrap_or(old.connections),
            report_only: self.report_only.unwrap_or(old.report_only),
        }
    }
}

fn print_limits(out: &mut Output, users: &[UserLimits]) -> Outcome {
    if out.format == Format::Json {
        let users = users.iter().map(|it| {
            json!({
                "user": it.user,
                "work_rate": it.work_rate,
                "leases": it.leases,
                "watchers": it.watchers,
                "connections": it.connections,
                "report_only": it.report_only,
            })
        });
        return out.json(&json!({ "users": Value::from_iter(users) }));
    }
    let rows = Vec::from_iter(users.iter().map(|it| {
        let limits = [it.work_rate, it.leases, it.watchers, it.connections];
        let mode = if it.report_only { "report only" } else { "enforced" };
        let cells = [cell(it.user.as_bytes())].into_iter().chain(limits.map(|it| shown(it, plain)));
        cells.chain([mode.to_owned()]).collect()
    }));
    table(out, &["USER", "WORK RATE", "LEASES", "WATCHERS", "CONNECTIONS", "MODE"], &rows)
}
