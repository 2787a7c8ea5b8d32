//! `revd` without a subcommand: runs a member until a signal triggers a graceful shutdown, the
//! cluster removes the member, or the member fails.

use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use revd_server::{Server, StartError};
use tokio::runtime::Builder;

use super::signals::{self, Reloads, ShutdownSignals};
use super::{help, memory_lock, process};
use crate::config::{self, Config, Parsed, Reloader, Stop};
use crate::{log, readiness};

/// The fatal log message of a member that has started, and then failed.
const MEMBER_FAILED: &str = "the member cannot continue";

/// How long a signal during startup waits for the startup to finish.
const STARTUP_GRACE: Duration = Duration::from_secs(1);

/// Why the server stopped.
enum Outcome {
    /// The process received the signal with this number.
    Signal(i32),
    /// The member was removed from the cluster.
    Removed,
    /// The server failed during or after startup. The reason has been logged.
    Failure,
}

/// Parses the server flags in `arguments`, and runs the server.
pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    signals::survive_hangup();
    match Config::read_reloadable(arguments.iter().cloned(), Vec::from_iter(process::environment()))
    {
        Ok((parsed, reloader)) => run(parsed, reloader),
        Err(Stop::Refused(config::Error::Positional(word))) => {
            let error: Box<dyn Error> = help::describe_stray_word(&word).into();
            process::reject_config(&*error)
        }
        Err(stop) => process::report_stop(&stop),
    }
}

fn run(Parsed { config, notices }: Parsed, reloader: Option<Reloader>) -> ExitCode {
    let log_queue = match log::start_queued(config.log, &config.log_outputs) {
        Ok(queue) => queue,
        Err(error) => return process::reject_config(&error),
    };
    process::log_command_line();
    notices.iter().for_each(config::Notice::log);
    if config.lock_memory {
        memory_lock::lock();
    }
    // All threads started from this one inherit the setting. Without it, when other processes
    // saturate the CPUs, a request waits for the end of their time slice at every thread hand-off.
    if let Err(error) = revd_server::request_short_time_slices() {
        tracing::debug!(
            error = %error,
            "cannot request short CPU time slices from the kernel scheduler; using the default"
        );
    }
    // This runtime only waits for signals: the server has its own threads.
    let runtime = match process::runtime(Builder::new_current_thread()) {
        Ok(runtime) => runtime,
        Err(code) => return code,
    };
    let outcome = runtime.block_on(serve(config.server, reloader));
    log_queue.inspect(|queue| queue.flush());
    match outcome {
        Outcome::Signal(number) => signals::reraise(number),
        Outcome::Removed => ExitCode::SUCCESS,
        Outcome::Failure => ExitCode::FAILURE,
    }
}

async fn serve(config: revd_server::Config, reloader: Option<Reloader>) -> Outcome {
    let handlers = ShutdownSignals::install().and_then(|it| Ok((it, Reloads::install(reloader)?)));
    let (mut signals, mut reloads) = match handlers {
        Ok(handlers) => handlers,
        Err(error) => {
            process::fail("cannot install signal handlers", &error);
            return Outcome::Failure;
        }
    };
    let data_dir = config.data_dir.display().to_string();
    let mut start = Box::pin(Server::start(config));
    // A member without a quorum may never finish its start.
    let mut reloaded = None;
    let early_reloads = async {
        loop {
            reloaded = Some(reloads.next(|| None).await);
        }
    };
    let started = tokio::select! {
        started = &mut start => started,
        never = early_reloads => never,
        number = signals.recv() => {
            // The server may be serving clients already, and then it must shut down gracefully.
            match tokio::time::timeout(STARTUP_GRACE, &mut start).await {
                Ok(Ok(server)) => server.stop().await,
                Ok(Err(_)) => {}
                // Dropping the future would wait for a WAL replay or an import to finish. Both are
                // crash-safe, so the process can exit at once.
                Err(_) => std::mem::forget(start),
            }
            return Outcome::Signal(number);
        }
    };
    let server = match started {
        Ok(server) => server,
        Err(StartError::Removed) => {
            log_removal(&data_dir);
            return Outcome::Removed;
        }
        Err(error) => {
            let message = match error {
                StartError::Discovery(_) => "discovery failed",
                StartError::LostTooOften => MEMBER_FAILED,
                _ => "the server cannot start",
            };
            process::fail(message, &error);
            return Outcome::Failure;
        }
    };
    reloaded.into_iter().for_each(|config| server.reconfigure(config));
    readiness::notify();
    run_until_stopped(server, signals, reloads, &data_dir).await
}

async fn run_until_stopped(
    mut server: Server,
    mut signals: ShutdownSignals,
    mut reloads: Reloads,
    data_dir: &str,
) -> Outcome {
    let outcome = loop {
        let member = server.member();
        let in_use = move || u64::try_from(member.sizes().db_in_use).ok();
        tokio::select! {
            config = reloads.next(in_use) => server.reconfigure(config),
            number = signals.recv() => break Outcome::Signal(number),
            ended = server.ended() => {
                if let Err(reason) = ended {
                    process::fail_with_text(MEMBER_FAILED, &reason);
                    return Outcome::Failure;
                }
                log_removal(data_dir);
                break Outcome::Removed;
            }
        }
    };
    server.stop().await;
    outcome
}

/// Logs etcd's messages for a member that was removed from the cluster.
fn log_removal(data_dir: &str) {
    tracing::error!(error = %StartError::Removed, "server error");
    tracing::warn!("data-dir" = data_dir, "data-dir used by this member must be removed");
}
