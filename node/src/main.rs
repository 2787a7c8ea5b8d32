//! `revd`: reads its flags, starts the server or a proxy, and waits for a signal.

mod memory_lock;
mod revert;

use std::error::Error;
use std::io::Write;
use std::process::ExitCode;

use revd::config::{self, Config, Parsed, Stop};
use revd::proxies::{self, Start};
use revd::{asking, log, readiness, restore};
use revd_proxy::ExtraOptions;
use revd_proxy::gateway::Gateway;
use revd_proxy::grpc::Proxy;
use revd_server::fields::redact;
use revd_server::restore::Snapshot;
use revd_server::{Server, StartError};
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// What `revd follow --help` prints.
const FOLLOW_HELP: &str = "\
Starts a member of a new cluster that copies a running etcd cluster until `revd take-over`.

Usage: revd follow URL[,URL...] [flags]

This is the same as `revd --follow=URLS`. The URLs are etcd's client URLs. Start every member of the
new cluster this way, each with an empty data directory. `revd --help` lists all flags.

  --follow-cacert FILE           CA bundle for etcd's certificates
  --follow-cert FILE             client certificate for etcd
  --follow-key FILE              its private key
  --follow-user NAME             etcd user with the role root
  --follow-password-file FILE    file with that user's password
";

fn main() -> ExitCode {
    revd_server::report_bus_errors();
    revd_server::config::name_flags_in_errors();
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    if std::env::args_os().nth(1).as_ref().is_some_and(proxies::are_named_by) {
        return match config::name_server(&environment.collect::<Vec<_>>()) {
            Ok(name_server) => {
                run_proxy(proxies::read_all(std::env::args_os().skip(1), name_server))
            }
            Err(error) => refuse(&error),
        };
    }
    let first = std::env::args_os().nth(1);
    if first.as_ref().is_some_and(asking::is_named_by) {
        return ask();
    }
    if first.as_ref().is_some_and(|word| word == restore::NAME) {
        if asks_for_help() {
            return print(restore::HELP);
        }
        return run_restore(restore::read(std::env::args_os().skip(2), environment));
    }
    if first.as_ref().is_some_and(|word| word == revert::NAME) {
        return run_revert(environment);
    }
    // `revd follow URL` is short for `revd --follow=URL`.
    let follows = first.is_some_and(|word| word == "follow");
    if follows && asks_for_help() {
        return print(FOLLOW_HELP);
    }
    let flag = follows.then(|| "--follow".into());
    let others = std::env::args_os().skip(if follows { 2 } else { 1 });
    match Config::read(flag.into_iter().chain(others), environment) {
        Ok(parsed) => run(parsed),
        Err(stop) => explain(&stop),
    }
}

/// Whether any argument is a help flag, even where it would be read as another flag's value.
fn asks_for_help() -> bool {
    std::env::args_os().any(|word| ["--help", "-help", "--h", "-h"].iter().any(|h| word == *h))
}

/// Answers a command line that starts no server.
fn explain(stop: &Stop) -> ExitCode {
    match stop {
        Stop::Help => print(&config::help()),
        Stop::Version => print(&config::version()),
        Stop::Usage(message) => {
            eprintln!("{message}\n\n{}", config::usage());
            ExitCode::from(2)
        }
        Stop::Refused(error) => refuse(error),
        Stop::Checked { report, notices } => {
            log::start(log::Settings::default());
            notices.iter().for_each(config::Notice::log);
            print(report)
        }
        // `Stop` may get further reasons, each with its answer here.
        _ => ExitCode::FAILURE,
    }
}

/// Says on stderr why the settings are refused. There is no log yet that could have other places.
fn refuse(error: &dyn Error) -> ExitCode {
    log::start(log::Settings::default());
    tracing::warn!(error = log::causes(error), "failed to verify flags");
    ExitCode::FAILURE
}

/// Prints a text. It is no failure if the reader closes the pipe early.
fn print(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => ExitCode::FAILURE,
        _ => ExitCode::SUCCESS,
    }
}

