//! The user name and password, from the flags, a file or a prompt.

use std::io::{self, IsTerminal};
use std::path::Path;

use revd_files::Reader;

use crate::failure::{Failure, Outcome};
use crate::globals::{Globals, non_empty};
use crate::output::{Format, Output};

const PASSWORD_BYTES_MAX: usize = 64 << 10;

/// The credentials to log in with. As in etcdctl, there are none if either part is empty.
pub(super) fn of(globals: &Globals) -> Outcome<Option<(String, String)>> {
    let (user, password) = (non_empty(&globals.user), non_empty(&globals.password));
    let (name, password) = match (user, password, &globals.password_file) {
        (None, _, _) => return Ok(None),
        (Some(name), Some(password), None) => (name, password.to_owned()),
        (Some(user), None, None) => match user.split_once(':') {
            Some((name, password)) => (name, password.to_owned()),
            None => (user, prompt(globals.prompts_on_stdout)?),
        },
        (Some(name), None, Some(path)) if !name.contains(':') => (name, read_file(path)?),
        (Some(_), _, Some(_)) => {
            let text = "both --password-file and another password are set; remove one of them";
            return Err(Failure::bad_arguments(text));
        }
    };
    Ok((!name.is_empty() && !password.is_empty()).then(|| (name.to_owned(), password)))
}

fn read_file(path: &Path) -> Outcome<String> {
    // An empty password would leave the command anonymous.
    let password = match revd_net::secret::read_password(path) {
        Ok(password) if password.is_empty() => Err(io::Error::other("the file is empty")),
        other => other,
    };
    password.map_err(|error| {
        Failure::bad_arguments(format!("cannot read --password-file {}: {error}", path.display()))
    })
}

fn prompt(prompts_on_stdout: bool) -> Outcome<String> {
    let password = if io::stdin().is_terminal() {
        rpassword::prompt_password("Password: ")
    } else {
        if prompts_on_stdout {
            let mut out = Output::new(Format::Simple, false);
            out.line("Password: ")?;
            out.flush()?;
        }
        read_line()
    };
    password.map_err(|error| {
        Failure::error(format!("cannot read the password: {error}; use --password-file"))
    })
}

/// Reads without a buffer, because the rest of standard input belongs to the command or its child.
fn read_line() -> io::Result<String> {
    let (mut line, mut byte) = (Vec::new(), [0_u8]);
    while line.len() <= PASSWORD_BYTES_MAX
        && rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut byte))? == 1
        && byte != *b"\n"
    {
        line.extend(byte);
    }
    if line.len() > PASSWORD_BYTES_MAX {
        return Err(io::Error::other("it is longer than 64 KiB"));
    }
    // The line feed of UTF-16 has a second byte.
    match line[..] {
        [0xff, 0xfe, ..] => drop(rustix::io::read(io::stdin(), &mut byte)?),
        [0xfe, 0xff, ..] if line.len() % 2 == 1 => drop(line.pop()),
        _ => {}
    }
    let text = io::read_to_string(Reader::new(io::Cursor::new(line))?.text()?)?;
    Ok(text.strip_suffix('\r').unwrap_or(&text).to_owned())
}
