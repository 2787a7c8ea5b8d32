//! The released options, and the methods that enabled further ones after the start.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use revd_net::tls::Dialler;

use crate::auto_compaction::AutoCompaction;
use crate::handle::Request;
use crate::{Handle, MemberConfig};

/// Defines [`Options`] and its conversions from each field's name, type and new name.
macro_rules! options {
    ($($old:ident: $type:ty => $new:ident,)+) => {
        #[deprecated(note = "use `MemberConfig`")]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Options {
            $(pub $old: $type,)+
        }

        impl From<Options> for MemberConfig {
            fn from(options: Options) -> Self {
                Self { $($new: options.$old,)+ ..Self::default() }
            }
        }

        impl From<MemberConfig> for Options {
            fn from(config: MemberConfig) -> Self {
                Self { $($old: config.$new,)+ }
            }
        }
    };
}

options! {
    name: String => name,
    version: String => version,
    peer_urls: Vec<String> => peer_urls,
    client_urls: Vec<String> => client_urls,
    heartbeat_interval: u32 => heartbeat_interval,
    election_timeout: u32 => election_timeout,
    max_request_bytes: u32 => max_request_bytes,
    quota_backend_bytes: i64 => quota_backend_bytes,
    catch_up_entries: u32 => catch_up_entries,
    warning_apply: Duration => slow_apply_threshold,
    auto_compaction: AutoCompaction => auto_compaction,
    lease_checkpoint: bool => lease_checkpoint,
    strict_reconfig_check: bool => strict_reconfig_check,
    max_learners: u32 => max_learners,
    promote_learners: bool => promote_learners,
    hand_over_if_slow: bool => transfer_leadership_if_slow,
    force_new_cluster: bool => force_new_cluster,
    checkpoint_entries: u32 => checkpoint_entries,
    pre_vote: bool => pre_vote,
    comparison_interval: Duration => consistency_check_interval,
    compaction_batch: u32 => compaction_batch,
    compaction_pause: Duration => compaction_pause,
    without_sync: bool => no_sync,
    dialler: Dialler => dialler,
}

impl Default for Options {
    fn default() -> Self {
        MemberConfig::default().into()
    }
}

impl Options {
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        MemberConfig::from(self.clone()).quota()
    }

    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        MemberConfig::from(self.clone()).request_timeout()
    }
}

/// [`Handle::options`] returns a reference, so the member has to own the converted value.
#[derive(Default)]
pub(crate) struct OptionsCache(OnceLock<Options>);

#[doc(hidden)]
impl Handle {
    #[deprecated(note = "use `member_config`")]
    pub fn options(&self) -> &Options {
        self.shared.compat.0.get_or_init(|| self.member_config().clone().into())
    }

    #[deprecated(note = "use `member_config`")]
    pub fn config(&self) -> &Options {
        self.options()
    }

    #[deprecated(note = "use `MemberConfig::fast_failover`")]
    pub fn enable_fast_failover(&self) {
        self.shared.has_fast_failover.store(true, Relaxed);
        configure(self, |config| config.fast_failover = true);
    }

    #[deprecated(note = "use `MemberConfig::initial_election_tick_advance`")]
    pub fn advance_first_election(&self) {
        configure(self, |config| config.initial_election_tick_advance = true);
    }

    #[deprecated(note = "use `MemberConfig::recover_lost_entries`")]
    pub fn recover_if_old_copy(&self) {
        configure(self, |config| config.recover_lost_entries = true);
    }
}

fn configure(handle: &Handle, change: fn(&mut revd_replica::internal::Config)) {
    // Fails only if the member is stopping.
    let _ = handle.shared.inbox.push_urgent(Request::Configure(Box::new(change)));
}
