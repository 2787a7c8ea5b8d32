//! Reads the configuration files again, and reports what has changed.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use revd_net::fields::{causes, redact};
use revd_server::config::Reloadable;
use revd_server::internal::{report_reload, stored_bytes};

use super::report::Row;
use super::runtime_file::RuntimeFile;
use super::{Config, Error, Notice, Parsed, Stop, mistakes, table};
use crate::log;

/// Less than an empty database needs.
const QUOTA_BYTES_MIN: u64 = 16 << 10;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Reloader {
    pub(super) path: PathBuf,
    pub(super) runtime_file: Option<RuntimeFile>,
    pub(super) arguments: Vec<OsString>,
    pub(super) environment: Vec<(String, String)>,
    /// The options that are in effect.
    pub(super) running: Vec<Row>,
    pub(super) limits: Reloadable,
    pub(super) is_empty: bool,
}

/// Fails for a limit that would stop the member's writes, unless it is no lower than the `running`
/// one. `in_use` is the size of the member's data.
pub(super) fn check_limits(
    config: &revd_server::Config,
    running: Option<&Reloadable>,
    in_use: Option<u64>,
) -> Result<(), Error> {
    let limits = &config.reloadable;
    let is_lowered = |quota| running.is_none_or(|it| it.quota().is_none_or(|old| quota < old));
    let request = i64::from(config.member.max_request_bytes);
    let too_low = |why: String| Err(Error::TooLow(why));
    match limits.quota().filter(|quota| is_lowered(*quota)).map(|it| (it, in_use.unwrap_or(0))) {
        Some((quota, in_use)) if quota < in_use.max(QUOTA_BYTES_MIN) => too_low(format!(
            "quota-backend-bytes is {quota}, but the data has {in_use} bytes, so the whole cluster \
             would reject writes; raise it, with a unit as in 8GiB"
        )),
        _ if (1..request).contains(&limits.max_client_bytes)
            && running.is_none_or(|it| it.max_client_bytes != limits.max_client_bytes) =>
        {
            too_low(format!(
                "experimental-max-client-bytes is less than one request of {request} bytes; raise \
                 it, with a unit as in 1GiB"
            ))
        }
        _ if limits.max_txn_ops == 0 && running.is_none_or(|it| it.max_txn_ops > 0) => {
            too_low("max-txn-ops is 0, so every transaction would fail; raise it".to_owned())
        }
        _ => Ok(()),
    }
}

impl Reloader {
    /// Resolves when the file of `--runtime-config-file` has changed. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        let Some(file) = &mut self.runtime_file else { return std::future::pending().await };
        while !file.has_changed() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Adopts the file's log level, and returns the server's settings, unless the file is invalid.
    /// `in_use` is the size of the data, if the member is running.
    pub(crate) fn reload(&mut self, in_use: Option<u64>) -> Option<revd_server::Config> {
        let (read, path) = (self.read(in_use), self.path.display());
        let (Parsed { config, notices }, rows) = read
            .inspect_err(|error| {
                tracing::error!(%path, error, "cannot reload the configuration; nothing changed");
                report_reload(None);
            })
            .ok()?;
        // The next lines must show, whatever the old and the new level are.
        log::set_level(config.log.level.min(log::Level::Info));
        notices.iter().for_each(Notice::log);
        let (mut changes, mut pending) = (0, 0);
        for ((setting, running, _), (_, new, _)) in self.running.iter_mut().zip(rows) {
            if *running == new {
                continue;
            }
            let [from, to] = [&*running, &new].map(|it| redact::value(setting, it).into_owned());
            if table::is_reloaded(setting) {
                tracing::warn!(setting, from, to, "changed a setting");
                (*running, changes) = (new, changes + 1);
            } else {
                tracing::warn!(setting, from, to, "a changed setting needs a restart");
                pending += 1;
            }
        }
        tracing::warn!(%path, changes, "reloaded the configuration");
        log::set_level(config.log.level);
        report_reload(Some(pending));
        self.limits = config.server.reloadable.clone();
        Some(config.server)
    }

    fn identity(&self) -> Vec<&String> {
        let rows = self.running.iter().filter(|(name, ..)| matches!(*name, "name" | "data-dir"));
        rows.map(|(_, value, _)| value).collect()
    }

    fn read(&self, in_use: Option<u64>) -> Result<(Parsed, Vec<Row>), String> {
        match Config::read_reloadable(self.arguments.clone(), self.environment.clone()) {
            // An editor may be about to write it.
            Ok((_, Some(new))) if new.is_empty && !self.is_empty => {
                Err("the file has no settings".to_owned())
            }
            Ok((_, Some(new))) if new.identity() != self.identity() => {
                Err("it has another name or data-dir, so it may be incomplete".to_owned())
            }
            Ok((parsed, Some(new))) => {
                let config = &parsed.config.server;
                let in_use = in_use.or_else(|| stored_bytes(&config.data_dir));
                mistakes::check_spelling(&parsed.notices, true, |_| false)
                    .and_then(|()| check_limits(config, Some(&self.limits), in_use))
                    .map_err(|error| error.to_string())?;
                Ok((parsed, new.running))
            }
            Ok((_, None)) => Err("it is no longer a regular file".to_owned()),
            Err(Stop::Refused(error)) => Err(causes(&error)),
            Err(_) => Err("it has an option that does not start a server".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::value::{Kind, format_of};

    #[test]
    fn exactly_the_options_that_set_a_reloadable_field_are_marked() {
        let read = |flag: String| Config::read([flag.into()], []).ok().map(|it| it.config);
        let default = read("--name=default".into()).unwrap();
        for option in table::options() {
            let value = match (option.name, option.field.kind()) {
                ("auto-compaction-mode", _) => "revision",
                ("auto-compaction-retention", _) => "7",
                (_, Kind::Bool) if option.default != "true" => "true",
                (_, kind) => format_of(kind).2,
            };
            let is_adopted = read(format!("--{}={value}", option.name)).is_some_and(|config| {
                config.server.reloadable != default.server.reloadable
                    || config.log.level != default.log.level
            });
            assert_eq!(option.is_reloaded, is_adopted, "{}", option.name);
        }
    }
}
