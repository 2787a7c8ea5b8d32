//! The `--archive-*` options, and the `--cluster-restore-*` options that name an archived state.

use std::time::{Duration, SystemTime};

use revd_archive::{Location, Target, parse_duration};
use revd_server::Config;
use revd_server::config::{ArchiveSettings, RestorePoint};

use super::option_values::OptionValues;

/// Whether the source of a restore is meant as an archive, and not as the path of a snapshot.
pub(crate) fn is_archive_url(text: &str) -> bool {
    text.contains("://") || text.starts_with("file:/") || text.starts_with("s3:")
}

/// Adds the archive's settings. The `AWS_*` variables apply even with a configuration file.
///
/// # Errors
/// A value is invalid, or an option is set without one that it requires.
pub(super) fn assemble(
    config: &mut Config,
    values: &OptionValues,
    environment: &[(String, String)],
) -> Result<(), String> {
    let text = |name: &str| values.text(name).filter(|text| !text.is_empty());
    let reject = |name, why| text(name).map_or(Ok(()), |_| Err(format!("--{name} {why}")));
    let key_file = text("archive-key-file");
    let location = |url| Location::new(url, key_file.map(Into::into), environment.to_vec());
    let source = text("cluster-restore-from").filter(|text| is_archive_url(text));
    if let Some((url, settings)) = source.zip(config.self_managed.as_mut()) {
        reject("cluster-restore-bump-revision", "applies only to snapshots; remove it")?;
        let target = fixed_target(text("cluster-restore-at").unwrap_or("latest"))?;
        let mut point = RestorePoint::new(location(url), target);
        point.timeline = text("cluster-restore-timeline").map(str::to_owned);
        (settings.restore_from, settings.restore_point) = (None, Some(point));
    } else {
        reject("cluster-restore-at", "needs the URL of an archive in --cluster-restore-from")?;
        let restores = text("cluster-restore-from").and(text("archive-url")).is_some();
        match config.self_managed.as_mut().filter(|_| restores) {
            Some(it) => it.abandoned_timeline = text("cluster-restore-timeline").map(str::to_owned),
            None => reject(
                "cluster-restore-timeline",
                "needs the URL of an archive in --cluster-restore-from, or a snapshot there and \
                 --archive-url",
            )?,
        }
    }
    let Some(url) = text("archive-url") else {
        reject("archive-retention", "needs --archive-url")?;
        return source.map_or(reject("archive-key-file", "needs --archive-url"), |_| Ok(()));
    };
    let settings = config.archive.insert(ArchiveSettings::new(location(url)));
    if let Some(text) = text("archive-retention") {
        settings.retention = parse_duration(text).ok_or_else(|| {
            format!("--archive-retention {text:?} must be a positive duration, such as 36h or 7d")
        })?;
    }
    Ok(())
}

/// Founders that start at different times must choose the same state.
fn fixed_target(text: &str) -> Result<Target, String> {
    let parse = |days: u64| {
        let now = SystemTime::now() + Duration::from_secs(days * 86_400);
        Target::parse(text, now.into()).map_err(|why| format!("--cluster-restore-at {why}"))
    };
    let target = parse(0)?;
    if parse(2) != Ok(target) {
        return Err(format!(
            "--cluster-restore-at {text:?} depends on when each member starts; write {target}"
        ));
    }
    Ok(target)
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Stop};

    fn read(line: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
        let variables = variables.iter().map(|&(name, value)| (name.into(), value.into()));
        match Config::read(line.split_whitespace().map(Into::into), variables) {
            Ok(parsed) => Ok(parsed.config),
            Err(Stop::Refused(error)) => Err(error.to_string()),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_variables_and_a_file_give_the_same_settings() {
        let secret = ("AWS_SECRET_ACCESS_KEY", "s3cret");
        let flags = "--archive-url=file:///a --archive-key-file=k --archive-retention=2d";
        let expected = read(flags, &[secret]).unwrap().server.archive.unwrap();
        assert_eq!(expected.retention.as_secs(), 2 * 86_400);
        assert_eq!(expected.location.variables.len(), 1);
        assert!(!format!("{expected:?}").contains("s3cret"));
        let (url, key) = (("ETCD_ARCHIVE_URL", "file:///a"), ("ETCD_ARCHIVE_KEY_FILE", "k"));
        let config = read("", &[secret, url, key, ("ETCD_ARCHIVE_RETENTION", "48h")]);
        assert_eq!(config.unwrap().server.archive.as_ref(), Some(&expected));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, flags.replace("--", "\n").replace('=', ": ")).unwrap();
        let config = read("", &[secret, ("ETCD_CONFIG_FILE", file.path().to_str().unwrap())]);
        assert_eq!(config.unwrap().server.archive, Some(expected));
    }

    #[test]
    fn each_mistake_is_named() {
        let founder = "--name=m0 --cluster-peers=http://127.0.0.1:1 --cluster-size=1 \
                       --cluster-secret-file=s --cluster-restore-from=file:///a";
        let valid =
            format!("{founder} --archive-key-file=k --cluster-restore-at=2020-01-01T10:00Z");
        read(&valid, &[]).unwrap();
        for (start, more, expected) in [
            ("", "--archive-key-file=k", "--archive-key-file needs --archive-url"),
            ("", "--archive-retention=1d", "--archive-retention needs --archive-url"),
            ("", "--archive-url=/a", "file:///DIRECTORY"),
            ("", "--archive-url=file://a/b", "absolute path"),
            ("--archive-url=file:///a/b", "--archive-retention=7", "such as 36h"),
            ("--archive-url=file:///a/b", "--archive-retention=0s", "positive"),
            ("--archive-url=file:///a/b", "--data-dir=/a/", "inside --data-dir"),
            ("--archive-url=file:///a/b", "--wal-dir=/a/b", "inside --wal-dir"),
            (founder, "--cluster-restore-at=-10m", "depends on when each member starts"),
            (founder, "--cluster-restore-bump-revision=1", "only to snapshots"),
            (founder, "--cluster-restore-from=/a --cluster-restore-at=5", "the URL of an archive"),
            (founder, "--cluster-restore-from=gs://a", "cannot use --cluster-restore-from"),
            (founder, "--follow=127.0.0.1:1", "remove --cluster-restore-from"),
        ] {
            let error = read(&format!("{start} {more}"), &[]).unwrap_err();
            assert!(error.contains(expected), "{more}: {error}");
        }
    }
}
