//! Disks that are full: nobody ends and nothing acknowledged is lost. A leader whose disk is full hands over to a member that
//! has room; where none has, writes are refused with MongoDB's error for it while reads go on; and all goes on by itself once
//! there is room again, without a restart. A file system that cannot be written to is named.
//!
//! Where the machine cannot mount a small file system the tests say that they were skipped.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use end_to_end::{Cluster, PATIENCE};
use mongodb::Collection;
use mongodb::error::{Error, ErrorKind};

const DISK_MIB: usize = 96;
const DOCUMENT_BYTES: usize = 100 << 10;
/// More than the log's segments in use and in reserve hold.
const DOCUMENTS_MAX: i32 = 1_500;
const BLOCK_BYTES: usize = 64 << 10;
const OUT_OF_DISK_SPACE: i32 = 14031;

/// A file system in memory; unmounted when dropped.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn mount(directory: &Path, mib: usize) -> Result<SmallDisk, String> {
        std::fs::create_dir_all(directory).map_err(|error| error.to_string())?;
        let size = format!("size={mib}m");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "none"])
            .arg(directory)
            .output()
            .map_err(|error| error.to_string())?;
        if !mount.status.success() {
            return Err(String::from_utf8_lossy(&mount.stderr).trim().to_owned());
        }
        Ok(SmallDisk(directory.to_owned()))
    }

    /// Takes all the room there is.
    fn fill(&self) {
        let mut file = File::create(self.filler()).expect("the disk is writable");
        let mut block = vec![1; BLOCK_BYTES];
        while !block.is_empty() {
            if file.write_all(&block).is_err() {
                block.truncate(block.len() / 2);
            }
        }
    }

    /// Takes all the room but `mib`.
    pub fn leave(&self, mib: u64) {
        let df = Command::new("df")
            .args(["--output=avail", "-B1"])
            .arg(&self.0)
            .output();
        let table = String::from_utf8(df.expect("df runs").stdout).expect("text");
        let free = table
            .split_whitespace()
            .find_map(|it| it.parse::<u64>().ok())
            .expect("a number");
        let file = File::options()
            .create(true)
            .append(true)
            .open(self.filler());
        let zeros = vec![0; free.saturating_sub(mib << 20) as usize];
        file.and_then(|mut it| it.write_all(&zeros))
            .expect("there is room");
    }

    pub fn make_room(&self) {
        std::fs::remove_file(self.filler()).expect("the file is there");
    }

    /// Lets nobody write any more, or everybody again.
    fn remount(&self, mode: &str) {
        let option = format!("remount,{mode}");
        let mount = Command::new("mount")
            .args(["-o", &option])
            .arg(&self.0)
            .status()
            .expect("it was mounted before");
        assert!(mount.success(), "{option}");
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Nothing runs on it any more; should something, it goes when that ends.
        Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}

/// Starts `count` members, the first `small` of them on disks of their own; `None` where there can be none.
async fn start(count: usize, small: usize) -> Option<(Cluster, Vec<SmallDisk>)> {
    start_with(count, small, DISK_MIB, &[]).await
}

async fn start_with(
    count: usize,
    small: usize,
    mib: usize,
    arguments: &[&str],
) -> Option<(Cluster, Vec<SmallDisk>)> {
    let disks = Mutex::new(Vec::new());
    let cluster = Cluster::start_prepared(count, arguments, |member, directory| {
        if member < small {
            let mut disks = disks.lock().expect("one thread");
            disks.push(SmallDisk::mount(directory, mib));
        }
    })
    .await;
    let disks: Result<Vec<_>, _> = disks
        .into_inner()
        .expect("one thread")
        .into_iter()
        .collect();
    match disks {
        Ok(disks) => Some((cluster, disks)),
        Err(reason) => {
            test_support::skip(reason);
            None
        }
    }
}

