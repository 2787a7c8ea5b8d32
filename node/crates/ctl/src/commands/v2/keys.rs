//! The commands that read, write and watch keys and directories.

use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::Duration;

use http::Method;
use url::form_urlencoded::byte_serialize;

use super::api::{Api, Request};
use super::options::Options;
use super::response::{index, is_directory, print, print_children};
use super::{text, until_interrupted};
use crate::failure::{Failure, Outcome};
use crate::output::Output;

/// The largest request body that servers accept.
const VALUE_BYTES_MAX: u64 = 10 << 20;

/// The pause before watching again, after the server has ended a watch without an event.
const WATCH_BACKOFF: Duration = Duration::from_millis(100);

#[derive(clap::Subcommand)]
pub(super) enum Command {
    /// Print the value of a key
    #[command(after_help = "Examples:\n  revctl get /app/name")]
    Get {
        #[command(flatten)]
        key: Key,
        #[command(flatten)]
        flags: ReadFlags,
    },
    /// List a directory
    #[command(after_help = "Examples:\n  revctl ls --recursive -p /app")]
    #[command(mut_arg("key", |key| key.required(false).default_value("/")))]
    Ls {
        #[command(flatten)]
        key: Key,
        #[command(flatten)]
        flags: ReadFlags,
        /// List subdirectories too
        #[arg(short, long)]
        recursive: bool,
        /// Append a slash to directories
        #[arg(short = 'p')]
        marks_directories: bool,
    },
    /// Set the value of a key
    #[command(after_help = "Examples:\n  revctl set --ttl 60 /app/name revd\n  \
                            revctl set --swap-with-value old /app/name new")]
    Set {
        #[command(flatten)]
        file: File,
        /// Only if the key has this value
        #[arg(long, value_name = "VALUE")]
        swap_with_value: Option<OsString>,
        /// Only if the key was last modified at this index
        #[arg(long, value_name = "INDEX")]
        swap_with_index: Option<u64>,
    },
    /// Create a key that does not exist
    #[command(after_help = "Examples:\n  revctl mk /app/name revd\n  revctl mk --in-order /jobs a")]
    Mk {
        #[command(flatten)]
        file: File,
        /// Create a key with an increasing name in the directory KEY
        #[arg(long)]
        in_order: bool,
    },
    /// Change the value of a key that exists
    #[command(after_help = "Examples:\n  revctl update /app/name revd")]
    Update(File),
    /// Delete a key or a directory
    #[command(after_help = "Examples:\n  revctl rm /app/name\n  revctl rm --recursive /app")]
    Rm {
        #[command(flatten)]
        key: Key,
        /// Also delete an empty directory
        #[arg(long)]
        dir: bool,
        /// Also delete a directory with all that it contains
        #[arg(short, long)]
        recursive: bool,
        /// Only if the key has this value
        #[arg(long, value_name = "VALUE")]
        with_value: Option<OsString>,
        /// Only if the key was last modified at this index
        #[arg(long, value_name = "INDEX")]
        with_index: Option<u64>,
    },
    /// Create a directory that does not exist
    #[command(after_help = "Examples:\n  revctl mkdir /app")]
    Mkdir(Directory),
    /// Create a directory, replacing a key of that name
    #[command(after_help = "Examples:\n  revctl setdir --ttl 60 /app")]
    Setdir(Directory),
    /// Change the TTL of a directory
    #[command(after_help = "Examples:\n  revctl updatedir --ttl 60 /app")]
    Updatedir(Directory),
    /// Delete an empty directory or a key
    #[command(after_help = "Examples:\n  revctl rmdir /app")]
    Rmdir(Key),
    /// Wait for a key to change, and print it
    #[command(after_help = "Examples:\n  revctl watch --forever --recursive /app")]
    Watch(Watch),
}

#[derive(clap::Args)]
pub(super) struct Key {
    /// The path of the key or directory
    #[arg(id = "key", index = 1, value_name = "KEY")]
    path: OsString,
}