fn run(parsed: Parsed) -> ExitCode {
    if let Err(error) = log::start_with(parsed.config.log, &parsed.config.log_outputs) {
        return refuse(&error);
    }
    let arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    tracing::info!(args = log::list(config::visible(arguments)).as_slice(), "Running: ");
    for notice in &parsed.notices {
        notice.log();
    }
    if parsed.config.lock_memory {
        memory_lock::lock();
    }
    // For this thread and all that it starts. If other programs keep the processors busy, a request
    // would otherwise wait at each thread that it comes to, until another program's time slice
    // ends.
    if let Err(error) = revd_server::take_short_turns() {
        tracing::debug!(error = %error, "threads keep the usual time slices");
    }
    // Only for the signals: the server has threads of its own.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail("cannot start the runtime", log::causes(&error)),
    };
    let end = runtime.block_on(serve(parsed.config));
    match end {
        End::Signal(number) => die_of(number),
        End::Removed => ExitCode::SUCCESS,
        End::Failure => ExitCode::FAILURE,
    }
}

/// Asks a running cluster.
fn ask() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail("cannot start the runtime", log::causes(&error)),
    };
    match runtime.block_on(asking::run(std::env::args_os())) {
        Ok(text) => print(&text),
        Err(error) => match error.downcast::<clap::Error>() {
            Ok(usage) if usage.use_stderr() => {
                eprint!("{}", redact::urls(&usage.to_string()));
                ExitCode::from(2)
            }
            Ok(help) => help.exit(),
            Err(error) => {
                eprintln!("Error: {}", redact::urls(&log::causes(&*error)));
                ExitCode::FAILURE
            }
        },
    }
}

/// Makes a member of a snapshot.
fn run_restore(parsed: Result<(Parsed, Snapshot), restore::Stop>) -> ExitCode {
    let (parsed, snapshot) = match parsed {
        Ok(parsed) => parsed,
        Err(restore::Stop::Help) => return print(restore::HELP),
        Err(restore::Stop::Usage(why)) => {
            eprintln!("{why}\n\n{}", restore::HELP);
            return ExitCode::from(2);
        }
        Err(restore::Stop::Settings(stop)) => return explain(&stop),
    };
    if let Err(error) = log::start_with(parsed.config.log, &parsed.config.log_outputs) {
        return refuse(&error);
    }
    parsed.notices.iter().for_each(config::Notice::log);
    match revd_server::restore::restore(&parsed.config, snapshot) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail("nothing was restored", log::causes(&error)),
    }
}

/// Puts etcd's files back into a converted data directory.
fn run_revert(environment: impl IntoIterator<Item = (String, String)>) -> ExitCode {
    if asks_for_help() {
        return print(revert::HELP);
    }
    let config = match Config::read(std::env::args_os().skip(2), environment) {
        Ok(parsed) => parsed.config,
        Err(stop) => return explain(&stop),
    };
    log::start(config.log);
    match revd_server::restore::revert_to_etcd(&config) {
        Ok(kept) => print(&revert::report(&config.data_dir, kept.as_deref())),
        Err(error) => fail("cannot revert to etcd", log::causes(&error)),
    }
}

