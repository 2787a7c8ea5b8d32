//! Where the settings put a process, which tells its deployment from a copy.

use revd_replica::identity::Placement;

use super::{Config, InitialCluster};

impl Config {
    pub(crate) fn placement(&self) -> Placement {
        let own = self.initial_advertise_peer_urls.to_strings();
        if let Some(settings) = &self.self_managed {
            return Placement::new(true, settings.all_urls().collect(), own);
        }
        // A member with data does not need a valid initial cluster. The default names only itself.
        let listed = InitialCluster::parse(&self.initial_cluster).ok();
        let listed =
            listed.iter().filter(|it| self.is_initial_cluster_set || it.iter().count() > 1);
        let urls = listed.flat_map(InitialCluster::iter).flat_map(|(_, urls)| urls.to_strings());
        let mut placement = Placement::new(false, urls.collect(), own);
        placement.listen_urls = self.listen_peer_urls.to_strings();
        placement
    }
}
