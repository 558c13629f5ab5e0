//! What the host does to a member: a low open-files limit, short writes, hard-linked copies, and
//! files that other programs leave in its directories.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use bson::{Document, doc};
use end_to_end::program::{succeeds, text};
use end_to_end::{Cluster, cstore};
use futures_util::TryStreamExt;
use mongodb::Client;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Killed when dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the only member again, from a shell that first runs `setup`.
async fn restart_after(cluster: &mut Cluster, setup: &str) -> Running {
    assert!(cluster.stop(0));
    let mut command = Command::new("sh");
    command.args([
        "-c",
        &format!("{setup} && exec \"$@\""),
        "sh",
        text(cstore()),
    ]);
    command.args(["serve", "--data-dir", text(cluster.data_dir(0))]);
    command.args(["--listen", cluster.listen(0)]);
    command.args(["--peer-listen", cluster.peer_listen(0)]);
    command.args(["--admin-listen", cluster.admin_listen(0)]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let running = Running(command.spawn().expect("started"));
    cluster.leader_among(&[0]).await;
    running
}

async fn admin(client: &Client, command: Document) -> Document {
    let reply = client.database("admin").run_command(command).await;
    reply.expect("the command succeeds")
}

/// Writes a document that is larger than the buffer of an SSTable's writer, and flushes it.
async fn insert_and_flush(client: &Client) {
    let collection = client.database("shop").collection("items");
    let inserted = collection.insert_one(doc! { "text": "x".repeat(100_000) });
    inserted.await.expect("written");
    admin(client, doc! { "fsync": 1 }).await;
}

async fn compact(client: &Client) {
    let shop = client.database("shop");
    let reply = shop.run_command(doc! { "compact": "items", "force": true });
    reply.await.expect("compacted");
}

async fn count(cluster: &Cluster) -> u64 {
    let shop = cluster.client().await.database("shop");
    let items = shop.collection::<Document>("items");
    items.count_documents(doc! {}).await.expect("counted")
}

/// `root` and everything below it.
fn tree(root: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root).into_iter().flatten();
    let below = entries.flat_map(|entry| tree(&entry.expect("listed").path()));
    below.chain([root.to_owned()]).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_on_every_port_leave_storage_its_descriptors() {
    const LIMIT: usize = 256;
    let mut cluster = Cluster::start(1).await;
    let _running = restart_after(&mut cluster, &format!("ulimit -n {LIMIT}")).await;
    let client = cluster.direct(0).await;
    insert_and_flush(&client).await;

    // This process holds the other ends, and may have been started with a low limit too.
    let own = getrlimit(Resource::Nofile);
    let current = own.current.map(|limit| limit.max(4096));
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..own });
    let mut idle = Vec::new();
    for (address, count) in [
        (cluster.peer_listen(0), LIMIT / 2),
        (cluster.admin_listen(0), LIMIT),
        (cluster.listen(0), LIMIT),
    ] {
        idle.extend((0..count).map(|_| TcpStream::connect(address).expect("it listens")));
    }
    let mut last = idle.pop().expect("there are many");
    last.set_read_timeout(Some(end_to_end::PATIENCE))
        .expect("set");
    let read = std::io::Read::read(&mut last, &mut [0]);
    assert_eq!(read.expect("the server closes it"), 0);

    insert_and_flush(&client).await;
    compact(&client).await;
    let health = cluster.http_get(0, "/health/ready").expect("answered");
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
}

