//! SIGTERM and SIGINT, which stop the server, the proxies and a restore; SIGHUP; SIGXFSZ.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use revd_files::PartialFile;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::Reloader;

/// The first argument with which the program continues a shutdown; see [`remove_on_shutdown`].
const REMOVE: &str = "--internal-remove-after-signal";

/// Receives the signals that request a shutdown.
pub(super) struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    /// Installs the signal handlers. Must be called within a Tokio runtime.
    pub(super) fn install() -> std::io::Result<Self> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { terminate, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for either signal, logs it, and returns its number.
    pub(super) async fn recv(&mut self) -> i32 {
        let (number, name) = tokio::select! {
            _ = self.terminate.recv() => (SIGTERM, "terminated"),
            _ = self.interrupt.recv() => (SIGINT, "interrupt"),
        };
        tracing::info!(signal = name, "received signal; shutting down");
        number
    }
}

/// At each SIGHUP, reopens the log file and reloads the configuration file, if there are any.
/// It also reloads when the runtime configuration changes.
pub(super) struct Reloads(Signal, Option<Reloader>);

impl Reloads {
    /// Must be called within a Tokio runtime.
    pub(super) fn install(reloader: Option<Reloader>) -> std::io::Result<Self> {
        Ok(Self(signal(SignalKind::hangup())?, reloader))
    }

    /// Waits for a valid configuration. Cancel safe.
    pub(super) async fn next(&mut self, in_use: impl Fn() -> Option<u64>) -> revd_server::Config {
        loop {
            let changed = async {
                match &mut self.1 {
                    Some(reloader) => reloader.changed().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(()) = self.0.recv() => crate::log::reopen(),
                () = changed => {}
            }
            match self.1.as_mut().map(|reloader| reloader.reload(in_use())) {
                Some(Some(config)) => return config,
                Some(None) => {}
                None => tracing::info!("received SIGHUP; there is no configuration file to reload"),
            }
        }
    }
}

/// Keeps a SIGHUP from ending the process before [`Reloads`] handles it.
pub(super) fn survive_hangup() {
    drop(signal_hook::flag::register(SIGHUP, std::sync::Arc::default()));
}

/// Makes a write beyond `ulimit -f` fail as on a full disk, instead of terminating the process.
pub(super) fn survive_file_size_limit() {
    // Unlike an ignored signal, a handler is not inherited by the command of `lock`.
    drop(signal_hook::flag::register(SIGXFSZ, std::sync::Arc::default()));
}

/// Makes either signal remove a directory and an unfinished output before it terminates the
/// process. Without the resources for that, the signals keep their default effect.
pub(super) fn remove_on_shutdown(dir: PathBuf, output: &Path) {
    let partial = (!revd_files::is_stream(output)).then(|| PartialFile::path_for(output));
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() else {
        return;
    };
    let Ok(mut signals) = runtime.block_on(async { ShutdownSignals::install() }) else { return };
    std::thread::spawn(move || {
        let number = runtime.block_on(signals.recv());
        let paths: Vec<_> = partial.into_iter().chain([dir]).collect();
        // The working thread could create these again, and may be blocked, so it cannot be asked to
        // stop. `exec` ends it.
        if let Ok(program) = std::env::current_exe() {
            drop(Command::new(program).args([REMOVE, &number.to_string()]).args(&paths).exec());
        }
        remove_and_reraise(number, &paths)
    });
}

/// Does not return if [`remove_on_shutdown`] has started this process.
pub(super) fn continue_shutdown(arguments: &[OsString]) {
    if let [first, number, paths @ ..] = arguments
        && first == REMOVE
        && let Some(number @ (SIGINT | SIGTERM)) = number.to_str().and_then(|it| it.parse().ok())
    {
        remove_and_reraise(number, paths);
    }
}

fn remove_and_reraise(number: i32, paths: &[impl AsRef<Path>]) -> ! {
    for path in paths {
        drop(std::fs::remove_file(path).or_else(|_| std::fs::remove_dir_all(path)));
    }
    reraise(number);
    std::process::exit(1)
}

/// Terminates the process with the signal that it received, so that its parent sees the cause.
/// PID 1 of a container cannot be terminated this way, and exits with code 0 instead.
pub(super) fn reraise(number: i32) -> ExitCode {
    if std::process::id() != 1 {
        // This returns only if the signal's default action does not terminate the process.
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
    ExitCode::SUCCESS
}
