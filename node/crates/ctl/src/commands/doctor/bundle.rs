//! Packs the observations and the report into a `.tar.gz` file that can be given to others.

use std::io;
use std::path::Path;

use revd_admin::doctor::{Cluster, Observed};
use revd_files::Writer;
use revd_net::fields::redact;
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};
use crate::output::json;

const MODE: u32 = 0o600;

/// Hides passwords and tokens in a command line. etcd publishes its own unchanged.
pub(super) fn redact(arguments: Vec<String>) -> Vec<String> {
    // The path of a discovery URL is a token.
    let has_token = |flag: &str| {
        flag.starts_with('-') && (flag.contains("token") || flag.ends_with("-discovery"))
    };
    let mut follows_flag = false;
    let hide = |argument: String| {
        let is_value = std::mem::take(&mut follows_flag);
        match argument.split_once('=') {
            _ if is_value => "***".to_owned(),
            Some((flag, _)) if has_token(flag) => format!("{flag}=***"),
            Some(_) => argument,
            None => {
                follows_flag = has_token(&argument);
                argument
            }
        }
    };
    redact::arguments(arguments).into_iter().map(hide).collect()
}

/// The name and the content of each file, or why it is missing.
fn files(cluster: &Cluster, report: &Value) -> Vec<(String, Observed<String>)> {
    let pretty = |value: &Value| format!("{value:#}\n");
    let time = jiff::Timestamp::from_second(cluster.now).ok().map(|time| time.to_string());
    let about = json!({ "revctl": env!("CARGO_PKG_VERSION"), "time": time });
    let list = cluster.member_list.clone().map(|it| pretty(&json::of("MemberListResponse", &it)));
    let mut files = vec![
        ("about.json".to_owned(), Ok(pretty(&about))),
        ("report.json".to_owned(), Ok(pretty(report))),
        ("members.json".to_owned(), list),
    ];
    for (index, member) in cluster.members.iter().enumerate() {
        // A member's name must not choose the path.
        let is_safe = |character: &char| character.is_ascii_alphanumeric() || *character == '-';
        let name = member.name();
        let name = name.chars().take(40).map(|it| if is_safe(&it) { it } else { '_' });
        let directory = format!("{}-{}", index + 1, name.collect::<String>());
        let status = member.status.clone().map(|it| pretty(&json::of("StatusResponse", &it)));
        let metrics = member.metrics.as_ref().map(|metrics| metrics.text().to_owned());
        let contents = [
            ("status.json", status),
            ("metrics.txt", metrics.map_err(String::clone)),
            ("version.json", member.version.clone().map(|version| pretty(&version))),
            ("settings.json", member.arguments.clone().map(|words| pretty(&words.into()))),
        ];
        files.extend(contents.map(|(name, content)| (format!("{directory}/{name}"), content)));
    }
    files
}

fn pack(output: Writer, cluster: &Cluster, report: &Value) -> io::Result<()> {
    let mut archive = tar::Builder::new(output.compressed());
    for (name, content) in files(cluster, report) {
        let (name, content) = match content {
            Ok(content) => (name, content),
            Err(why) => (name + ".missing", why + "\n"),
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(MODE);
        header.set_mtime(cluster.now.unsigned_abs());
        archive.append_data(&mut header, format!("doctor/{name}"), content.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

/// Never overwrites a file, which might have a wider mode or be a link.
pub(super) fn write(path: &Path, cluster: &Cluster, report: &Value) -> Outcome {
    let output = Writer::create_new(path).and_then(Writer::binary);
    output.and_then(|output| pack(output, cluster, report)).map_err(|error| {
        Failure::error(format!("cannot write the bundle {}: {error}", path.display()))
    })
}
