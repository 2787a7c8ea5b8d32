//! Tests that a failed `revctl snapshot save` leaves no partial file.

use super::*;
use crate::support;
use crate::support::cluster::put;

#[tokio::test]
async fn a_failed_backup_leaves_no_partial_file() {
    let (mut cluster, dir) = (follow(1, &[""; 0]).await, scratch());
    put(&mut cluster.kv(0).await, "large", &"v".repeat(1_000_000)).await.unwrap();
    let names = || std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());

    std::fs::create_dir(dir.path().join("backup.db")).unwrap();
    let line = format!("snapshot save {}/backup.db", dir.path().display());
    fails_with(&cluster, &line, "no snapshot was saved").await;
    assert_eq!(names().collect::<Vec<_>>(), ["backup.db"]);

    // A file size limit makes the write fail, as a full disk would.
    let mut limited = support::command("sh");
    limited.args([
        "-c",
        r#"trap '' XFSZ; ulimit -f 100; exec "$@""#,
        "sh",
        env!("CARGO_BIN_EXE_revctl"),
    ]);
    limited.args(["snapshot", "save", "other.db", "--endpoints", &cluster.client_urls()[0]]);
    limited.current_dir(dir.path());
    assert!(run(limited).await.unwrap_err().contains("File too large"));
    assert_eq!(names().collect::<Vec<_>>(), ["backup.db"]);
}