/// Something no compression makes smaller.
fn filling(id: i32) -> Binary {
    let mut state = u64::from(id.unsigned_abs()) << 32 | 1;
    let noise = |_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    Binary {
        subtype: BinarySubtype::Generic,
        bytes: (0..DOCUMENT_BYTES).map(noise).collect(),
    }
}

async fn insert(things: &Collection<Document>, id: i32) -> Result<(), Error> {
    let document = doc! { "_id": id, "filling": filling(id) };
    things.insert_one(document).await.map(drop)
}

fn code(error: &Error) -> Option<i32> {
    match &*error.kind {
        ErrorKind::Command(command) => Some(command.code),
        _ => None,
    }
}

async fn count(things: &Collection<Document>) -> u64 {
    things.count_documents(doc! {}).await.expect("reads go on")
}

/// Inserts until that is refused for lack of room; returns how many were acknowledged.
async fn insert_until_refused(things: &Collection<Document>) -> i32 {
    let mut inserted = 0;
    for id in 0..DOCUMENTS_MAX {
        match insert(things, id).await {
            Ok(()) => inserted += 1,
            Err(error) if code(&error) == Some(OUT_OF_DISK_SPACE) => {
                let said = error.to_string();
                assert!(said.contains("space is freed"), "{said}");
                return inserted;
            }
            // The lead went from one to another as they filled up.
            Err(error) => assert!(error.contains_label("RetryableWriteError"), "{error}"),
        }
    }
    panic!("there was room for {DOCUMENTS_MAX}");
}

