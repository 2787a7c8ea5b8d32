//! The `revctl` binary. The commands are in `revd-ctl`.

use std::process::ExitCode;

fn main() -> ExitCode {
    revd_ctl::main(std::env::args_os().collect())
}
