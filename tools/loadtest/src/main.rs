//! Load tests that compare the revd server with etcd, run as `cargo loadtest COMMAND`.

mod commands;

use std::process::ExitCode;

use clap::Parser;
use revd_loadtest::interrupt;

fn main() -> ExitCode {
    let command = commands::Command::parse();
    match interrupt::handle_signals().and_then(|()| command.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
