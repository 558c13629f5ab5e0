//! Commands that wait for a transaction's lock.

use super::*;

async fn locking(server: &TestServer, database: &str, id: i32) -> Actor {
    let mut holder = Actor::new(server, "A", database).await;
    holder.succeed(increment(id)).await;
    holder
}

/// The test keeps at least one of the write's documents locked at all times, as a stream of
/// overlapping transactions would.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_of_many_documents_never_needs_them_all_unlocked() {
    let server = TestServer::start().await;
    let ids: Vec<i32> = (1..=20).collect();
    let mark = doc! {"$inc": {"marks": 1}};
    let many = |filter: Document, upsert: bool| doc! {"update": "c", "updates": [{"q": filter, "u": &mark, "multi": true, "upsert": upsert}]};
    // When the write is split, each statement must keep its own constants (`c`).
    let own = doc! {"$set": {"marks": {"$divide": ["$_id", "$$id"]}}};
    let each: Vec<_> = ids
        .iter()
        .map(|id| doc! {"q": {"_id": id}, "u": [&own], "c": {"id": id}})
        .collect();
    let collated = doc! {"q": {"_id": {"$in": &ids}}, "u": &mark, "multi": true, "collation": {"locale": "en"}};
    for (database, command) in [
        ("searched", many(doc! {}, false)),
        ("upsert", many(doc! {}, true)),
        ("named", many(doc! {"_id": {"$in": &ids}}, false)),
        ("named_upsert", many(doc! {"_id": {"$in": &ids}}, true)),
        ("collated", doc! {"update": "c", "updates": [collated]}),
        ("bulk", doc! {"update": "c", "updates": each}),
    ] {
        let mut writer = Actor::seeding(&server, database, 20).await;
        let mut reader = Actor::new(&server, "-", database).await;
        let mut late = locking(&server, database, 13).await;
        writer.send(command).await;
        let marked = doc! {"count": "c", "query": {"marks": 1}};
        until(async || reader.run(marked.clone()).await == "ok n=12").await;
        let mut early = locking(&server, database, 2).await;
        late.succeed(commit()).await;
        assert_eq!(writer.result().await, "ok n=20 nModified=20", "{database}");
        early.succeed(commit()).await;
        assert_eq!(reader.run(marked).await, "ok n=20");
        assert_eq!(
            reader.run(doc! {"count": "c", "query": {"n": 1}}).await,
            "ok n=2"
        );
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_write_stops_at_an_error_as_a_whole_one_does() {
    let server = TestServer::start().await;
    let mut outside = Actor::seeding(&server, "test", 8).await;
    let _holder = locking(&server, "test", 8).await;
    let fails_at_2 = doc! {"$set": {"x": {"$divide": [1, {"$subtract": ["$_id", 2]}]}}};
    let each = (1..=8)
        .map(|id| doc! {"q": {"_id": id}, "u": [&fails_at_2]})
        .collect();
    let many = vec![doc! {"q": {}, "u": [&fails_at_2], "multi": true}];
    for (updates, ordered) in [(each, true), (many, false)] {
        let result = outside
            .run(doc! {"update": "c", "updates": updates, "ordered": ordered})
            .await;
        assert!(result.starts_with("error"), "{result}");
        let changed = doc! {"count": "c", "query": {"x": {"$exists": true}}};
        assert_eq!(outside.run(changed).await, "ok n=1");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_inside_the_first_command_fixes_the_snapshot() {
    let server = TestServer::start().await;
    Actor::seeding(&server, "test", 1).await;
    let (nothing, one, add) = (
        doc! {"state": "open"},
        doc! {"_id": 1},
        doc! {"$inc": {"n": 1}},
    );
    let update =
        doc! {"update": "c", "updates": [{"q": &nothing, "u": &add}, {"q": &one, "u": &add}]};
    let bulk = doc! {
        "bulkWrite": 1, "nsInfo": [{"ns": "test.jobs"}, {"ns": "test.c"}], "$db": "admin",
        "ops": [{"delete": 0, "filter": &nothing}, {"update": 1, "filter": &one, "updateMods": &add}],
    };
    for command in [update, bulk] {
        let mut holder = locking(&server, "test", 1).await;
        let started = || Counters::read(&server.server.database.transactions().started);
        let before = started();
        let mut second = Actor::new(&server, "B", "test").await;
        second.send(command).await;
        until(async || started() > before).await;
        holder.succeed(commit()).await;
        assert_eq!(second.result().await, "error 112");
    }
    server.stop().await;
}

/// The lock splits the write into halves. Below feature level 9, where apply evaluates statements,
/// the first half is too costly for one log entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_write_that_apply_suspends_updates_each_document_once() {
    let server = TestServer::start().await;
    let mut writer = Actor::seeding(&server, "test", 20).await;
    let mut reader = Actor::new(&server, "-", "test").await;
    let mut holder = locking(&server, "test", 20).await;
    // This expression reads 256 MiB for each document, a quarter of a log entry's step budget
    // below feature level 9.
    let text = "x".repeat(1 << 20);
    let costly = doc! {"$map": {"input": {"$range": [0, 256]}, "in": {"$strLenBytes": text}}};
    let set = doc! {"$set": {"marks": {"$sum": ["$marks", 1]}, "sizes": costly}};
    writer
        .send(doc! {"update": "c", "updates": [{"q": {}, "u": [set], "multi": true}]})
        .await;
    let marked = doc! {"count": "c", "query": {"marks": 1}};
    until(async || reader.run(marked.clone()).await == "ok n=19").await;
    holder.succeed(commit()).await;
    assert_eq!(writer.result().await, "ok n=20 nModified=20");
    assert_eq!(reader.run(marked).await, "ok n=20");
    server.stop().await;
}

async fn await_blocked_writer(server: &TestServer) {
    let mut client = server.connect().await;
    until(async || {
        let status = client
            .command(&doc! {"serverStatus": 1, "$db": "admin"})
            .await;
        Bson::from(status).into_relaxed_extjson()["globalLock"]["currentQueue"]["writers"] == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hinted_upsert_inserts_if_its_document_is_deleted_meanwhile() {
    let server = TestServer::start().await;
    let mut writer = Actor::seeding(&server, "test", 1).await;
    let mut holder = Actor::new(&server, "A", "test").await;
    holder
        .succeed(doc! {"delete": "c", "deletes": [{"q": {"_id": 1}, "limit": 1}]})
        .await;
    let upsert = doc! {"q": {"_id": 1}, "u": {"$inc": {"n": 5}}, "upsert": true, "hint": "_id_"};
    writer.send(doc! {"update": "c", "updates": [upsert]}).await;
    await_blocked_writer(&server).await;
    holder.succeed(commit()).await;
    assert_eq!(writer.result().await, "ok n=1 nModified=0");
    assert_eq!(writer.run(doc! {"find": "c"}).await, r#"[{"_id":1,"n":5}]"#);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn current_date_advances_while_a_write_waits() {
    let server = TestServer::start().await;
    let mut writer = Actor::seeding(&server, "test", 2).await;
    let mut holder = locking(&server, "test", 1).await;
    let stamp = doc! {"q": {}, "u": {"$currentDate": {"at": true}}, "multi": true};
    writer.send(doc! {"update": "c", "updates": [stamp]}).await;
    await_blocked_writer(&server).await;
    // The margin exceeds the millisecond by which each part of a split write advances the time
    // anyway.
    let later = DateTime::from_millis(DateTime::now().timestamp_millis() + 5);
    until(async || DateTime::now() > later).await;
    holder.succeed(commit()).await;
    assert_eq!(writer.result().await, "ok n=2 nModified=2");
    let recent = doc! {"count": "c", "query": {"_id": 2, "at": {"$gt": later}}};
    assert_eq!(writer.run(recent).await, "ok n=1");
    server.stop().await;
}
