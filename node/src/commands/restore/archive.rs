//! `revd restore URL`: restores a state from an archive, and prints what it has chosen.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::SystemTime;

use clap::Arg;
use revd_archive::{Archive, Location, Target, Timeline};
use revd_server::config::{ClusterSize, InitialCluster, RestorePoint};
use revd_server::restore::{self, Restored};

use super::{Stop, process, split_flag, usage};
use crate::commands::signals;
use crate::config::{Config, Parsed};

/// The name, value name and help of each flag that only an archive has.
const FLAGS: [[&str; 3]; 4] = [
    [
        "at",
        "WHEN",
        "The state to restore: a revision, 'latest', or a time such as 2026-01-31T14:05:00Z, \
         '14:05' or '10m ago'. Required for an archive.",
    ],
    ["timeline", "NAME", "The timeline, or the end of its name, if the archive has several."],
    ["archive-key-file", "FILE", "The key file of an encrypted archive."],
    [
        "to-snapshot",
        "FILE",
        "Write the archived state to this new file as an etcd snapshot, instead of creating a \
         member. - is standard output.",
    ],
];

/// The number of spans that an error lists.
const LISTED_SPANS_MAX: usize = 20;

pub(super) fn arguments() -> [Arg; 4] {
    FLAGS.map(|[name, value, help]| Arg::new(name).long(name).value_name(value).help(help))
}

pub(super) fn run(url: &str, arguments: &[OsString]) -> Result<ExitCode, Stop> {
    let (parsed, point, file) = read(url, arguments)?;
    Ok(super::with_logging(&parsed, |config| {
        let restored = match &file {
            Some(file) => {
                signals::remove_on_shutdown(restore::temporary_member(file), file);
                restore::archive_to_snapshot(&point, file)?
            }
            None => restore::restore_archive(config, &point)?,
        };
        let Restored { timeline, moment, start_revision, .. } = restored;
        let at = if file.is_none() && point.bump_revision.is_none() { "far above" } else { "at" };
        let mut text = format!(
            "Restored {moment} of timeline {timeline} to {}.\n\
             The cluster starts {at} revision {start_revision}; earlier revisions are compacted.\n",
            file.as_ref().unwrap_or(&config.data_dir).display()
        );
        let members = InitialCluster::parse(&config.initial_cluster);
        let has_others = members.is_ok_and(|members| members.iter().count() > 1)
            || config.self_managed.as_ref().is_some_and(|it| it.size != ClusterSize::Fixed(1));
        if file.is_none() && has_others {
            // A time can lie between changes to leases or users, which have no revision.
            let at = match point.target {
                Target::Time(time) => time.to_string(),
                _ => moment.revision.to_string(),
            };
            text += &format!(
                "Restore each of the other members with these flags:\n  \
                 --at {at} --timeline {timeline}{}\n",
                point.bump_revision.map(|it| format!(" --bump-revision {it}")).unwrap_or_default()
            );
        }
        if file.as_deref().is_some_and(revd_files::is_standard_output) {
            eprint!("{}", std::mem::take(&mut text));
        }
        Ok(text)
    }))
}

/// Also returns the file of `--to-snapshot`.
fn read(
    url: &str,
    arguments: &[OsString],
) -> Result<(Parsed, RestorePoint, Option<PathBuf>), Stop> {
    let (own, server_flags) = split(arguments)?;
    let mut environment = process::environment();
    // The server's parser would reject the key file of a member that has no archive itself.
    let variable = environment.extract_if(.., |(name, _)| name == "ETCD_ARCHIVE_KEY_FILE").last();
    let variable = variable.map(|(_, path)| path).filter(|path| !path.is_empty());
    let mut parsed = Config::read(server_flags, environment.clone()).map_err(Stop::Settings)?;
    let configured =
        parsed.config.server.archive.as_ref().and_then(|it| it.location.key_file.clone());
    let key_file = own.get("archive-key-file").map(PathBuf::from).or(configured);
    let location = Location::new(url, key_file.or(variable.map(PathBuf::from)), environment);
    let Some(at) = own.get("at") else {
        let spans = list_spans(&location).unwrap_or_else(|error| error.to_string());
        return Err(usage(&format!("--at is required: a time, a revision or `latest`\n{spans}")));
    };
    let target = Target::parse(at, SystemTime::now().into());
    let target = target.map_err(|why| usage(&format!("--at {why}")))?;
    let mut point = RestorePoint::new(location, target);
    point.timeline = own.get("timeline").map(|name| (*name).to_owned());
    let bump = own.get("bump-revision").map(|text| text.trim().parse()).transpose();
    point.bump_revision = bump.map_err(|_| usage("--bump-revision requires a number"))?;
    let file = own.get("to-snapshot").map(PathBuf::from);
    if file.is_some() {
        // They concern the member, and none is created.
        parsed.notices.clear();
    }
    Ok((parsed, point, file))
}

/// Separates the values of this command's flags from the server flags.
fn split(arguments: &[OsString]) -> Result<(BTreeMap<&str, &str>, Vec<OsString>), Stop> {
    let (mut own, mut server_flags, mut rest) = (BTreeMap::new(), Vec::new(), arguments.iter());
    let is_own = |name: &str| name == "bump-revision" || FLAGS.iter().any(|flag| flag[0] == name);
    while let Some(argument) = rest.next() {
        match argument.to_str().and_then(split_flag) {
            Some((name, value)) if is_own(name) => {
                let value = value.or_else(|| rest.next()?.to_str());
                let value = value.filter(|text| !text.trim().is_empty() && !text.starts_with("--"));
                own.insert(
                    name,
                    value.ok_or_else(|| usage(&format!("--{name} requires a value")))?,
                );
                let next = rest.as_slice().first();
                if name == "at" && next.is_some_and(|it| !it.as_encoded_bytes().starts_with(b"-")) {
                    return Err(usage("put a time with spaces in quotes, as in --at '10m ago'"));
                }
            }
            Some(("mark-compacted", None | Some("true"))) => {}
            Some(("mark-compacted" | "skip-hash-check", _)) => {
                return Err(usage(&format!("{} applies only to snapshots", argument.display())));
            }
            _ => server_flags.push(argument.clone()),
        }
    }
    Ok((own, server_flags))
}

fn list_spans(location: &Location) -> Result<String, revd_archive::Error> {
    let describe = |timeline: Timeline| {
        let spans = timeline.spans().into_iter();
        spans.map(move |it| {
            format!("\n  {} to {} of timeline {}", it.first, it.last, timeline.name())
        })
    };
    let lines: Vec<_> =
        Archive::open(location)?.timelines()?.into_iter().flat_map(describe).collect();
    Ok(match lines.rchunks(LISTED_SPANS_MAX).next() {
        Some(newest) => format!("The newest restorable spans:{}", newest.concat()),
        None => "The archive has no base, so nothing can be restored.".to_owned(),
    })
}
