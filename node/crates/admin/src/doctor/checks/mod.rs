//! Turns observations into findings. The checks are pure functions.
//!
//! Their thresholds are listed in `docs/guides/doctor.md`. They are wide enough that a busy cluster
//! on a slow machine has no findings.

mod availability;
mod machines;
mod recovery;
mod storage;

use super::observation::{Cluster, Member, Observed};

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grade {
    /// There is nothing to check, such as certificates without TLS.
    NotApplicable,
    /// Nothing was found.
    Passed,
    /// Nothing was found, but at least a part of the check could not run.
    Skipped,
    /// A problem needs attention.
    Warning,
    /// A problem endangers the data or its availability now.
    Critical,
}

impl Grade {
    /// The name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotApplicable => "not applicable",
            Self::Passed => "passed",
            Self::Skipped => "skipped",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// The exit code of `revctl doctor`. etcdctl's codes mean that the command itself failed.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::NotApplicable | Self::Passed => 0,
            Self::Skipped => 10,
            Self::Warning => 11,
            Self::Critical => 12,
        }
    }
}

/// A problem that a check has found.
pub struct Finding {
    /// A warning, or critical.
    pub severity: Grade,
    /// What is wrong.
    pub problem: String,
    /// The observations that show it.
    pub evidence: String,
    /// What to do.
    pub remedy: String,
}

/// A part of a check that could not run.
#[derive(PartialEq, Eq)]
pub struct Skip {
    /// The name of the member, or `None` for the whole cluster.
    pub member: Option<String>,
    /// Why it could not run.
    pub reason: String,
}

/// What one check has found.
pub struct Verdict {
    /// The name of the check.
    pub check: &'static str,
    /// The problems.
    pub findings: Vec<Finding>,
    /// The parts that could not run.
    pub skips: Vec<Skip>,
    is_applicable: bool,
}

type Check = fn(&Cluster, &mut Verdict);

const CHECKS: [(&str, Check); 15] = [
    ("members", availability::members),
    ("quorum", availability::quorum),
    ("fault-tolerance", availability::fault_tolerance),
    ("lag", availability::lag),
    ("alarms", storage::alarms),
    ("quota", storage::quota),
    ("compaction", storage::compaction),
    ("hashes", storage::hashes),
    ("archive", storage::archive),
    ("disk", machines::disk),
    ("clocks", machines::clocks),
    ("versions", machines::versions),
    ("configuration", machines::configuration),
    ("certificates", machines::certificates),
    ("authentication", machines::authentication),
];

/// Runs all checks.
pub fn run(cluster: &Cluster) -> Vec<Verdict> {
    run_selected(cluster, |_| true)
}

/// Omits the check `hashes`, for which each member has to read all its data.
pub fn run_without_hashes(cluster: &Cluster) -> Vec<Verdict> {
    run_selected(cluster, |check| check != "hashes")
}

fn run_selected(cluster: &Cluster, is_selected: fn(&str) -> bool) -> Vec<Verdict> {
    let run = |(check, function): (&'static str, Check)| {
        let mut verdict =
            Verdict { check, findings: Vec::new(), skips: Vec::new(), is_applicable: true };
        function(cluster, &mut verdict);
        // Without the list, there may be members that were not examined. Alarms and the leader
        // are the same for all.
        if let (Err(why), false) = (&cluster.member_list, ["quorum", "alarms"].contains(&check)) {
            verdict.skip(None, format!("the member list is unknown: {why}"));
        }
        verdict
    };
    CHECKS.into_iter().filter(|(check, _)| is_selected(check)).map(run).collect()
}

impl Verdict {
    /// The result of the check as a whole.
    pub fn grade(&self) -> Grade {
        match self.findings.iter().map(|finding| finding.severity).max() {
            Some(severity) => severity,
            None if !self.skips.is_empty() => Grade::Skipped,
            None if self.is_applicable => Grade::Passed,
            None => Grade::NotApplicable,
        }
    }

    fn report(&mut self, severity: Grade, problem: String, evidence: String, remedy: String) {
        self.findings.push(Finding { severity, problem, evidence, remedy });
    }

    fn skip(&mut self, member: Option<&Member>, reason: impl Into<String>) {
        self.skips.push(Skip { member: member.map(Member::name), reason: reason.into() });
    }

    /// Reads something of each member, and records a skip for each member that lacks it.
    fn gather<'a, T>(
        &mut self,
        cluster: &'a Cluster,
        read: impl Fn(&'a Member) -> Observed<T>,
    ) -> Vec<(&'a Member, T)> {
        let mut found = Vec::new();
        for member in &cluster.members {
            match read(member) {
                Ok(value) => found.push((member, value)),
                Err(why) => self.skip(Some(member), why),
            }
        }
        found
    }
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().collect::<Vec<_>>().join(", ")
}
