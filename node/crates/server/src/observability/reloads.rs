//! The result of the last reload of the configuration file, which belongs to the whole process.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use revd_member::metric::{Family, Value};

static HAS_FAILED: AtomicBool = AtomicBool::new(false);
static PENDING: AtomicU32 = AtomicU32::new(0);

/// Records how many changed settings wait for a restart, or with `None` that a reload has failed.
pub fn report_reload(pending: Option<u32>) {
    pending.inspect(|pending| PENDING.store(*pending, Relaxed));
    HAS_FAILED.store(pending.is_none(), Relaxed);
}

pub(crate) fn families() -> [Family; 2] {
    let gauge =
        |name, help, value| Family { name, help, rows: vec![(String::new(), Value::Gauge(value))] };
    [
        gauge(
            "revd_config_last_reload_successful",
            "0 if the last reload has rejected the configuration file.",
            i64::from(!HAS_FAILED.load(Relaxed)),
        ),
        gauge(
            "revd_config_settings_pending_restart",
            "Settings in the reloaded configuration file that take effect only at a restart.",
            i64::from(PENDING.load(Relaxed)),
        ),
    ]
}