/// Runs a proxy until a signal comes.
fn run_proxy(parsed: Result<(proxies::Parsed, ExtraOptions), proxies::Stop>) -> ExitCode {
    let (parsed, extra) = match parsed {
        Ok(parsed) => parsed,
        Err(proxies::Stop::Help(text)) => return print(&text),
        Err(proxies::Stop::Usage(text)) => {
            eprintln!("{}", redact::urls(&text));
            return ExitCode::FAILURE;
        }
    };
    log::start(log::Settings { level: parsed.level, ..log::Settings::default() });
    let arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    tracing::info!(args = log::list(config::visible(arguments)).as_slice(), "Running: ");
    parsed.notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail("cannot start the runtime", log::causes(&error)),
    };
    let end = runtime.block_on(async {
        let (mut terminate, mut interrupt) = match signals() {
            Ok(signals) => signals,
            Err(error) => return Err(log::causes(&error)),
        };
        let start = async {
            Ok(match parsed.start {
                Start::Gateway(options) => {
                    Running::Gateway(Gateway::start_with(options, extra).await?)
                }
                Start::GrpcProxy(options) => {
                    Running::GrpcProxy(Proxy::start_with(*options, extra).await?)
                }
            })
        };
        let started: Result<Running, Box<dyn Error>> = tokio::select! {
            started = start => started,
            number = any(&mut terminate, &mut interrupt) => return Ok(number),
        };
        let _running = started.map_err(|error| log::causes(&*error))?;
        readiness::notify();
        Ok(any(&mut terminate, &mut interrupt).await)
    });
    match end {
        Ok(number) => die_of(number),
        Err(why) => fail("the proxy cannot start", why),
    }
}

/// A proxy, which ends when this is dropped.
enum Running {
    Gateway(#[expect(dead_code, reason = "it is only held")] Gateway),
    GrpcProxy(#[expect(dead_code, reason = "it is only held")] Proxy),
}

/// The signals that end the process.
fn signals() -> std::io::Result<(Signal, Signal)> {
    Ok((signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?))
}

/// How the server has ended.
enum End {
    /// A signal with this number has stopped it.
    Signal(i32),
    /// The cluster has removed the member.
    Removed,
    /// The server could not start or go on, and the reason is logged.
    Failure,
}

async fn serve(config: Config) -> End {
    let (mut terminate, mut interrupt) = match signals() {
        Ok(signals) => signals,
        Err(error) => {
            fail("cannot listen to signals", log::causes(&error));
            return End::Failure;
        }
    };
    let data_dir = config.data_dir.display().to_string();
    let mut start = Box::pin(Server::start(config));
    let started = tokio::select! {
        started = &mut start => started,
        number = any(&mut terminate, &mut interrupt) => {
            // Dropping the start would wait for a replay or an import. Both survive a kill.
            std::mem::forget(start);
            return End::Signal(number);
        }
    };
    let mut server = match started {
        Ok(server) => server,
        Err(StartError::Removed) => {
            removed(&data_dir);
            return End::Removed;
        }
        Err(error) => {
            let message = match error {
                StartError::Discovery(_) => "discovery failed",
                StartError::LostTooOften => "the member cannot go on",
                _ => "the server cannot start",
            };
            fail(message, log::causes(&error));
            return End::Failure;
        }
    };
    readiness::notify();
    tokio::select! {
        number = any(&mut terminate, &mut interrupt) => {
            server.stop().await;
            End::Signal(number)
        }
        ended = server.ended() => match ended {
            Ok(_) => {
                removed(&data_dir);
                server.stop().await;
                End::Removed
            }
            Err(reason) => {
                fail("the member cannot go on", &reason);
                End::Failure
            }
        }
    }
}

/// Logs, in etcd's words, that the cluster has removed the member.
fn removed(data_dir: &str) {
    tracing::error!(error = %StartError::Removed, "server error");
    tracing::warn!("data-dir" = data_dir, "data-dir used by this member must be removed");
}

/// Waits for the first of the two signals.
async fn any(terminate: &mut Signal, interrupt: &mut Signal) -> i32 {
    let (number, name) = tokio::select! {
        _ = terminate.recv() => (SIGTERM, "terminated"),
        _ = interrupt.recv() => (SIGINT, "interrupt"),
    };
    tracing::info!(signal = name, "received signal; shutting down");
    number
}

fn fail(message: &str, error: impl std::fmt::Display) -> ExitCode {
    log::fatal!(error = %error, "{message}");
    ExitCode::FAILURE
}

/// Ends the process by the signal that it got, so that its parent sees why it ended. The first
/// process of a container cannot end in this way.
fn die_of(number: i32) -> ExitCode {
    if std::process::id() != 1 {
        // This returns only if the signal does not end a process.
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
    ExitCode::SUCCESS
}
