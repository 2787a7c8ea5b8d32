//! Standard input as text, for the commands that read it line by line.

use std::io;
use std::sync::{Mutex, PoisonError};

use revd_files::Reader;

/// Calls `read` with the text that earlier calls have left. It blocks.
pub(crate) fn with_text<T>(read: impl FnOnce(&mut Reader) -> io::Result<T>) -> io::Result<T> {
    static TEXT: Mutex<Option<Reader>> = Mutex::new(None);
    match &mut *TEXT.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(text) => read(text),
        none => read(none.insert(Reader::open_exact("-".as_ref())?.text()?)),
    }
}
