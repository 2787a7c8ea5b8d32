//! `--runtime-config-file`: reloadable settings that override all other sources. The member watches
//! the file, because in a container there may be nothing to send it a signal.

use std::path::PathBuf;

use super::option_values::OptionValues;
use super::{Notice, Stop, file, table};

pub(super) struct RuntimeFile {
    pub(super) path: PathBuf,
    /// The content that was last loaded, and that of the last check. `None` if it was unreadable.
    loaded: Option<Vec<u8>>,
    seen: Option<Vec<u8>>,
}

impl RuntimeFile {
    /// Adds the settings of the file that `values` name, if they name one. Returns it, unless it is
    /// a pipe, which cannot be read again.
    pub(super) fn read_into(values: &mut OptionValues) -> Result<Option<Self>, Stop> {
        let path = values.text("runtime-config-file").filter(|path| !path.is_empty());
        let Some(path) = path.map(PathBuf::from) else { return Ok(None) };
        let content = file::content(&path)?.as_ref().to_vec();
        let settings = file::parse(&path, &content)?;
        if let Some((_, value)) = settings.iter().find(|(name, _)| !table::is_reloaded(name)) {
            let reason = format!("{} needs a restart; set it as a flag instead", value.origin);
            return Err(file::file_error(&path, &reason));
        }
        // The setting that was meant would return to its default.
        if let Some(key) = settings.notices.iter().find_map(unknown_key) {
            let reason = format!("the key {key} is unknown; correct or remove it");
            return Err(file::file_error(&path, &reason));
        }
        values.override_with(settings);
        let (loaded, seen) = (Some(content.clone()), Some(content));
        Ok(path.is_file().then_some(Self { path, loaded, seen }))
    }

    /// Whether the file has a new content, for the second check in a row: an editor may empty it
    /// first.
    pub(super) fn has_changed(&mut self) -> bool {
        let content = file::content(&self.path).ok().map(|it| it.as_ref().to_vec());
        let is_stable = std::mem::replace(&mut self.seen, content) == self.seen;
        is_stable && std::mem::replace(&mut self.loaded, self.seen.clone()) != self.seen
    }
}

/// `mistakes` reports a key that is nearly a known one, and names that one.
fn unknown_key(notice: &Notice) -> Option<&String> {
    if let Notice::UnknownKey { key, meant: None } = notice { Some(key) } else { None }
}