#[derive(clap::Args)]
pub(super) struct ReadFlags {
    /// Sort the keys
    #[arg(long)]
    sort: bool,
    /// Read through the leader, so that the result is never stale
    #[arg(short, long)]
    quorum: bool,
}

#[derive(clap::Args)]
pub(super) struct File {
    /// The path of the key
    key: OsString,
    /// The value. The default is standard input
    value: Option<OsString>,
    /// Seconds until the key expires
    #[arg(long, value_name = "SECONDS")]
    ttl: Option<i64>,
}

#[derive(clap::Args)]
pub(super) struct Directory {
    #[command(flatten)]
    key: Key,
    /// Seconds until the directory expires
    #[arg(long, value_name = "SECONDS")]
    ttl: Option<i64>,
}

#[derive(clap::Args)]
pub(super) struct Watch {
    #[command(flatten)]
    key: Key,
    /// Keep watching after the first change
    #[arg(short, long)]
    forever: bool,
    /// Start with the first change after this index
    #[arg(long, value_name = "INDEX")]
    after_index: Option<u64>,
    /// Watch the keys below KEY too
    #[arg(short, long)]
    recursive: bool,
}

impl Command {
    pub(super) async fn run(self, options: &Options, out: &mut Output) -> Outcome {
        let request = self.request()?;
        let (mut api, format) = (Api::connect(options).await?, options.output.as_str());
        if let Self::Watch(watch) = &self {
            return until_interrupted(watch.run(&mut api, request, format, out)).await;
        }
        let reply = api.send(&request).await?;
        let node = &reply.body["node"];
        match self {
            Self::Get { key, .. } if is_directory(node) => {
                Err(Failure::error(format!("{}: is a directory; use 'ls'", key.path.display())))
            }
            _ if format != "simple" => print(out, format, &reply),
            Self::Ls { .. } if !is_directory(node) => out.line(text(&node["key"])),
            Self::Ls { marks_directories, .. } => print_children(out, node, marks_directories),
            _ if is_directory(node) => Ok(()),
            _ => print(out, format, &reply),
        }
    }

    fn request(&self) -> Outcome<Request> {
        let must_exist = |exists: bool| Form::default().with("prevExist", exists.to_string());
        Ok(match self {
            Self::Get { key, flags } => key.request(Method::GET, flags.query()),
            Self::Ls { key, flags, recursive, .. } => {
                key.request(Method::GET, flags.query().switch("recursive", *recursive))
            }
            Self::Set { file, swap_with_value, swap_with_index } => {
                file.request(Method::PUT, conditions(swap_with_value.as_deref(), *swap_with_index))?
            }
            Self::Mk { file, in_order: true } => file.request(Method::POST, Form::default())?,
            Self::Mk { file, in_order: false } => file.request(Method::PUT, must_exist(false))?,
            Self::Update(file) => file.request(Method::PUT, must_exist(true))?,
            Self::Rm { key, dir, recursive, with_value, with_index } => {
                let query = conditions(with_value.as_deref(), *with_index);
                key.request(
                    Method::DELETE,
                    query.switch("dir", *dir).switch("recursive", *recursive),
                )
            }
            Self::Mkdir(directory) => directory.request(must_exist(false)),
            Self::Setdir(directory) => directory.request(Form::default()),
            Self::Updatedir(directory) => directory.request(must_exist(true)),
            Self::Rmdir(key) => key.request(Method::DELETE, Form::default().switch("dir", true)),
            Self::Watch(Watch { key, recursive, .. }) => {
                let query = Form::default().switch("wait", true).switch("recursive", *recursive);
                Request { is_watch: true, ..key.request(Method::GET, query) }
            }
        })
    }
}

impl Key {
    fn request(&self, method: Method, query: Form) -> Request {
        Request::new(method, path(&self.path, query))
    }
}

impl ReadFlags {
    fn query(&self) -> Form {
        Form::default().switch("sorted", self.sort).switch("quorum", self.quorum)
    }
}