/// Words that neither repeat nor compress.
fn random_words(seed: u64, count: usize) -> Vec<String> {
    let mut random = splitmix::Random::new(seed);
    (0..count)
        .map(|_| format!("w{:x}", random.next()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_of_the_wal_the_history_and_search_indexes_can_outnumber_the_descriptors() {
    const LIMIT: u64 = 140;
    let flags = "--search-memory=1 --log-segment-kib=64 --change-history-mib=4";
    let setup = format!("ulimit -n {LIMIT} && set -- \"$@\" {flags}");
    let mut cluster = Cluster::start(1).await;
    let _running = restart_after(&mut cluster, &setup).await;
    let client = cluster.direct(0).await;
    let shop = client.database("shop");
    let assert_found = async |tenant: u64| {
        let search = doc! { "$search": { "text": { "query": "note", "path": "text" } } };
        let notes = shop.collection::<Document>(&tenant.to_string());
        let mut hits = notes.aggregate([search]).await.expect("searched");
        let hit = hits.try_next().await.expect("read").expect("a hit");
        assert_eq!(hit.get_i64("_id").ok(), Some(tenant as i64));
    };
    for tenant in 0..LIMIT {
        let name = tenant.to_string();
        let words = random_words(tenant, 4_000);
        let text = format!("note {}", words[..400].join(" "));
        let note = doc! { "_id": tenant as i64, "text": text, "body": words.concat() };
        shop.collection(&name)
            .insert_one(note)
            .await
            .expect("written");
        let mappings = doc! { "fields": { "text": { "type": "string" } } };
        let index = doc! { "definition": { "mappings": mappings } };
        let create = doc! { "createSearchIndexes": name, "indexes": [index] };
        shop.run_command(create).await.expect("created");
        assert_found(tenant).await;
    }
    for (directory, files_min) in [("search", LIMIT / 2), ("wal", LIMIT / 2)] {
        let files = tree(&cluster.data_dir(0).join(directory));
        assert!(files.len() as u64 > files_min, "{files:?}");
    }
    insert_and_flush(&client).await;
    for tenant in 0..LIMIT {
        assert_found(tenant).await;
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_can_open_no_descriptor_still_stops() {
    let mut cluster = Cluster::start(1).await;
    insert_and_flush(&cluster.direct(0).await).await;
    let process = rustix::process::Pid::from_raw(cluster.process_id(0) as i32);
    let limit = Rlimit {
        current: Some(3),
        maximum: Some(3),
    };
    rustix::process::prlimit(process, Resource::Nofile, limit).expect("it is our child");
    cluster.signal_terminate(0);
    cluster.wait_for_end(0).await;
    cluster.start_member(0);
    assert_eq!(count(&cluster).await, 1);
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_writes_leave_sound_tables() {
    const HALVE_LARGE_WRITES: &str = "
        #include <sys/syscall.h>
        #include <unistd.h>
        ssize_t write(int fd, const void *bytes, size_t count) {
            return syscall(SYS_write, fd, bytes, count >= 65536 ? count / 2 : count);
        }";
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let [source, library] = ["short.c", "short.so"].map(|name| scratch.path().join(name));
    std::fs::write(&source, HALVE_LARGE_WRITES).expect("written");
    let arguments = ["-shared", "-fPIC", "-o", text(&library), text(&source)];
    let compiled = Command::new("cc").args(arguments).status();
    assert!(compiled.expect("the build needs cc too").success());

    let mut cluster = Cluster::start(1).await;
    let preload = format!("export LD_PRELOAD='{}'", text(&library));
    let running = restart_after(&mut cluster, &preload).await;
    insert_and_flush(&cluster.direct(0).await).await;
    drop(running);
    succeeds(&["check", "--data-dir", text(cluster.data_dir(0))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hard_linked_copy_and_its_original_do_not_change_each_other() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.direct(0).await;
    insert_and_flush(&client).await;
    insert_and_flush(&client).await;
    let original = cluster.data_dir(0).to_owned();
    let link = |from: &Path, to: &Path| {
        for path in tree(from).iter().rev() {
            let target = to.join(path.strip_prefix(from).expect("below it"));
            if path.is_dir() {
                std::fs::create_dir_all(target).expect("created");
            } else if !path.ends_with("LOCK") {
                // Obsolete tables may vanish while the lock is held.
                assert!(std::fs::hard_link(path, target).is_ok() || !path.exists());
            }
        }
    };
    let contents = |root: &Path| -> BTreeMap<PathBuf, Option<Vec<u8>>> {
        let read = |path: PathBuf| (path.clone(), std::fs::read(path).ok());
        tree(root).into_iter().map(read).collect()
    };

    let copy = original.with_file_name("copy");
    admin(&client, doc! { "fsync": 1, "lock": true }).await;
    link(&original, &copy);
    admin(&client, doc! { "fsyncUnlock": 1 }).await;
    let before = contents(&copy);
    insert_and_flush(&client).await;
    compact(&client).await;
    insert_and_flush(&client).await;
    assert!(cluster.stop(0));
    assert!(contents(&copy) == before, "the copy has changed");

    let started = Cluster::start_prepared(1, &[], |_, directory| link(&copy, directory)).await;
    assert_eq!(count(&started).await, 2);
    insert_and_flush(&started.client().await).await;
    assert!(contents(&copy) == before, "its own copy has changed it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_files_in_any_directory_are_ignored_and_kept() {
    let archive = tempfile::tempdir().expect("a temporary directory");
    let arguments = ["--archive-dir", text(archive.path())];
    let mut cluster = Cluster::start_prepared(1, &arguments, |_, directory| {
        std::fs::create_dir_all(directory.join("spill")).expect("created");
        std::fs::write(directory.join(".DS_Store"), "").expect("written");
        std::fs::write(directory.join("spill/.DS_Store"), "").expect("written");
    })
    .await;
    insert_and_flush(&cluster.client().await).await;
    assert!(cluster.stop(0));

    let mut foreign = Vec::new();
    let places = [tree(cluster.data_dir(0)), tree(archive.path())].concat();
    for place in places.iter().filter(|place| place.is_dir()) {
        std::fs::create_dir(place.join("lost+found")).expect("created");
        let names = [
            ".nfs0001",
            ".DS_Store",
            "lost+found/#12",
            "version",
            "spare-notes",
            "1.changes",
        ];
        foreign.extend(names.map(|name| place.join(name)));
    }
    for path in &foreign {
        std::fs::write(path, "foreign").expect("written");
    }
    succeeds(&["check", "--data-dir", text(cluster.data_dir(0))]);
    cluster.start_member(0);
    let client = cluster.client().await;
    insert_and_flush(&client).await;
    compact(&client).await;
    assert_eq!(count(&cluster).await, 2);
    foreign.retain(|path| !path.exists());
    assert!(foreign.is_empty(), "{foreign:?}");
    let log = cluster.log(0);
    assert!(
        !log.contains("corrupt") && !log.contains("discarding"),
        "{log}"
    );
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_stream_resumes_without_a_gap_after_a_shortage_of_descriptors() {
    const LIMIT: u64 = 256;
    const EVENTS: i32 = 20;
    let setup = format!("ulimit -n {LIMIT} && set -- \"$@\" --change-history-mib=4");
    let mut cluster = Cluster::start(1).await;
    let running = restart_after(&mut cluster, &setup).await;
    let set_limit = |current| {
        let process = rustix::process::Pid::from_child(&running.0);
        let limit = Rlimit {
            current: Some(current),
            maximum: Some(LIMIT),
        };
        rustix::process::prlimit(Some(process), Resource::Nofile, limit).expect("it is our child");
    };
    let shop = cluster.direct(0).await.database("shop");
    let items = shop.collection::<Document>("items");
    let created = shop
        .run_command(doc! { "create": "items" })
        .await
        .expect("created");
    let start = created.get_timestamp("operationTime").expect("a time");
    // Each event fills a segment, so the first ones are closed.
    for id in 0..EVENTS {
        let item = doc! { "_id": id, "text": "x".repeat(70_000) };
        items.insert_one(item).await.expect("written");
    }
    // A flush during the shortage would wait for a descriptor.
    admin(shop.client(), doc! { "fsync": 1 }).await;
    let watch = || items.watch().start_at_operation_time(start);
    let token = watch().batch_size(0).await.expect("opened").resume_token();
    let token = bson::serialize_to_bson(&token.expect("a token")).expect("BSON");
    let mut connection = TcpStream::connect(cluster.listen(0)).expect("it listens");
    let mut run = |command: Document| {
        let reply =
            wire_protocol::frame::exchange(&mut connection, &command.to_vec().expect("BSON"));
        Document::from_reader(&reply.expect("it answers")[..]).expect("a reply")
    };
    let scan = run(
        doc! { "aggregate": "oplog.rs", "pipeline": [], "cursor": { "batchSize": 0 }, "$db": "local" },
    );
    let scan = scan.get_document("cursor").expect("opened");
    let scan = scan.get_i64("id").expect("an id");

    set_limit(3);
    let failed = run(doc! { "getMore": scan, "collection": "oplog.rs", "$db": "local" });
    assert_eq!(failed.get_i32("code").ok(), Some(462));
    for options in [
        doc! { "resumeAfter": token },
        doc! { "startAtOperationTime": start },
    ] {
        let pipeline = vec![doc! { "$changeStream": options }];
        let mut reply =
            run(doc! { "aggregate": "items", "pipeline": pipeline, "cursor": {}, "$db": "shop" });
        for _ in 0..EVENTS {
            if let Ok(cursor) = reply.get_document("cursor") {
                let id = cursor.get_i64("id").expect("an id");
                reply = run(doc! { "getMore": id, "collection": "items", "$db": "shop" });
            }
        }
        let labels = reply.get_array("errorLabels").expect("an error");
        assert!(
            labels.contains(&"ResumableChangeStreamError".into()),
            "{reply}"
        );
    }
    set_limit(LIMIT);

    let mut stream = watch().await.expect("the history is retained");
    for id in 0..EVENTS {
        let event = stream.try_next().await.expect("read").expect("an event");
        assert_eq!(event.document_key, Some(doc! { "_id": id }));
    }
}
