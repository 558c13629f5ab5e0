//! The cluster times in replies, change events, resume tokens and the oplog agree, and each maps
//! back to its position in the log.

use bson::Binary;
use bson::spec::BinarySubtype;

use super::readers::{ids, insert, read_oplog};
use super::*;

fn time_of(document: &Document, field: &str) -> Timestamp {
    let time = document.get_timestamp(field);
    time.unwrap_or_else(|_| panic!("no {field} in {document}"))
}

async fn oplog(client: &mut TestClient, options: Document) -> Vec<Document> {
    let entries = read_oplog(client, options).await.into_iter();
    entries.filter_map(|it| it.as_document().cloned()).collect()
}

/// Commits one insert per document in a transaction; returns the commit's `operationTime`.
async fn commit_inserts(client: &mut TestClient, number: i64, documents: &[Document]) -> Timestamp {
    let id = Binary {
        subtype: BinarySubtype::Uuid,
        bytes: vec![7; 16],
    };
    let session = doc! { "lsid": { "id": id }, "txnNumber": number, "autocommit": false };
    for (place, document) in documents.iter().enumerate() {
        let mut command = doc! { "insert": "c", "documents": [document] };
        command.extend(session.clone());
        command.extend((place == 0).then(|| ("startTransaction".to_owned(), true.into())));
        run(client, command).await;
    }
    let mut commit = doc! { "commitTransaction": 1, "$db": "admin" };
    commit.extend(session);
    time_of(&run(client, commit).await, "operationTime")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_reports_the_time_of_its_last_event_while_others_write() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let token = open(&mut client, watch("c", doc! {}, 0)).await.token;
    assert!(token.get_str("_data").is_ok_and(|it| it.starts_with("82")));
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..4 {
        let mut client = server.connect().await;
        writers.spawn(async move {
            let mut times = Vec::new();
            for id in (0..15).map(|round| 100 * writer + 2 * round) {
                let write = doc! { "insert": "c", "documents": [{ "_id": id }, { "_id": id + 1 }] };
                let reply = run(&mut client, write).await;
                times.push((id + 1, time_of(&reply, "operationTime")));
            }
            times
        });
    }
    let written = writers.join_all().await.concat();
    let all = watch("c", doc! { "resumeAfter": token }, 200);
    let (events, _) = drain_stream(&mut client, all, 200).await;
    let times: Vec<_> = events.iter().map(|it| time_of(it, "clusterTime")).collect();
    assert!(times.is_sorted_by(|earlier, later| earlier < later));
    let by_id: Vec<_> = ids(&events).into_iter().zip(times.clone()).collect();
    assert!(written.iter().all(|write| by_id.contains(write)));
    for (event, time) in events.iter().zip(times) {
        let wall = event.get_datetime("wallTime").expect("a date");
        assert!(i64::from(time.time) >= wall.timestamp_millis() / 1_000);
        let token = event.get_document("_id").expect("a token");
        let prefix = format!("82{:08x}{:08x}", time.time, time.increment);
        assert!(
            token
                .get_str("_data")
                .is_ok_and(|it| it.starts_with(&prefix))
        );
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_time_starts_a_stream_an_oplog_scan_and_a_snapshot_read() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    for (ids, bytes) in [(0..3, 0), (3..4, 0), (4..9, 60_000), (9..11, 0)] {
        insert(&mut client, "c", ids, bytes).await;
        run(
            &mut client,
            doc! { "delete": "c", "deletes": [{ "q": { "_id": -1 }, "limit": 1 }] },
        )
        .await;
    }
    let inserts = |filter: Document| doc! { "filter": { "$and": [{ "op": "i" }, filter] } };
    let entries = oplog(&mut client, inserts(doc! {})).await;
    let visible = [3, 3, 3, 4, 9, 9, 9, 9, 9, 11, 11];
    assert_eq!(entries.len(), visible.len());
    for (place, entry) in entries.iter().enumerate() {
        let time = time_of(entry, "ts");
        for (operator, expected) in [
            ("$gt", &entries[place + 1..]),
            ("$gte", &entries[place..]),
            ("$eq", &entries[place..=place]),
            ("$lt", &entries[..place]),
        ] {
            let found = oplog(&mut client, inserts(doc! { "ts": { operator: time } })).await;
            assert!(found == expected, "{operator} {place}");
        }
        let stream = watch("c", doc! { "startAtOperationTime": time }, 20);
        let (events, _) = drain_stream(&mut client, stream, 20).await;
        assert_eq!(ids(&events), Vec::from_iter(place as i32..11));
        let concern = doc! { "level": "snapshot", "atClusterTime": time };
        let read = doc! { "distinct": "c", "key": "_id", "readConcern": concern };
        let reply = run(&mut client, read).await;
        assert_eq!(
            reply.get_array("values").map(Vec::len).ok(),
            Some(visible[place])
        );
    }
    let time = time_of(&entries[10], "ts").time + 3_600;
    let future = Timestamp { time, increment: 1 };
    for concern in [
        doc! { "afterClusterTime": future },
        doc! { "level": "snapshot", "atClusterTime": future },
    ] {
        let read = doc! { "find": "c", "readConcern": concern, "$db": "test" };
        assert_eq!(client.command(&read).await.get_i32("code").ok(), Some(72));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_one_apply_ops_or_a_chain_of_them() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    run(&mut client, doc! { "create": "c" }).await;
    let token = open(&mut client, watch("c", doc! {}, 0)).await.token;
    let small = commit_inserts(&mut client, 1, &[doc! { "_id": 0 }]).await;
    let documents = [1, 2, 3].map(|id| doc! { "_id": id, "x": "x".repeat(5_600_000) });
    let large = commit_inserts(&mut client, 2, &documents).await;

    let shown =
        doc! { "ts": 1, "prevOpTime": 1, "o.applyOps.o2": 1, "o.partialTxn": 1, "o.count": 1 };
    let mut options = doc! { "filter": { "ns": "admin.$cmd" }, "projection": shown };
    let mut entries = oplog(&mut client, options.clone()).await;
    let partial = time_of(&entries[1], "ts");
    assert!(small < partial && partial < large);
    let none = doc! { "ts": Timestamp { time: 0, increment: 0 }, "t": -1_i64 };
    let [a, b, c, d] = [0, 1, 2, 3].map(|id| doc! { "o2": { "_id": id } });
    let expected = [
        doc! { "o": { "applyOps": [a] }, "ts": small, "prevOpTime": &none },
        doc! { "o": { "applyOps": [b, c], "partialTxn": true }, "ts": partial, "prevOpTime": none },
        doc! {
            "o": { "applyOps": [d], "count": 3_i64 },
            "ts": large,
            "prevOpTime": { "ts": partial, "t": 1_i64 },
        },
    ];
    assert_eq!(entries, expected);
    entries.reverse();
    options.insert("sort", doc! { "$natural": -1 });
    assert_eq!(oplog(&mut client, options).await, entries);

    let (events, _) =
        drain_stream(&mut client, watch("c", doc! { "resumeAfter": token }, 9), 9).await;
    let times: Vec<_> = events.iter().map(|it| time_of(it, "clusterTime")).collect();
    assert_eq!(times, [small, large, large, large]);
    server.stop().await;
}
