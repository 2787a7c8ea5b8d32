//! `--check-config`: what a start would use, and where each value comes from.

use revd_server::fields::redact;

use super::Config;
use super::given::Given;
use super::table::KNOWN;

/// One line for each option: its name, its value, and who has set it.
pub(crate) fn table(config: &Config, given: &Given) -> String {
    let mut config = config.clone();
    let default = &mut Config::default();
    let rows: Vec<(&str, String, String)> = KNOWN
        .iter()
        .filter(|option| !matches!(option.name, "check-config" | "version" | "config-file"))
        .map(|option| {
            let shown = option.place.show(&mut config.server);
            let is_default = shown == option.place.show(&mut default.server);
            let apart = || match option.name {
                "data-dir" => config.data_dir.display().to_string(),
                name => given.text(name).unwrap_or(option.default).to_owned(),
            };
            let origin = match given.origin(option.name) {
                Some(origin) => origin.to_string(),
                None if is_default && option.name != "data-dir" => "default".to_owned(),
                None => "follows from other options".to_owned(),
            };
            let shown = shown.unwrap_or_else(apart);
            (option.name, redact::value(option.name, &shown).into_owned(), origin)
        })
        .collect();
    let width = |of: fn(&(&str, String, String)) -> usize| rows.iter().map(of).max().unwrap_or(0);
    let (names, values) = (width(|row| row.0.len()), width(|row| row.1.len()).min(50));
    rows.iter()
        .map(|(name, value, origin)| format!("{name:<names$}  {value:<values$}  {origin}\n"))
        .collect()
}
