//! Reads the configuration file again, and reports what has changed.

use std::ffi::OsString;
use std::path::PathBuf;

use revd_net::fields::{causes, redact};

use super::report::Row;
use super::{Config, Notice, Parsed, Stop, table};
use crate::log;

pub(crate) struct Reloader {
    pub(super) path: PathBuf,
    pub(super) environment: Vec<(String, String)>,
    /// The options that are in effect.
    pub(super) running: Vec<Row>,
    pub(super) is_empty: bool,
}

impl Reloader {
    /// Adopts the file's log level, and returns the server's settings, unless the file is invalid.
    pub(crate) fn reload(&mut self) -> Option<revd_server::Config> {
        let (read, path) = (self.read(), self.path.display());
        let (Parsed { config, notices }, rows) = read
            .inspect_err(|error| {
                tracing::error!(%path, error, "cannot reload the configuration; nothing changed");
            })
            .ok()?;
        // The next lines must show, whatever the old and the new level are.
        log::set_level(config.log.level.min(log::Level::Info));
        // A misspelled key resets its setting.
        notices.iter().for_each(Notice::log);
        let mut changes = 0;
        for ((setting, running, _), (_, new, _)) in self.running.iter_mut().zip(rows) {
            if *running == new {
                continue;
            }
            let [from, to] = [&*running, &new].map(|it| redact::value(setting, it).into_owned());
            if table::options().any(|option| option.name == *setting && option.is_reloaded) {
                tracing::warn!(setting, from, to, "changed a setting");
                (*running, changes) = (new, changes + 1);
            } else {
                tracing::warn!(setting, from, to, "a changed setting needs a restart");
            }
        }
        tracing::warn!(%path, changes, "reloaded the configuration");
        log::set_level(config.log.level);
        Some(config.server)
    }

    fn identity(&self) -> Vec<&String> {
        let rows = self.running.iter().filter(|(name, ..)| matches!(*name, "name" | "data-dir"));
        rows.map(|(_, value, _)| value).collect()
    }

    fn read(&self) -> Result<(Parsed, Vec<Row>), String> {
        let arguments = [OsString::from("--config-file"), self.path.clone().into()];
        match Config::read_reloadable(arguments, self.environment.clone()) {
            // An editor may be about to write it.
            Ok((_, Some(new))) if new.is_empty && !self.is_empty => {
                Err("the file has no settings".to_owned())
            }
            Ok((_, Some(new))) if new.identity() != self.identity() => {
                Err("it has another name or data-dir, so it may be incomplete".to_owned())
            }
            Ok((parsed, Some(new))) => Ok((parsed, new.running)),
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
