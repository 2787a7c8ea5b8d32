//! The flags with which `get` and `watch` show Kubernetes objects. etcdctl prints their bytes.

use revd_admin::kubernetes::Secrets;

use crate::failure::{Failure, Outcome};
use crate::output::terminal::note;
use crate::output::{Format, Output};

#[derive(clap::Args)]
pub(super) struct ObjectFlags {
    /// Show Kubernetes objects as YAML, and name the key of encrypted ones; needs -w simple
    #[arg(long)]
    yaml: bool,
    /// With --yaml, show the data of Kubernetes Secrets
    #[arg(long)]
    show_secrets: bool,
}

impl ObjectFlags {
    pub(super) fn apply(&self, out: &mut Output) -> Outcome {
        if self.show_secrets && !self.yaml {
            return Err(Failure::bad_arguments("--show-secrets needs --yaml"));
        }
        if self.yaml && (out.format != Format::Simple || out.hex) {
            return Err(Failure::bad_arguments("--yaml needs --write-out=simple, and no --hex"));
        }
        out.objects = self.yaml.then_some(Secrets::shown_if(self.show_secrets));
        Ok(())
    }

    /// For a line of `txn` or `watch --interactive`.
    pub(super) fn warn_if_set(&self) {
        if self.yaml || self.show_secrets {
            note("Warning: --yaml and --show-secrets are ignored on a line of standard input");
        }
    }
}
