//! `endpoint health`: whether each endpoint serves reads through consensus and has no alarm.

use std::time::Instant;

use revd_api::etcdserverpb::AlarmType;
use revd_client::{Client, Code, Connection};
use serde_json::{Value, json};

use super::endpoint::{client_of, query_all};
use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::output::{Format, Output};

struct Health {
    endpoint: String,
    /// How long the read took. Empty if the login failed.
    took: String,
    error: Option<String>,
}

pub(super) async fn run(out: &mut Output, target: &Target, endpoints: &[String]) -> Outcome {
    let all = query_all(endpoints, async |endpoint| Health::check(target, endpoint).await).await;
    match out.format {
        Format::Simple => all.iter().try_for_each(|health| health.print_sentence(out)),
        Format::Fields => all.iter().try_for_each(|health| health.print_fields(out)),
        Format::Json => out.json(&all.iter().map(Health::json).collect()),
        Format::Table => {
            let rows: Vec<_> = all.iter().map(Health::cells).collect();
            out.rows(&["endpoint", "health", "took", "error"], &rows)
        }
        Format::Protobuf => Err(out.unsupported()),
    }?;
    match all.iter().filter(|health| health.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(Failure::error(format!(
            "unhealthy cluster: {failed} of {} endpoints failed the check; run `revctl doctor`",
            all.len()
        ))),
    }
}

impl Health {
    async fn check(target: &Target, endpoint: &str) -> Self {
        let mut took = String::new();
        let outcome = async {
            let client = client_of(target, endpoint).await?;
            let start = Instant::now();
            let read = client.get("health").await;
            took = revd_net::fields::took(start.elapsed());
            match read {
                Err(error) if !is_permission_denied(&error) => Err(error.into()),
                // The user need not be allowed to read the key: listing alarms needs a quorum too.
                _ => check_alarms(&client).await,
            }
        };
        let error = outcome.await.err().map(|failure| failure.message);
        Self { endpoint: endpoint.to_owned(), took, error }
    }

    fn print_sentence(&self, out: &mut Output) -> Outcome {
        let Self { endpoint, took, error } = self;
        if let Some(error) = error {
            note(format_args!("{endpoint} is unhealthy: {error}"));
            return Ok(());
        }
        out.line(format!("{endpoint} is healthy: successfully committed proposal: took = {took}"))
    }

    fn print_fields(&self, out: &mut Output) -> Outcome {
        out.quoted_field("Endpoint", &self.endpoint)?;
        out.field("Health", self.error.is_none())?;
        out.field("Took", &self.took)?;
        out.field("Error", self.error.as_deref().unwrap_or_default())?;
        out.line("")
    }

    fn json(&self) -> Value {
        let Self { endpoint, took, error } = self;
        let mut object = json!({ "endpoint": endpoint, "health": error.is_none(), "took": took });
        if let Some(error) = error {
            object["error"] = error.as_str().into();
        }
        object
    }

    fn cells(&self) -> Vec<String> {
        let error = self.error.as_deref().unwrap_or_default().trim().to_owned();
        vec![self.endpoint.clone(), self.error.is_none().to_string(), self.took.clone(), error]
    }
}

fn is_permission_denied(error: &revd_client::Error) -> bool {
    error.status().is_some_and(|status| status.code() == Code::PermissionDenied)
}

async fn check_alarms(client: &Client<Connection>) -> Outcome {
    let response = client.alarm_list().await.map_err(|error| {
        Failure::error(format!("Unable to fetch the alarm list: {}", Failure::from(error)))
    })?;
    let names = response.alarms.iter().map(|alarm| match alarm.alarm() {
        AlarmType::None => "UNKNOWN ".to_owned(),
        known => format!("{} ", known.as_str_name()),
    });
    match response.alarms.is_empty() {
        true => Ok(()),
        false => Err(Failure::error(format!("Active Alarm(s): {}", names.collect::<String>()))),
    }
}