/// Inserts again once that works.
async fn insert_when_there_is_room(things: &Collection<Document>, id: i32) {
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = insert(things, id).await {
        assert!(Instant::now() < deadline, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn a_leader_whose_disk_is_full_hands_over_and_catches_up_when_there_is_room() {
    // The first to start leads.
    const FULL: usize = 0;
    let Some((mut cluster, disks)) = start(3, 1).await else {
        return;
    };
    let client = cluster.client().await;
    let things = client.database("test").collection::<Document>("things");
    insert(&things, -1).await.expect("inserts");
    assert_eq!(cluster.leader().await, FULL);
    let process = cluster.process_id(FULL);
    disks[FULL].fill();
    let mut inserted = 0;
    while !cluster.log(FULL).contains("the disk is full") {
        assert!(inserted < DOCUMENTS_MAX, "there was room for {inserted}");
        insert(&things, inserted).await.expect("writes go on");
        inserted += 1;
    }
    for id in inserted..inserted + 200 {
        insert(&things, id).await.expect("writes go on");
    }
    assert_ne!(cluster.leader().await, FULL, "one who has room leads");
    assert!(cluster.is_running(FULL));
    let written = 1 + u64::try_from(inserted).expect("a count") + 200;
    assert_eq!(count(&things).await, written);

    disks[FULL].make_room();
    cluster.wait_until_whole().await;
    assert_eq!(cluster.process_id(FULL), process, "nobody restarted it");
    let hashes = cluster.hashes().await;
    assert!(
        hashes.windows(2).all(|pair| pair[0] == pair[1]),
        "the members differ: {hashes:#?}"
    );
    cluster.kill(FULL);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn where_all_disks_are_full_writes_are_refused_and_reads_go_on() {
    let Some((mut cluster, disks)) = start(3, 3).await else {
        return;
    };
    let client = cluster.client().await;
    let things = client.database("test").collection::<Document>("things");
    insert(&things, -1).await.expect("inserts");
    for disk in &disks {
        disk.fill();
    }
    let inserted = insert_until_refused(&things).await;
    let written = 1 + u64::try_from(inserted).expect("a count");
    assert!(count(&things).await >= written);
    let refused = insert(&things, 5_000).await.expect_err("there is no room");
    assert_eq!(code(&refused), Some(OUT_OF_DISK_SPACE), "{refused}");
    assert_eq!(
        things
            .find_one(doc! { "_id": 5_000 })
            .await
            .expect("reads go on"),
        None
    );

    for disk in &disks {
        disk.make_room();
    }
    insert_when_there_is_room(&things, 5_000).await;
    for id in 5_001..5_020 {
        insert_when_there_is_room(&things, id).await;
    }
    assert!((0..3).all(|member| cluster.is_running(member)));
    cluster.wait_until_whole().await;
    let hashes = cluster.hashes().await;
    assert!(
        hashes.windows(2).all(|pair| pair[0] == pair[1]),
        "the members differ: {hashes:#?}"
    );
    (0..3).for_each(|member| cluster.kill(member));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn a_lone_member_refuses_writes_is_stopped_started_and_goes_on() {
    let Some((mut cluster, disks)) = start(1, 1).await else {
        return;
    };
    let client = cluster.client().await;
    let things = client.database("test").collection::<Document>("things");
    insert(&things, -1).await.expect("inserts");
    disks[0].fill();
    let inserted = insert_until_refused(&things).await;
    let written = 1 + u64::try_from(inserted).expect("a count");
    assert_eq!(count(&things).await, written);
    // It stops cleanly and starts on the full disk.
    assert!(cluster.stop(0), "{}", cluster.log(0));
    cluster.start_member(0);
    assert_eq!(cluster.leader().await, 0);
    assert_eq!(count(&things).await, written);
    disks[0].make_room();
    insert_when_there_is_room(&things, 5_000).await;
    assert_eq!(count(&things).await, written + 1);
    cluster.kill(0);
}

/// Fills the disks with live data, so that nothing but deleting it makes room. Returns the next id.
async fn fill_with_documents(things: &Collection<Document>, mut id: i32) -> i32 {
    let deadline = Instant::now() + 4 * PATIENCE;
    let database = things.client().database("test");
    let mut is_compacted = false;
    loop {
        assert!(Instant::now() < deadline, "there was room for {id}");
        match insert(things, id).await {
            Err(error) if code(&error) == Some(OUT_OF_DISK_SPACE) => {
                if is_compacted {
                    return id;
                }
                let compact = doc! { "compact": "things", "force": true };
                database
                    .run_command(compact)
                    .await
                    .expect("compact works on the reserve");
                is_compacted = true;
            }
            // Leadership moves as the members fill up.
            Err(error) => assert!(error.contains_label("RetryableWriteError"), "{error}"),
            Ok(()) => is_compacted = false,
        }
        id += 1;
    }
}

async fn a_client_frees_full_disks(members: usize) {
    let Some((mut cluster, _disks)) = start_with(members, members, 200, &[]).await else {
        return;
    };
    let database = cluster.client().await.database("test");
    let things = database.collection::<Document>("things");
    let next = fill_with_documents(&things, 0).await;
    let odd = doc! { "_id": { "$mod": [2, 1] } };
    let kept = count(&things).await - things.count_documents(odd.clone()).await.expect("reads");
    // A driver does not retry this after a change of leader.
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = things.delete_many(odd.clone()).await {
        assert!(
            code(&error) != Some(OUT_OF_DISK_SPACE) && Instant::now() < deadline,
            "{error}"
        );
    }
    for id in next..next + 50 {
        insert_when_there_is_room(&things, id).await;
    }
    assert_eq!(count(&things).await, kept + 50);

    fill_with_documents(&things, next + 50).await;
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = database.drop().await {
        assert!(
            code(&error) != Some(OUT_OF_DISK_SPACE) && Instant::now() < deadline,
            "{error}"
        );
    }
    for id in 0..200 {
        insert_when_there_is_room(&things, id).await;
    }
    assert_eq!(count(&things).await, 200);
    cluster.wait_until_whole().await;
    let hashes = cluster.hashes().await;
    assert!(hashes.iter().all(|it| *it == hashes[0]), "{hashes:#?}");
    (0..members).for_each(|member| cluster.kill(member));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn deletes_drops_and_compact_free_the_full_disk_of_one_member() {
    a_client_frees_full_disks(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn deletes_drops_and_compact_free_the_full_disks_of_three_members() {
    a_client_frees_full_disks(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn a_read_only_file_system_is_named() {
    let Some((mut cluster, disks)) = start(1, 1).await else {
        return;
    };
    let client = cluster.client().await;
    let things = client.database("test").collection::<Document>("things");
    insert(&things, 1).await.expect("inserts");
    assert!(cluster.stop(0), "{}", cluster.log(0));
    disks[0].remount("ro");
    cluster.start_member(0);
    assert!(!cluster.wait_for_exit(0), "it must not start");
    let said = cluster.log(0);
    let directory = cluster.data_dir(0).display().to_string();
    assert!(
        said.contains("Read-only file system") && said.contains(&directory),
        "{said}"
    );
    disks[0].remount("rw");
    cluster.start_member(0);
    assert_eq!(cluster.leader().await, 0);
    assert_eq!(count(&things).await, 1);
    cluster.kill(0);
}

/// Documents that take `mib` and do not compress.
fn documents(mib: i32) -> impl Iterator<Item = Document> {
    (0..10 * mib).map(|id| doc! { "filling": filling(id) })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn a_commit_that_does_not_fit_is_rejected_before_it_fills_the_disk() {
    let Some((mut cluster, _disks)) = start_with(1, 1, DISK_MIB, &["--memory", "1024"]).await
    else {
        return;
    };
    let client = cluster.client().await;
    let things = client.database("test").collection::<Document>("things");
    let mut session = client.start_session().await.expect("a session");
    for (mib, expected) in [(36, Some(OUT_OF_DISK_SPACE)), (8, None)] {
        session.start_transaction().await.expect("it begins");
        things
            .insert_many(documents(mib))
            .session(&mut session)
            .await
            .expect("inserts");
        let error = session.commit_transaction().await.err();
        assert_eq!(error.as_ref().and_then(code), expected, "{error:?}");
        insert(&things, mib).await.expect("other writes go on");
    }
    assert_eq!(count(&things).await, 82);
    cluster.kill(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn an_index_build_that_does_not_fit_returns_its_space_after_a_restart() {
    let Some((mut cluster, _disks)) = start(1, 1).await else {
        return;
    };
    let client = cluster.client().await;
    let database = client.database("test");
    let things = database.collection::<Document>("things");
    let tagged = (0..50).map(|id| {
        let tag = |bytes: &[u8]| Binary {
            subtype: BinarySubtype::Generic,
            bytes: bytes.to_vec(),
        };
        doc! { "tags": Vec::from_iter(filling(id).bytes.chunks(1_500).map(tag)) }
    });
    things.insert_many(tagged).await.expect("inserts");
    let index = |n| doc! { "key": { "tags": 1, format!("f{n}"): 1 }, "name": format!("i{n}") };
    let create = doc! { "createIndexes": "things", "indexes": Vec::from_iter((0..60).map(index)) };
    let is_building = async || {
        let stats = database.run_command(doc! { "collStats": "things" }).await;
        stats
            .expect("reads go on")
            .get_array("indexBuilds")
            .is_ok_and(|it| !it.is_empty())
    };
    tokio::select! {
        ended = database.run_command(create).into_future() => panic!("{ended:?}"),
        () = async { while !is_building().await {} } => cluster.kill(0),
    }
    cluster.start_member(0);
    assert_eq!(cluster.leader().await, 0);
    let admin = cluster.direct(0).await.database("admin");
    let deadline = Instant::now() + PATIENCE;
    for expected in [1, 0] {
        let current = doc! { "currentOp": 1, "command.createIndexes": "things" };
        let shown = |reply: Document| reply.get_array("inprog").expect("rows").len();
        while admin.run_command(current.clone()).await.map(shown).ok() != Some(expected) {
            assert!(Instant::now() < deadline, "{}", cluster.log(0));
        }
    }
    insert_when_there_is_room(&things, 1).await;
    assert_eq!(things.list_index_names().await.expect("lists"), ["_id_"]);
    cluster.kill(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; .ci/run runs it"]
async fn every_command_that_frees_space_works_at_a_held_level_after_a_restart() {
    let Some((mut cluster, disks)) = start_with(3, 3, 128, &["--hold-feature-level", "9"]).await
    else {
        return;
    };
    let client = cluster.client().await;
    let database = client.database("test");
    let ttl = doc! { "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": 9_000 };
    let search = doc! { "name": "text", "definition": { "mappings": { "dynamic": true } } };
    for command in [
        doc! { "create": "log", "capped": true, "size": 1 << 20 },
        doc! { "insert": "log", "documents": [{ "_id": 3 }, { "_id": 1 }, { "_id": 2 }] },
        doc! { "create": "series", "timeseries": { "timeField": "at" } },
        doc! { "createIndexes": "small", "indexes": [ttl] },
        doc! { "createSearchIndexes": "small", "indexes": [search] },
    ] {
        database.run_command(command).await.expect("there is room");
    }
    let things = database.collection::<Document>("things");
    things.insert_many(documents(14)).await.expect("inserts");
    cluster.wait_until_whole().await;
    for (member, disk) in disks.iter().enumerate() {
        assert!(cluster.stop(member), "{}", cluster.log(member));
        disk.leave(10);
    }
    (0..3).for_each(|member| cluster.start_member(member));
    cluster.leader().await;
    let client = cluster.client().await;
    let deadline = Instant::now() + PATIENCE;
    // Other files take whatever the members give up.
    let await_full = async || {
        let change = || doc! { "collMod": "log", "validationLevel": "off" };
        loop {
            let error = client.database("test").run_command(change()).await.err();
            if error.as_ref().and_then(code) == Some(OUT_OF_DISK_SPACE) {
                return;
            }
            assert!(Instant::now() < deadline, "{error:?}");
            disks.iter().for_each(|disk| disk.leave(10));
        }
    };
    for (name, command) in [
        ("test", doc! { "dropSearchIndex": "small", "name": "text" }),
        (
            "test",
            doc! { "collMod": "small", "index": { "name": "ttl", "expireAfterSeconds": 1 } },
        ),
        (
            "test",
            doc! { "collMod": "series", "expireAfterSeconds": 1 },
        ),
        ("test", doc! { "collMod": "log", "cappedMax": 2 }),
        (
            "admin",
            doc! { "renameCollection": "test.small", "to": "test.things", "dropTarget": true },
        ),
    ] {
        await_full().await;
        // Leadership moves as the members fill up.
        while let Err(error) = client.database(name).run_command(command.clone()).await {
            assert!(
                code(&error) != Some(OUT_OF_DISK_SPACE) && Instant::now() < deadline,
                "{command}: {error}"
            );
        }
    }
    let log = database.collection::<Document>("log");
    assert_eq!(
        log.distinct("_id", doc! {}).await.expect("reads"),
        [1.into(), 2.into()]
    );
    insert_when_there_is_room(&things, 1).await;
    assert_eq!(count(&things).await, 1);
    (0..3).for_each(|member| cluster.kill(member));
}

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn the_embedded_library_rejects_writes_until_there_is_space() {
    use collection_store::{Database, Error};
    let directory = tempfile::tempdir().expect("a temporary directory");
    let disk = match SmallDisk::mount(directory.path(), DISK_MIB) {
        Ok(disk) => disk,
        Err(reason) => return test_support::skip(reason),
    };
    let database = Database::open(directory.path().join("data")).expect("it opens");
    let things = database.collection::<Document>("things");
    let insert = |id| things.insert_one(&doc! { "_id": id, "filling": filling(id) });
    insert(0).expect("there is space");
    disk.fill();
    let rejected = (1..DOCUMENTS_MAX).find_map(|id| Some((id, insert(id).err()?)));
    let Some((id, Error::DiskFull(_))) = rejected else {
        panic!("{rejected:?}");
    };
    assert_eq!(things.count(doc! {}).expect("reads work"), id as u64);
    disk.make_room();
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = insert(id) {
        assert!(Instant::now() < deadline, "{error}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}
