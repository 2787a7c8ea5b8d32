//! The `revd` binary. The command tree and the code that runs it are in [`revd::commands`].

use std::process::ExitCode;

fn main() -> ExitCode {
    revd_server::report_bus_errors();
    revd_server::use_builtin_name_lookup();
    revd_server::config::name_flags_in_errors();
    revd::commands::dispatch()
}
