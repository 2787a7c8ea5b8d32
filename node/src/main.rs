//! The `revd` binary. The command tree and the code that runs it are in [`revd::commands`].

use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    // The container image links these names to this binary.
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if ["revctl", "etcdctl", "etcdutl"].iter().any(|name| program.ends_with(name)) {
        return revd::commands::revctl();
    }
    revd_server::report_bus_errors();
    revd_net::use_builtin_name_lookup();
    revd::commands::dispatch()
}
