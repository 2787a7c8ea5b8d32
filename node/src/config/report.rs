//! The `--check-config` report: the effective value of each option, and where it comes from.

use revd_net::fields::redact;
use revd_server::Config;

use super::option_values::OptionValues;
use super::table;

/// The name of an option, its effective value, which may have a secret, and its origin.
pub(super) type Row = (&'static str, String, String);

pub(super) fn rows(config: &Config, values: &OptionValues) -> Vec<Row> {
    let mut config = config.clone();
    let default = &mut Config::default();
    table::options()
        .filter(|option| !matches!(option.name, "check-config" | "version" | "config-file"))
        .map(|option| {
            let shown = option.field.show(&mut config);
            let is_default = match option.name {
                "data-dir" => false,
                "fast-failover" => config.member.fast_failover.is_none(),
                _ => shown == option.field.show(default),
            };
            let custom = || match option.name {
                "data-dir" => config.data_dir.display().to_string(),
                "fast-failover" => config.member.has_fast_failover().to_string(),
                name => values.text(name).unwrap_or(option.default).to_owned(),
            };
            let origin = match values.origin(option.name) {
                Some(origin) => origin.to_string(),
                None if is_default => "default".to_owned(),
                None => "derived from other options".to_owned(),
            };
            (option.name, shown.unwrap_or_else(custom), origin)
        })
        .collect()
}

/// Formats one line for each option.
pub(super) fn table(mut rows: Vec<Row>) -> String {
    rows.iter_mut().for_each(|(name, value, _)| *value = redact::value(name, value).into_owned());
    let width = |of: fn(&Row) -> usize| rows.iter().map(of).max().unwrap_or(0);
    let (names, values) = (width(|row| row.0.len()), width(|row| row.1.len()).min(50));
    rows.iter()
        .map(|(name, value, origin)| format!("{name:<names$}  {value:<values$}  {origin}\n"))
        .collect()
}
