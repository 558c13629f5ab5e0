//! What the directory store leaves on the file system.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use object_storage::{Error, Store};

use crate::conformance::{keys, open};

fn store_in(path: &Path) -> Arc<dyn Store> {
    open(path.to_str().expect("UTF-8"), &[])
}

#[test]
fn the_root_must_exist_and_written_files_are_owner_only() {
    let directory = tempfile::tempdir().expect("a directory");
    let root = directory.path().join("root");
    let store = store_in(&root);
    fs::create_dir(&root).expect("created");
    let upload = store.upload("d/a").expect("started");
    fs::remove_dir_all(&root).expect("removed");
    let expected = format!("the directory {} does not exist; create it", root.display());
    for result in [
        upload.finish(),
        store.list("", None).map(drop),
        store.list_directories("d").map(drop),
        store.get("d/a").map(drop),
        store.put("d/a", vec![1]),
        store.upload("d/a").map(drop),
        store.delete(&["d/a".to_owned()]),
    ] {
        let Err(Error::Failed { cause, .. }) = result else {
            panic!("{result:?}")
        };
        assert!(cause.starts_with(&expected), "{cause}");
    }
    fs::create_dir(&root).expect("it was not created");
    store.put("d/a", vec![1]).expect("written");
    for (path, mode) in [("d", 0o700), ("d/a", 0o600)] {
        let permissions = fs::metadata(root.join(path)).expect("exists").permissions();
        assert_eq!(permissions.mode() & 0o777, mode, "{path}");
    }
}

#[test]
fn temporary_files_are_hidden_and_stale_ones_are_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name| directory.path().join(name);
    for name in [".cstore-partial-old", "old"] {
        let file = File::create(path(name)).expect("created");
        file.set_modified(SystemTime::UNIX_EPOCH).expect("changed");
    }
    File::create(path(".cstore-partial-new")).expect("created");
    fs::create_dir_all(path("empty/too")).expect("created");
    let store = store_in(directory.path());
    assert_eq!(keys(&*store, "", None), ["old"]);
    assert_eq!(store.list_directories(""), Ok(Vec::new()));
    drop(store.upload("a").expect("started"));
    assert_eq!(store.create("old", vec![1]), Ok(false));
    assert!(!path(".cstore-partial-old").exists() && path(".cstore-partial-new").exists());
    assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 3);
}

#[test]
fn removing_empty_directories_does_not_fail_a_concurrent_put() {
    let directory = tempfile::tempdir().expect("a directory");
    std::thread::scope(|scope| {
        for writer in 0..4 {
            let (store, key) = (store_in(directory.path()), [format!("a/b/c/{writer}")]);
            scope.spawn(move || {
                for _ in 0..100 {
                    store.put(&key[0], vec![1]).expect("written");
                    assert!(keys(&*store, "", None).contains(&key[0]));
                    store.delete(&key).expect("deleted");
                }
            });
        }
    });
    assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 0);
}

#[test]
fn a_file_in_place_of_the_directory_is_not_an_empty_store() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let store = store_in(file.path());
    for result in [
        store.list("", None).map(drop),
        store.get("a").map(drop),
        store.put("a", vec![]),
    ] {
        let Err(Error::Failed { cause, .. }) = result else {
            panic!("{result:?}")
        };
        assert!(cause.to_lowercase().contains("not a directory"), "{cause}");
    }
}
