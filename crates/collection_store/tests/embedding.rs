//! The library inside a host process: its resources, threads and failures.

use std::path::{Path, PathBuf};
use std::time::Duration;

use collection_store::{Bson, Database, Document, Error, Isolation, Result, doc};

use crate::{TEST_TIMEOUT, ids, open};

fn entries(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let listed = std::fs::read_dir(directory).expect("readable");
    listed.flatten().map(|entry| entry.path()).collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let expand = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    entries(directory).into_iter().flat_map(expand).collect()
}

/// The test re-executes itself in a child process, because it inspects process-wide state.
#[test]
#[cfg(target_os = "linux")]
fn it_opens_no_socket_installs_no_hook_and_leaves_nothing_behind() -> Result<()> {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use crate::wait_until;

    const IS_CHILD: &str = "COLLECTION_STORE_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_none() {
        let name = std::thread::current().name().expect("named").to_owned();
        let mut child = std::process::Command::new(std::env::current_exe().expect("known"));
        let output = child.args(["--exact", &name]).env(IS_CHILD, "1").output();
        let output = output.expect("it starts");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("1 passed"), "{output:?}");
        return Ok(());
    }
    let descriptors = || {
        let links = entries("/proc/self/fd").into_iter();
        let targets = links.filter_map(|link| std::fs::read_link(link).ok());
        targets.collect::<Vec<_>>()
    };
    let sockets = || {
        let is_socket = |it: &&PathBuf| it.to_string_lossy().starts_with("socket:");
        descriptors().iter().filter(is_socket).count()
    };
    let threads = || entries("/proc/self/task").len();
    let before = (sockets(), threads(), descriptors().len());
    let panics = Arc::new(AtomicUsize::new(0));
    let (counted, default_hook) = (panics.clone(), std::panic::take_hook());
    let hook: Box<dyn Fn(&std::panic::PanicHookInfo<'_>) + Send + Sync> = Box::new(move |panic| {
        counted.fetch_add(1, Ordering::Relaxed);
        default_hook(panic);
    });
    let address = std::ptr::from_ref(&*hook).addr();
    std::panic::set_hook(hook);

    let (_directory, database) = open();
    database.transaction(|it| it.collection("items").insert_one(&doc! {}))?;
    assert_eq!(sockets(), before.0);
    assert!(threads() > before.1);
    drop(database);
    // A joined thread can stay in /proc for a moment.
    wait_until(|| threads() == before.1);
    assert_eq!(descriptors().len(), before.2, "{:?}", descriptors());
    assert_eq!(
        std::ptr::from_ref(&*std::panic::take_hook()).addr(),
        address
    );
    assert_eq!(panics.load(Ordering::Relaxed), 0);
    Ok(())
}

#[test]
fn the_last_handle_unlocks_the_directory() -> Result<()> {
    let (directory, database) = open();
    let items = database.collection::<Document>("items");
    drop(database);
    items.insert_one(&doc! { "_id": 1 })?;
    let second = Database::open(directory.path());
    assert!(matches!(second, Err(Error::Locked { .. })), "{second:?}");
    drop(items);
    let database = Database::open(directory.path())?;
    assert_eq!(ids(&database.collection("items")), [1]);
    Ok(())
}

#[test]
fn close_invalidates_all_handles() -> Result<()> {
    let (directory, database) = open();
    let items = database.collection::<Document>("items");
    items.insert_one(&doc! { "_id": 1 })?;
    let mut cursor = items.find(doc! {}).run()?;
    let transaction = database.begin(Isolation::Snapshot)?;
    items.within(&transaction).delete_one(doc! {})?;
    database.close()?;
    let reopened = Database::open(directory.path())?;
    assert!(matches!(items.count(doc! {}), Err(Error::Closed)));
    assert!(matches!(cursor.next(), Some(Err(Error::Closed))));
    assert!(matches!(transaction.commit(), Err(Error::Closed)));
    assert_eq!(ids(&reopened.collection("items")), [1]);
    Ok(())
}

#[test]
fn a_directory_with_other_files_is_rejected() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("notes.txt"), "").expect("written");
    let opened = Database::open(directory.path());
    assert!(matches!(opened, Err(Error::Open(_))), "{opened:?}");
    assert_eq!(entries(directory.path()).len(), 1);
}

