//! The behavior that every store must have. Each check starts with an empty location.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, Barrier};
use std::time::SystemTime;

use object_storage::{Error, Location, Options, Retries, Store};
use test_support::Minio;

type Check = fn(&dyn Store);

const CHECKS: &[(&str, Check)] = &[
    ("reads", reads_return_what_was_written),
    ("missing", missing_objects_are_not_found),
    ("keys", invalid_keys_are_rejected),
    ("listings", listings_are_sorted_by_key),
    ("create", one_concurrent_create_wins),
    ("uploads", uploads_appear_only_when_finished),
    ("many", listings_and_deletions_span_pages),
];

#[test]
fn a_directory_conforms() {
    let directory = tempfile::tempdir().expect("a directory");
    run_checks(|name| {
        let root = directory.path().join(name);
        std::fs::create_dir(&root).expect("created");
        open(root.to_str().expect("UTF-8"), &[])
    });
}

#[test]
fn minio_conforms() {
    let Some(minio) = Minio::start() else { return };
    run_checks(|name| open(&minio.url(&format!("a b+c/{name}")), &minio.environment()));
}

fn run_checks(open: impl Fn(&str) -> Arc<dyn Store>) {
    std::thread::scope(|scope| {
        for (name, check) in CHECKS {
            let store = open(name);
            scope.spawn(move || check(&*store));
        }
    });
}

/// Opens a store without the process's environment. A later variable overrides an earlier one.
pub fn open(location: &str, variables: &[(&str, String)]) -> Arc<dyn Store> {
    open_with(Retries::Brief, location, variables)
}

pub fn open_with(retries: Retries, location: &str, variables: &[(&str, String)]) -> Arc<dyn Store> {
    let location = Location::parse(location).expect("a location");
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), value.clone()));
    let environment: BTreeMap<_, _> = variables.collect();
    object_storage::open_with_environment(&location, &Options::default(), retries, &environment)
        .expect("complete settings")
}

pub fn keys(store: &dyn Store, directory: &str, after: Option<&str>) -> Vec<String> {
    let objects = store.list(directory, after).expect("a listing");
    objects.into_iter().map(|object| object.key).collect()
}

/// Test data whose period divides no part size, so that swapped parts are detected.
pub fn pattern(bytes: usize) -> Vec<u8> {
    let mut content = (0..251).collect::<Vec<u8>>().repeat(bytes / 251 + 1);
    content.truncate(bytes);
    content
}

fn reads_return_what_was_written(store: &dyn Store) {
    for key in ["a", "d/e/f", "odd/ä &<+>%41?#*~ x"] {
        for content in [pattern(100_000), Vec::new(), pattern(1)] {
            store.put(key, content.clone()).expect("written");
            assert_eq!(store.size(key), Ok(content.len() as u64));
            assert_eq!(store.get_range(key, 0..u64::MAX).as_ref(), Ok(&content));
            assert_eq!(store.get(key), Ok(content));
        }
        assert_eq!(keys(store, "", None), [key]);
        store.delete(&[key.to_owned()]).expect("deleted");
    }
    store
        .put("digits", b"0123456789".to_vec())
        .expect("written");
    for (range, expected) in [
        (2..5, "234"),
        (8..99, "89"),
        (3..3, ""),
        (10..11, ""),
        (50..60, ""),
    ] {
        assert_eq!(store.get_range("digits", range), Ok(expected.into()));
    }
    let object = &store.list("", None).expect("a listing")[0];
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
    assert_eq!(object.bytes, 10);
    assert!(object.modified_ms.abs_diff(now.as_millis() as i64) < 3_600_000);
}

fn missing_objects_are_not_found(store: &dyn Store) {
    assert_eq!(store.list("", None), Ok(Vec::new()));
    assert_eq!(store.list_directories("d"), Ok(Vec::new()));
    store.delete(&["d/a".to_owned()]).expect("ignored");
    store.put("d/a", vec![1]).expect("written");
    for key in ["x", "x/y", "d", "d/a/b"] {
        let missing = Error::NotFound {
            url: store.url(key),
        };
        assert_eq!(store.get(key), Err(missing.clone()));
        assert_eq!(store.get_range(key, 0..1), Err(missing.clone()));
        assert_eq!(store.get_range(key, 0..0), Err(missing.clone()));
        assert_eq!(store.size(key), Err(missing));
        store.delete(&[key.to_owned()]).expect("ignored");
    }
    assert_eq!(store.list("d/a", None), Ok(Vec::new()));
    assert_eq!(keys(store, "", None), ["d/a"]);
}

