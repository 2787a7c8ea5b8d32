//! The `revctl` binary. The commands are in `revd-ctl`.

use std::process::ExitCode;

fn main() -> ExitCode {
    revd::commands::revctl()
}
