//! Reads a new password from the terminal or from standard input.

use std::io::{self, BufRead, IsTerminal, Read};

use crate::failure::{Failure, Outcome};
use crate::output::Output;
use crate::stdin;

/// Far more than the 72 bytes that bcrypt accepts.
const LINE_BYTES_MAX: usize = 4096;

#[derive(clap::Args)]
pub(crate) struct Source {
    /// Prompt for the password twice. If false, read one word from standard input
    #[arg(long, default_value_t = true)]
    interactive: bool,
}

impl Source {
    pub(super) fn read(&self, out: &mut Output, user: &str) -> Outcome<String> {
        if !self.interactive {
            return read_word();
        }
        let password = ask(out, &format!("Password of {user}: "))?;
        if password.is_empty() {
            return Err(Failure::bad_arguments("the password is empty; enter one"));
        }
        if ask(out, &format!("Type password of {user} again for confirmation: "))? != password {
            return Err(Failure::bad_arguments("the two passwords differ; try again"));
        }
        Ok(password)
    }
}

/// As with etcdctl, the prompt goes to standard output, and a script can pipe the answer in.
fn ask(out: &mut Output, prompt: &str) -> Outcome<String> {
    out.write(prompt.as_bytes())?;
    out.flush()?;
    let answer = match io::stdin().is_terminal() {
        true => rpassword::read_password_with_config(
            rpassword::ConfigBuilder::new().output_discard().build(),
        ),
        false => read_line(),
    };
    out.line("")?;
    out.flush()?;
    Ok(answer.map_err(unreadable)?.trim().to_owned())
}

fn read_word() -> Outcome<String> {
    let line = read_line().map_err(unreadable)?;
    match Vec::from_iter(line.split_whitespace())[..] {
        [password] => Ok(password.to_owned()),
        [] => Err(Failure::bad_arguments("the password on standard input is empty")),
        _ => Err(Failure::bad_arguments(
            "--interactive=false reads one word, but the line has several; without that flag, \
             give the whole line twice",
        )),
    }
}

fn read_line() -> io::Result<String> {
    let mut line = String::new();
    match stdin::with_text(|text| text.take(LINE_BYTES_MAX as u64).read_line(&mut line))? {
        LINE_BYTES_MAX => Err(io::Error::other("the line is too long")),
        _ => Ok(line),
    }
}

fn unreadable(error: io::Error) -> Failure {
    Failure::bad_arguments(format!("cannot read the password: {error}"))
}