fn invalid_keys_are_rejected(store: &dyn Store) {
    store.put("kept", vec![1]).expect("written");
    for key in [
        "",
        "/a",
        "a/",
        "a//b",
        "../a",
        "a/./b",
        "a\nb",
        ".cstore-partial-a",
    ] {
        for result in [
            store.put(key, Vec::new()),
            store.create(key, Vec::new()).map(drop),
            store.get(key).map(drop),
            store.upload(key).map(drop),
            store.delete(&["kept".to_owned(), key.to_owned()]),
        ] {
            assert!(
                matches!(result, Err(Error::Failed { .. })),
                "{key}: {result:?}"
            );
        }
    }
    assert!(store.list("..", None).is_err() && store.list_directories("/").is_err());
    assert_eq!(keys(store, "", None), ["kept"]);
}

fn listings_are_sorted_by_key(store: &dyn Store) {
    let all = [
        "a-b/1", "a.x", "a/1", "a/2-x", "a/2/1", "a/2/2", "a/3", "a0/1", "b",
    ];
    for key in all.iter().rev() {
        store.put(key, Vec::new()).expect("written");
    }
    for (directory, prefix) in [
        ("", ""),
        ("a", "a/"),
        ("a/", "a/"),
        ("a/2", "a/2/"),
        ("c", "c/"),
    ] {
        for after in all
            .into_iter()
            .chain(["", "0", "a", "a/", "a/2", "a/2/", "a/2/15", "z"])
        {
            let expected = all
                .into_iter()
                .filter(|key| key.starts_with(prefix) && *key > after);
            let expected: Vec<_> = expected.collect();
            assert_eq!(
                keys(store, directory, Some(after)),
                expected,
                "{directory} {after}"
            );
        }
    }
    assert_eq!(
        store.list_directories("").expect("names"),
        ["a", "a-b", "a0"]
    );
    assert_eq!(store.list_directories("a").expect("names"), ["2"]);
    store
        .delete(&["a/2/1".to_owned(), "a/2/2".to_owned()])
        .expect("deleted");
    assert_eq!(store.list_directories("a"), Ok(Vec::new()));
}

pub fn one_concurrent_create_wins(store: &dyn Store) {
    for round in 0..10 {
        let (key, barrier) = (format!("{round}/claim"), Barrier::new(8));
        // In even rounds, all writers have the same content.
        let content = |writer: u8| vec![writer * (round % 2)];
        let claim = |writer: u8| {
            barrier.wait();
            store
                .create(&key, content(writer))
                .expect("decided")
                .then_some(writer)
        };
        let winners: Vec<u8> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..8).map(|n| scope.spawn(move || claim(n))).collect();
            threads
                .into_iter()
                .filter_map(|it| it.join().expect("no panic"))
                .collect()
        });
        assert_eq!(winners.len(), 1, "{winners:?}");
        assert_eq!(store.get(&key), Ok(content(winners[0])));
    }
}

fn uploads_appear_only_when_finished(store: &dyn Store) {
    let mut aborted = store.upload("aborted/a").expect("started");
    aborted.write_all(&pattern(9 << 20)).expect("written");
    drop(aborted);
    for bytes in [0, 8 << 20, (16 << 20) + 1] {
        let content = pattern(bytes);
        let mut upload = store.upload("d/a").expect("started");
        for chunk in content.chunks(1_000_003) {
            upload.write_all(chunk).expect("written");
        }
        upload.flush().expect("flushed");
        assert_eq!(store.list("", None), Ok(Vec::new()));
        assert_eq!(store.list_directories(""), Ok(Vec::new()));
        upload.finish().expect("finished");
        assert!(store.get("d/a") == Ok(content), "{bytes} bytes");
        store.delete(&["d/a".to_owned()]).expect("deleted");
    }
}

fn listings_and_deletions_span_pages(store: &dyn Store) {
    let all: Vec<String> = (0..1010).map(|n| format!("d/{n:04}")).collect();
    std::thread::scope(|scope| {
        for share in all.chunks(128) {
            scope.spawn(move || {
                for key in share {
                    store.put(key, Vec::new()).expect("written");
                }
            });
        }
    });
    assert_eq!(keys(store, "d", None), all);
    assert_eq!(keys(store, "d", Some("d/0002")), all[3..]);
    store.delete(&all[1..]).expect("deleted");
    assert_eq!(keys(store, "", None), all[..1]);
}
