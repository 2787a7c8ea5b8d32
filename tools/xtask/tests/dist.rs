//! Runs `cargo xtask dist`, and the scripts in `deploy/tests` on its output. The full tier
//! packages the binaries that the tests were built with; the long tier builds the release.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use revd_requires::requires;

const XTASK: &str = env!("CARGO_BIN_EXE_xtask");

static FROM_TEST_BINARIES: LazyLock<PathBuf> = LazyLock::new(|| {
    let binaries = Path::new(XTASK).parent().expect("xtask is in the build directory");
    dist("dist-test", &["--binaries", &binaries.to_string_lossy()])
});

static RELEASE: LazyLock<PathBuf> = LazyLock::new(|| dist("dist-release", &[]));

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?} failed:\n{text}");
    println!("{text}");
}

fn dist(name: &str, options: &[&str]) -> PathBuf {
    let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    if out.exists() {
        std::fs::remove_dir_all(&out).expect("the output of the last run can be removed");
    }
    succeeds(Command::new(XTASK).args(["dist", "--out"]).arg(&out).args(options));
    out
}

fn check(script: &str, files: &Path) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/tests").join(script);
    succeeds(Command::new(script).arg(files));
}

#[requires(packaging, systemd)]
#[test]
fn the_tarballs_and_packages_have_the_right_files() {
    check("contents", &FROM_TEST_BINARIES);
}

#[requires(packaging, curl, openssl, containers)]
#[test]
fn the_image_runs_for_kubeadm_and_vitess_as_any_user() {
    check("image", &FROM_TEST_BINARIES);
}

#[requires(packaging)]
#[test]
fn a_failed_run_leaves_no_files_and_an_earlier_one_is_not_overwritten() {
    let (out, empty) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let error = || {
        let mut xtask = Command::new(XTASK);
        xtask.args(["dist", "--out"]).arg(out.path()).arg("--binaries").arg(empty.path());
        let output = xtask.output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(error().contains("/revd': No such file"), "{}", error());
    assert_eq!(std::fs::read_dir(out.path()).unwrap().count(), 0);
    std::fs::write(out.path().join("SHA256SUMS"), "").unwrap();
    assert!(error().contains("is not empty"), "{}", error());
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_has_the_right_files() {
    check("contents", &RELEASE);
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_image_runs() {
    check("image", &RELEASE);
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_passes_the_linters() {
    check("lint", &RELEASE);
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_looks_up_names_in_an_empty_root() {
    check("name-lookup", &RELEASE);
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_runs_on_arm64() {
    check("arm64", &RELEASE);
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_installs_in_a_clean_debian_system() {
    check("install", &RELEASE);
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_is_reproducible() {
    check("reproducible", &RELEASE);
}

#[requires(packaging, release_checks, containers)]
#[test]
#[ignore = "long tier: cargo xtask long dist"]
fn the_release_can_be_installed_with_cargo() {
    check("cargo-install", &RELEASE);
}

mod chart {
    use super::{FROM_TEST_BINARIES, check, requires};

    #[requires(packaging, helm, promtool)]
    #[test]
    fn each_option_renders_a_valid_configuration() {
        check("chart", &FROM_TEST_BINARIES);
    }

    #[requires(packaging, helm)]
    #[test]
    fn each_value_of_bitnamis_chart_is_honoured_rejected_or_reported() {
        check("chart-values", &FROM_TEST_BINARIES);
    }

    #[requires(packaging, helm)]
    #[test]
    fn an_upgrade_keeps_the_quorum_or_is_rejected_with_the_steps() {
        check("chart-upgrade", &FROM_TEST_BINARIES);
    }

    #[requires(packaging, helm, curl, openssl, containers, network_namespaces)]
    #[test]
    #[ignore = "long tier: cargo xtask long chart"]
    fn the_pods_run_as_any_user_and_roll_to_other_security_settings() {
        check("chart-security", &FROM_TEST_BINARIES);
    }

    #[requires(packaging, helm, curl, openssl, containers, network_namespaces)]
    #[test]
    #[ignore = "long tier: cargo xtask long chart"]
    fn restarts_resizing_and_lost_volumes_need_no_operator() {
        check("chart-lifecycle", &FROM_TEST_BINARIES);
    }

    #[requires(packaging, helm, curl, openssl, containers, network_namespaces)]
    #[test]
    #[ignore = "long tier: cargo xtask long chart"]
    fn a_cluster_recovers_from_a_lost_quorum_and_from_a_snapshot() {
        check("chart-recovery", &FROM_TEST_BINARIES);
    }

    #[requires(packaging, helm, curl, newest_etcd, containers, network_namespaces)]
    #[test]
    #[ignore = "long tier: cargo xtask long chart"]
    fn the_pods_start_on_the_volumes_of_etcd() {
        check("chart-bitnami", &FROM_TEST_BINARIES);
    }

    #[requires(packaging, helm, kubernetes, containers)]
    #[test]
    #[ignore = "long tier: cargo xtask long chart"]
    fn an_api_server_on_revd_admits_the_chart_as_restricted() {
        check("chart-apiserver", &FROM_TEST_BINARIES);
    }
}
