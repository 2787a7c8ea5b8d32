//! `txn`: reads a transaction from standard input and executes it.

use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb::compare::CompareResult;
use revd_api::etcdserverpb::{Compare, RequestOp, TxnRequest};
use revd_client::{Operation, compare};

use super::get::Get;
use super::input::{self, INPUT_BYTES_MAX, invalid, split_word, string_literal};
use super::write::{Del, Put};
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::Output;

/// etcdctl has no timeout for transactions, so the default of 5 s could fail a script that works.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

const HELP: &str = r#"The input has three lists, each ended by an empty line: the comparisons, the
requests to run if all of them are true, and the requests to run otherwise.

A comparison is TARGET("KEY") OPERATOR "OPERAND". The targets are value, version,
create, mod and lease (in hexadecimal); the operators are =, !=, < and >.
A request is a get, put or del command with its flags.

Examples:
  revctl txn --interactive
  printf '%s\n' 'version("k") = "0"' '' 'put k "new value"' '' 'get k' '' | revctl txn"#;

/// Run several requests atomically, depending on comparisons
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Txn {
    #[arg(hide = true)]
    operands: Vec<String>,
    /// Prompt for each list
    #[arg(short, long)]
    interactive: bool,
}

#[derive(clap::Parser)]
#[command(no_binary_name = true, infer_subcommands = true)]
enum Request {
    Get(Box<Get>),
    Put(Put),
    Del(Del),
}

impl Txn {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        if !self.operands.is_empty() {
            let problem = "txn takes no arguments; write the transaction to its standard input";
            return Err(Failure::bad_arguments(problem));
        }
        let timeout = context.globals.command_timeout.unwrap_or(DEFAULT_TIMEOUT);
        let client = context.client().await?.with_call_timeout(timeout);
        let out = &mut context.out;
        let mut reader = Reader { out, prompts: self.interactive, lines: 0, bytes: 0 };
        let txn = TxnRequest {
            compare: reader.list("compares:", async |line| parse_comparison(line)).await?,
            success: reader.list("success requests (get, put, del):", parse_request).await?,
            failure: reader.list("failure requests (get, put, del):", parse_request).await?,
        };
        if input::has_more_text().await {
            return Err(invalid(format!(
                "the third list ends at line {}, but more input follows, so nothing was executed; \
                 each empty line ends a list, so remove the extra ones",
                reader.lines
            )));
        }
        out.txn(&client.txn(txn.into()).await?)
    }
}

struct Reader<'a> {
    out: &'a mut Output,
    prompts: bool,
    /// How much has been read.
    lines: usize,
    bytes: usize,
}

impl Reader<'_> {
    /// Parses the lines up to an empty one.
    async fn list<T>(
        &mut self,
        prompt: &str,
        parse: impl AsyncFn(&[u8]) -> Outcome<T>,
    ) -> Outcome<Vec<T>> {
        if self.prompts {
            self.out.line(prompt)?;
            self.out.flush()?;
        }
        let mut items = Vec::new();
        loop {
            let line = input::read_line().await?.ok_or_else(|| {
                invalid(
                    "the input ended early, so nothing was executed; end each of the three lists \
                     (comparisons, success requests, failure requests) with an empty line",
                )
            })?;
            self.lines += 1;
            self.bytes += line.len();
            if self.bytes > INPUT_BYTES_MAX {
                return Err(input::too_long());
            }
            if line.trim_ascii().is_empty() {
                return Ok(items);
            }
            items.push(parse(line.trim_ascii()).await.map_err(|failure| {
                Failure::new(failure.code, format!("line {}: {failure}", self.lines))
            })?);
        }
    }
}

async fn parse_request(line: &[u8]) -> Outcome<RequestOp> {
    let words = input::words(line).map_err(invalid)?;
    if words.len() < 2 {
        return Err(invalid("a request is get, put or del with a key"));
    }
    Ok(match input::parse(&words).map_err(invalid)? {
        Request::Get(get) => get.txn_request()?.into_request(),
        Request::Put(put) => put.request(|| Ok(Bytes::new()))?.into_request(),
        Request::Del(del) => del.request().await?.into_request(),
    })
}

fn parse_comparison(line: &[u8]) -> Outcome<Compare> {
    let split = || {
        let (target, rest) = line.split_at(line.iter().position(|byte| *byte == b'(')?);
        let (key, rest) = string_literal(&rest[1..])?;
        let (b")", rest) = split_word(rest) else { return None };
        let (operator, rest) = split_word(rest.trim_ascii_start());
        Some((target, Bytes::from(key), operator, string_literal(rest)?))
    };
    let (target, key, operator, (operand, rest)) = split().ok_or_else(|| {
        invalid(r#"a comparison looks like mod("key") > "0", with these quotes and spaces"#)
    })?;
    if !rest.is_empty() {
        return Err(invalid("text follows the comparison; write each one on its own line"));
    }
    let operator = match operator {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b"<" => CompareResult::Less,
        b">" => CompareResult::Greater,
        _ => return Err(invalid("unknown operator; use =, !=, < or >")),
    };
    let (property, radix) = match target {
        b"val" | b"value" => return Ok(compare::value(key).is(operator, operand)),
        b"ver" | b"version" => (compare::version(key), 10),
        b"c" | b"create" => (compare::create_revision(key), 10),
        b"m" | b"mod" => (compare::mod_revision(key), 10),
        b"lease" => (compare::lease(key), 16),
        _ => return Err(invalid("unknown target; use value, version, create, mod or lease")),
    };
    let operand = String::from_utf8_lossy(&operand);
    let number = i64::from_str_radix(&operand, radix)
        .map_err(|_| invalid(format!("the operand {operand:?} is not a number in base {radix}")))?;
    Ok(property.is(operator, number))
}