impl File {
    fn request(&self, method: Method, query: Form) -> Outcome<Request> {
        let value = self.value.clone().map_or_else(read_value, Ok)?;
        let body = Form::default().with("value", value).into_body(self.ttl);
        Ok(Request { body: Some(body), ..Request::new(method, path(&self.key, query)) })
    }
}

impl Directory {
    fn request(&self, query: Form) -> Request {
        let body = Some(Form::default().into_body(self.ttl));
        Request { body, ..self.key.request(Method::PUT, query.switch("dir", true)) }
    }
}

impl Watch {
    async fn run(
        &self,
        api: &mut Api<'_>,
        mut request: Request,
        format: &str,
        out: &mut Output,
    ) -> Outcome {
        let path = request.path.clone();
        let mut after = self.after_index.filter(|index| *index != 0);
        loop {
            if let Some(after) = after {
                request.path = format!("{path}&waitIndex={}", after.saturating_add(1));
            }
            let reply = api.send(&request).await?;
            let node = &reply.body["node"];
            if reply.body.is_null() {
                after = after.or(Some(reply.index).filter(|index| *index != 0));
                tokio::time::sleep(WATCH_BACKOFF).await;
                continue;
            }
            after = Some(index(&node["modifiedIndex"]));
            if is_directory(node) {
                continue;
            }
            if self.recursive {
                out.line(format_args!("[{}] {}", text(&reply.body["action"]), text(&node["key"])))?;
            }
            print(out, format, &reply)?;
            out.flush()?;
            if !self.forever {
                return Ok(());
            }
        }
    }
}

/// The encoded parameters of a query or a request body.
#[derive(Default)]
struct Form(Vec<String>);

impl Form {
    fn with(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.0.push(format!("{name}={}", percent_encode(value.as_ref().as_bytes())));
        self
    }

    fn optional(self, name: &str, value: Option<impl AsRef<OsStr>>) -> Self {
        value.into_iter().fold(self, |form, value| form.with(name, value))
    }

    fn switch(self, name: &str, is_on: bool) -> Self {
        self.optional(name, is_on.then_some("true"))
    }

    fn into_body(self, ttl: Option<i64>) -> (&'static str, String) {
        let form = self.optional("ttl", ttl.filter(|ttl| *ttl > 0).map(|ttl| ttl.to_string()));
        ("application/x-www-form-urlencoded", form.0.join("&"))
    }
}

/// As in etcdctl, an empty value and the index 0 are no conditions.
fn conditions(value: Option<&OsStr>, index: Option<u64>) -> Form {
    Form::default()
        .optional("prevValue", value.filter(|value| !value.is_empty()))
        .optional("prevIndex", index.filter(|index| *index != 0).map(|index| index.to_string()))
}

/// Resolves `.`, `..` and repeated slashes, to which the server would respond with a redirect.
fn path(key: &OsStr, query: Form) -> String {
    let mut names = Vec::new();
    for name in key.as_bytes().split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." => drop(names.pop()),
            _ => names.push(percent_encode(name)),
        }
    }
    format!("/v2/keys/{}?{}", names.join("/"), query.0.join("&"))
}

/// Encodes a space as `%20`, because `+` means a space only in a form.
pub(super) fn percent_encode(bytes: &[u8]) -> String {
    byte_serialize(bytes).map(|part| if part == "+" { "%20" } else { part }).collect()
}

fn read_value() -> Outcome<OsString> {
    let mut value = Vec::new();
    let input = revd_files::Reader::open_exact("-".as_ref());
    match input.and_then(|input| input.take(VALUE_BYTES_MAX + 1).read_to_end(&mut value)) {
        Err(error) => Err(Failure::error(format!("cannot read standard input: {error}"))),
        Ok(0) => Err(Failure::error("no value; pass it after the key or on standard input")),
        Ok(length) if length as u64 > VALUE_BYTES_MAX => {
            Err(Failure::error("the value on standard input exceeds the v2 API's 10 MiB"))
        }
        Ok(_) => Ok(OsString::from_vec(value)),
    }
}
