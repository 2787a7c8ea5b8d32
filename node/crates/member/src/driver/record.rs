//! Keeps the data directory's [`Record`] on disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::{Disk, Error};
use revd_net::url::Urls;
use revd_replica::identity::{Addresses, Opening, Record};
use revd_replica::{Consensus, Machine, Report};

use crate::config::MemberConfig;
use crate::peer::{Deployment, Origin, random};
use crate::waiting;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct RecordFile {
    deployment: Deployment,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    retry_at: Option<Instant>,
}

impl RecordFile {
    pub(super) fn new(deployment: &Deployment, disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { deployment: deployment.clone(), disk, dir: dir.to_owned(), retry_at: None }
    }

    /// Reads and updates the record of a member that has just been opened, and gives it to the
    /// deployment.
    pub(super) fn open(
        mut self,
        consensus: &Consensus,
        machine: &Machine,
        origin: Option<Origin>,
        report: &Report,
        config: &MemberConfig,
    ) -> Result<Self, Error> {
        let (status, stored) = (consensus.status(), Record::load(&*self.disk, &self.dir)?);
        let (members, mut opening) = (machine.members(), Opening::default());
        (opening.term, opening.generation) = (status.term.0, members.generation());
        opening.is_restored = Origin::has_data(origin);
        opening.is_forced = config.options.force_new_cluster;
        opening.has_force_flag = config.has_force_flag;
        opening.is_founder = report.is_new && origin == Some(Origin::Empty);
        opening.listed = Addresses::of(members.iter().flat_map(|member| &member.peer_urls));
        opening.random = random();
        let placement = self.deployment.admission().placement().clone();
        let seems_moved =
            |record: &Record| stored.is_some() && record.is_new_since(stored.as_ref());
        let mut record = Record::open(stored.clone(), &placement, &opening);
        // Other starts need no DNS lookup.
        if let Some(own) =
            members.get(status.id.0).filter(|_| seems_moved(&record) && !placement.is_self_managed)
        {
            let urls = [&placement.own_urls, &placement.listen_urls];
            opening.is_at_listed_address = urls.iter().any(|it| share_address(&own.peer_urls, it));
            record = Record::open(stored.clone(), &placement, &opening);
        }
        self.deployment.update(|admission| admission.open(status.id.0, record, stored));
        if self.deployment.admission().has_just_moved() && !consensus.is_lone() {
            let is_only_voter = consensus.configuration().voters() == [status.id];
            tracing::warn!("{}", waiting::after_move(status.id.0, &placement, is_only_voter));
        }
        self.maintain(consensus, machine, Instant::now());
        Ok(self)
    }

    /// Stores the record if it has changed. It guards against an operator's mistakes, so a failure
    /// must not stop the member.
    pub(super) fn maintain(&mut self, consensus: &Consensus, machine: &Machine, now: Instant) {
        let (term, applied_term) = (consensus.status().term.0, machine.applied().term.0);
        let is_due = self.retry_at.is_none_or(|at| now >= at);
        let changed =
            self.deployment.admission().maintain(term, applied_term).filter(|_| is_due).cloned();
        let Some(record) = changed else { return };
        match record.store(&*self.disk, &self.dir) {
            Ok(()) => self.deployment.admission().on_stored(record),
            Err(error) => {
                if self.retry_at.replace(now + RETRY_INTERVAL).is_none() {
                    tracing::warn!(%error, "cannot save the incarnations of the members; retrying");
                }
            }
        }
    }
}

fn share_address(listed: &[String], own: &[String]) -> bool {
    let [listed, own] = [listed, own].map(|urls| Urls::parse(&urls.join(",")).unwrap_or_default());
    own.iter().any(|url| listed.has_endpoint(url) == Ok(true))
}
