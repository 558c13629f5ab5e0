//! Files that can hold password hashes are accessible to their owner only.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use bson::doc;
use end_to_end::{Cluster, cstore};

/// Returns the number of files checked.
fn assert_private(path: &Path) -> usize {
    let mode = path.metadata().expect("it exists").permissions().mode();
    assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
    if !path.is_dir() {
        return 1;
    }
    let entries = path.read_dir().expect("readable");
    entries
        .map(|entry| assert_private(&entry.expect("readable").path()))
        .sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_archives_backups_and_dumps_are_private() {
    let scratch = tempfile::tempdir().expect("a directory");
    let paths = ["archive", "backup", "dump", "restored"]
        .map(|name| scratch.path().join(name).display().to_string());
    let [archive, backup, dump, restored] = &paths;
    let mut cluster = Cluster::start_with(1, &["--archive-dir", archive]).await;
    let things = cluster.client().await.database("test").collection("things");
    things.insert_one(doc! {}).await.expect("inserted");
    cluster.cstore(&["backup", "--out", backup]).await;
    cluster.cstore(&["dump", "--out", dump]).await;
    assert!(cluster.stop(0));
    let restore = Command::new(cstore())
        .args(["restore", "--from", backup, "--data-dir", restored])
        .output();
    assert!(restore.expect("cstore runs").status.success());

    for path in paths.iter().map(Path::new).chain([cluster.data_dir(0)]) {
        assert!(assert_private(path) > 0, "{} is empty", path.display());
    }
}