#[test]
fn a_storage_fault_is_returned_and_poisons_the_database() -> Result<()> {
    let (directory, database) = open();
    let items = database.collection::<Document>("items");
    // With a file in place of the engine's directory, the next flush fails.
    let [engine, moved] = ["engine", "moved"].map(|name| directory.path().join(name));
    std::fs::rename(&engine, &moved).expect("moved");
    std::fs::write(&engine, "").expect("written");
    let large = doc! { "text": "x".repeat(1 << 20) };
    let fault = (0..200).find_map(|written| Some((written, items.insert_one(&large).err()?)));
    let Some((acknowledged, Error::Storage(_))) = fault else {
        panic!("{fault:?}");
    };
    assert!(matches!(items.count(doc! {}), Err(Error::Storage(_))));
    assert!(matches!(database.close(), Err(Error::Storage(_))));

    std::fs::remove_file(&engine).expect("removed");
    std::fs::rename(&moved, &engine).expect("moved");
    let reopened = Database::open(directory.path())?;
    assert!(reopened.collection::<Document>("items").count(doc! {})? >= acknowledged);
    Ok(())
}

#[test]
fn corruption_is_an_error() -> Result<()> {
    let (directory, database) = open();
    database.collection("items").insert_one(&doc! {})?;
    database.close()?;
    let parts = ["wal", "engine"].map(|part| files(&directory.path().join(part)));
    for file in parts.concat() {
        let bytes = std::fs::read(&file).expect("readable");
        std::fs::write(file, bytes.iter().map(|it| !it).collect::<Vec<_>>()).expect("written");
    }
    let opened = Database::open(directory.path());
    assert!(matches!(opened, Err(Error::Corrupt(_))), "{opened:?}");
    Ok(())
}

/// Makes every kind of blocking call. The number of calls exceeds tokio's cooperative scheduling
/// budget of 128, which must not stall them.
fn use_every_kind_of_call() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    let mut stream = items.watch().run()?;
    for id in 0..70 {
        items.insert_one(&doc! { "_id": id })?;
        database.transaction(|it| items.within(it).delete_one(doc! { "_id": id }))?;
    }
    items.aggregate::<Document>([doc! { "$out": "copy" }])?;
    assert_eq!(stream.by_ref().take(140).flatten().count(), 140);
    assert!(stream.next_timeout(Duration::from_millis(10))?.is_none());
    Ok(())
}

#[test]
fn it_works_inside_tokio_runtimes() -> Result<()> {
    use tokio::runtime::Builder;
    let (sender, receiver) = std::sync::mpsc::channel();
    for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        let sender = sender.clone();
        std::thread::spawn(move || {
            let runtime = builder.worker_threads(1).build().expect("a runtime");
            sender.send(runtime.block_on(async {
                use_every_kind_of_call()?;
                let task = tokio::spawn(async { use_every_kind_of_call() });
                task.await.expect("no panic")?;
                let task = tokio::task::spawn_blocking(use_every_kind_of_call);
                task.await.expect("no panic")
            }))
        });
    }
    drop(sender);
    (0..2).try_for_each(|_| {
        receiver
            .recv_timeout(2 * TEST_TIMEOUT)
            .expect("no deadlock")
    })
}

/// Wraps `innermost` in `depth` levels. Avoids `doc!`, which would copy the nested value
/// recursively.
fn nest(depth: usize, innermost: Document, wrap: fn(Bson) -> (&'static str, Bson)) -> Document {
    (0..depth).fold(innermost, |inner, _| {
        let (name, value) = wrap(Bson::Document(inner));
        Document::from_iter([(name.to_owned(), value)])
    })
}

#[test]
fn deep_input_does_not_overflow_a_small_stack() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    let deep = nest(95, doc! { "n": 1 }, |inner| ("a", inner));
    let and = |depth| nest(depth, doc! { "_id": 1 }, |it| ("$and", vec![it].into()));
    let negated = nest(150, doc! { "$literal": true }, |inner| ("$not", inner));
    let pipeline = vec![doc! { "$addFields": { "b": negated } }; 200];
    let (filter, too_deep) = (and(45), and(100_000));
    let run = || {
        items.insert_one(&doc! { "_id": 1 })?;
        items.replace_one(filter.clone(), &deep)?;
        assert!(items.find_one(filter)?.is_some());
        assert_eq!(items.aggregate::<Document>(pipeline)?.flatten().count(), 1);
        assert!(matches!(items.count(too_deep), Err(Error::Rejected(_))));
        Ok(())
    };
    std::thread::scope(|scope| {
        let small = std::thread::Builder::new().stack_size(128 << 10);
        let thread = small.spawn_scoped(scope, run).expect("spawned");
        thread.join().expect("no panic")
    })
}

#[test]
fn a_path_of_a_million_components_is_rejected() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    items.insert_one(&doc! { "_id": 1 })?;
    let fields = doc! { vec!["a"; 1_000_000].join("."): 1 };
    let found = items
        .find(doc! {})
        .projection::<Document>(fields.clone())
        .run();
    assert!(matches!(found, Err(Error::Rejected(_))));
    let aggregated = items.aggregate::<Document>(vec![doc! { "$set": fields }]);
    assert!(matches!(aggregated, Err(Error::Rejected(_))));
    Ok(())
}
