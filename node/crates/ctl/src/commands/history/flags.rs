//! The flags that `history`, `diff` and `undo` share.

use revd_admin::kubernetes::Secrets;

use crate::output::Output;

// Users of etcdctl add `--prefix` out of habit. `--prefix=false` is rejected, because the command
// would cover more keys than the user expects.
#[derive(clap::Args)]
pub(super) struct PrefixFlag {
    /// Has no effect, because the argument is always a prefix
    #[arg(long = "prefix", hide = true, requires = "prefix", value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = ["true"])]
    _is_prefix: Option<String>,
}

#[derive(Clone, Copy, clap::Args)]
pub(super) struct ObjectFlags {
    /// Show changes to Kubernetes objects as YAML
    #[arg(long, default_value_t = true)]
    yaml: bool,
    /// Show the data of Kubernetes Secrets
    #[arg(long)]
    show_secrets: bool,
}

impl ObjectFlags {
    pub(super) fn apply(self, out: &mut Output) {
        out.objects = (self.yaml && !out.hex).then_some(Secrets::shown_if(self.show_secrets));
        out.hides_secrets = !self.show_secrets;
    }
}
