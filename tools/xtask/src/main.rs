//! Development tasks for contributors, run as `cargo xtask <command>`.

mod check;
mod cluster;
mod dist;
mod fuzz;
mod package;
mod release;
mod rules;
mod soak;
mod tidy;
mod tiers;

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use tiers::{full, long};

const USAGE: &str = "\
usage: cargo xtask <command>

  cluster           run a local three-member cluster until Ctrl-C
  check             run `lint` and the standard test tier
  lint              check the format, lints, documentation and project rules
  full [<args>]     run the full test tier; takes --without-standard and `cargo test`'s arguments
  long [<part>...]  run the long test tier, or only these parts of it
  tidy              check the project conventions that rustfmt and clippy do not cover
  package           package all crates, and build and run samples against the packages
  dist --out <dir>  build the tarballs, packages and container images of a release
  last-release      build earlier releases for the mixed-version tests
  soak --hours <n>  run all simulations with new seeds on all cores (or --minutes <n>)
  fuzz [<target>]   run one fuzz target, or all, for 10 minutes each (or --minutes <n>)
  rules             list which tests cover which rules of etcd's behaviour, and the gaps
  descriptor <out>  write the protobuf descriptor set of the client API to <out>";

/// `Ok(false)` means that the command ran and found a problem.
type Outcome = Result<bool, Box<dyn Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let usage =
        format!("{USAGE}\n\n{}\n\nparts of the long tier:\n\n{}", dist::USAGE, long::list());
    if arguments.iter().any(|argument| ["--help", "-h"].contains(argument)) {
        println!("{usage}");
        return ExitCode::SUCCESS;
    }
    let outcome = match arguments[..] {
        ["cluster"] => cluster::run(root()),
        ["check"] => check::run(root(), true),
        ["lint"] => check::run(root(), false),
        ["full", ref arguments @ ..] => full::run(root(), arguments),
        ["long", ref parts @ ..] => long::run(root(), parts),
        ["tidy"] => tidy::run(root()),
        ["package"] => package::run(root()),
        ["dist", ref options @ ..] => dist::run(root(), options),
        ["last-release"] => release::build_for_tests(root()),
        ["rules"] => rules::run(root()),
        ["soak", unit @ ("--hours" | "--minutes"), count] => {
            duration(unit, count).and_then(|length| soak::run(root(), length))
        }
        ["fuzz"] => fuzz(None, "10"),
        ["fuzz", target] => fuzz(Some(target), "10"),
        ["fuzz", "--minutes", count] => fuzz(None, count),
        ["fuzz", target, "--minutes", count] => fuzz(Some(target), count),
        ["descriptor", out] => write_descriptor(out),
        _ => {
            eprintln!("{usage}");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error}");
            ExitCode::FAILURE
        }
    }
}

fn fuzz(target: Option<&str>, minutes: &str) -> Outcome {
    fuzz::run(root(), target, duration("--minutes", minutes)?)
}

fn duration(unit: &str, count: &str) -> Result<Duration, Box<dyn Error>> {
    let minutes = if unit == "--hours" { 60.0 } else { 1.0 };
    let length =
        count.parse().map(|count: f64| Duration::try_from_secs_f64(60.0 * minutes * count));
    match length {
        Ok(Ok(length)) => Ok(length),
        _ => Err(format!("{unit} {count}: expected a number, as in {unit} 1.5").into()),
    }
}

/// The root directory of the workspace.
fn root() -> &'static Path {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    dir.ancestors().nth(2).expect("xtask is in tools/ of the workspace")
}

fn write_descriptor(out: &str) -> Outcome {
    fs::write(out, revd_api::FILE_DESCRIPTOR_SET).map_err(|error| format!("{out}: {error}"))?;
    Ok(true)
}
