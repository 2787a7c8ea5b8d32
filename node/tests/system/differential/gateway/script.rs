//! Parses the JSON gateway test scripts.
//!
//! ```text
//! # A comment. The next line is a heading for the lines below it, for reports:
//! == 21.2 whole numbers
//! 200 kv/range {"key":<a>}      sends this body to /v3/kv/range, and expects this status from etcd
//! 200 GET /version              the same with another HTTP method and an absolute path
//! open W watch {"create…        sends this body, and keeps the response stream open as W
//! socket W watch                opens a websocket under the name W
//! tell W {"create…              sends a message on W
//! next W                        receives the next JSON object from W
//! end W                         expects the end of W
//! quiet W                       expects that nothing arrives on W
//! close W                       closes W
//! ```
//!
//! Indented lines belong to the request above. `Name: value` adds a header, and `keep LEASE ID`
//! binds `$LEASE` to the response's `ID` field.
//!
//! In a body, `<a>` is `a` as a quoted base64 string, `<a*9>` is the same for `a` repeated 9 times,
//! and `\x00` is a byte.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::support::http::{Headers, Request};

/// One step of a script.
pub struct Step {
    /// The heading and the line, for reports.
    pub case: String,
    pub action: Action,
    headers: Headers,
    /// The variables to bind, each with the path of its response field.
    pub keeps: Vec<(String, String)>,
}

/// What a step does. Open responses and websockets have names.
pub enum Action {
    /// A request: etcd's expected status, the method, the path and the body.
    Request(u16, String, String, Option<String>),
    Open(String, String, Option<String>),
    Socket(String, String),
    Tell(String, String),
    Next(String),
    End(String),
    Quiet(String),
    Close(String),
}

/// The values of the variables for one server.
pub type Variables = BTreeMap<String, String>;

impl Step {
    /// The request path; empty if the step uses an open response or websocket.
    pub fn path(&self) -> &str {
        match &self.action {
            Action::Request(_, _, path, _) | Action::Open(_, path, _) | Action::Socket(_, path) => {
                path
            }
            _ => "",
        }
    }

    /// The headers, with variables expanded.
    pub fn headers(&self, variables: &Variables) -> Headers {
        let named = |(name, value): &(String, String)| (name.clone(), with_names(value, variables));
        self.headers.iter().map(named).collect()
    }

    /// The request to this path.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        body: Option<&str>,
        variables: &Variables,
    ) -> Request {
        Request {
            method: method.to_owned(),
            path: path.to_owned(),
            headers: self.headers(variables),
            body: body.map(|body| bytes(&with_names(body, variables))),
        }
    }
}

fn with_names(text: &str, variables: &Variables) -> String {
    // Longer names come first, because one name can be a prefix of another.
    variables
        .iter()
        .rev()
        .fold(text.to_owned(), |text, (name, value)| text.replace(&format!("${name}"), value))
}

/// Expands the `<…>` and `\x` notations.
pub fn bytes(text: &str) -> Vec<u8> {
    let (mut bytes, mut rest) = (Vec::new(), text);
    while let Some(first) = rest.chars().next() {
        if let Some((literal, after)) = rest.strip_prefix('<').and_then(|r| r.split_once('>')) {
            bytes.extend(format!("\"{}\"", BASE64_STANDARD.encode(repeated(literal))).bytes());
            rest = after;
        } else if let Some(code) = rest.strip_prefix("\\x") {
            bytes.push(u8::from_str_radix(&code[..2], 16).expect("two hexadecimal digits"));
            rest = &code[2..];
        } else {
            let (letter, after) = rest.split_at(first.len_utf8());
            bytes.extend(letter.bytes());
            rest = after;
        }
    }
    bytes
}

fn repeated(literal: &str) -> Vec<u8> {
    let many = literal.split_once('*').and_then(|(text, count)| Some((text, count.parse().ok()?)));
    many.map_or_else(|| bytes(literal), |(text, count)| bytes(text).repeat(count))
}

/// The steps of a script.
pub fn read(script: &str) -> Vec<Step> {
    let (mut steps, mut heading) = (Vec::<Step>::new(), "");
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(text) = line.strip_prefix("== ") {
            heading = text;
        } else if let Some(more) = line.strip_prefix("  ") {
            let step = steps.last_mut().expect("an indented line belongs to a request");
            match more.strip_prefix("keep ") {
                Some(keep) => step.keeps.push(pair(keep, " ")),
                None => {
                    let (name, value) = pair(more, ":");
                    step.headers.push((name, value.trim().to_owned()));
                }
            }
        } else {
            let case = format!("{heading}: {}", line.chars().take(160).collect::<String>());
            let (headers, keeps) = (Headers::new(), Vec::new());
            steps.push(Step { case, action: action(line), headers, keeps });
        }
    }
    steps
}

fn pair(text: &str, between: &str) -> (String, String) {
    let (first, second) = text.split_once(between).unwrap_or_else(|| panic!("half a pair: {text}"));
    (first.to_owned(), second.to_owned())
}

fn action(line: &str) -> Action {
    let (verb, rest) = pair(line, " ");
    let (name, more) = rest.split_once(' ').unwrap_or((&rest, ""));
    let target = |text: &str| {
        let (path, body) = text.split_once(' ').unwrap_or((text, ""));
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/v3/{path}") };
        (path, (!body.is_empty()).then(|| body.to_owned()))
    };
    let name = name.to_owned();
    match verb.as_str() {
        "open" => {
            let (path, body) = target(more);
            Action::Open(name, path, body)
        }
        "socket" => Action::Socket(name, target(more).0),
        "tell" => Action::Tell(name, more.to_owned()),
        "next" => Action::Next(name),
        "end" => Action::End(name),
        "quiet" => Action::Quiet(name),
        "close" => Action::Close(name),
        status => {
            let status = status.parse().unwrap_or_else(|_| panic!("what is this? {line}"));
            // A line can have an absolute path only if it also has a method.
            let (method, rest) =
                if more.starts_with('/') { (name, more) } else { ("POST".into(), &*rest) };
            let (path, body) = target(rest);
            Action::Request(status, method, path, body)
        }
    }
}
