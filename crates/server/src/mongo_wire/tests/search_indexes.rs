//! Tests of search index management that a golden dialogue cannot express: ids, statuses,
//! diagnostics, and concurrent clients. See also `dialogues/search_indexes.txt`.

use std::time::Duration;

use bson::{Document, Uuid, doc};
use query_language::resources::MemoryShare;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::admin_port::get_with;
use super::harness::{TestClient, TestServer};
use crate::admin_http;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

async fn run(client: &mut TestClient, mut command: Document) -> Document {
    command.entry("$db".to_owned()).or_insert("test".into());
    client.command(&command).await
}

pub(super) async fn succeed(client: &mut TestClient, command: Document) -> Document {
    let reply = run(client, command).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
    reply
}

pub(super) fn documents(parent: &Document, field: &str) -> Vec<Document> {
    let values = parent.get_array(field).expect("an array").iter();
    values
        .map(|it| it.as_document().expect("a document").clone())
        .collect()
}

pub(super) fn cursor(reply: &Document) -> &Document {
    reply.get_document("cursor").expect("a cursor")
}

fn create(name: &str) -> Document {
    doc! { "createSearchIndexes": "c", "indexes": [{ "name": name, "definition": { "mappings": { "dynamic": true } } }] }
}

async fn list(client: &mut TestClient, selector: Document) -> Vec<Document> {
    let mut command = doc! { "listSearchIndexes": "c" };
    command.extend(selector);
    documents(cursor(&succeed(client, command).await), "firstBatch")
}

async fn with_documents() -> (TestServer, TestClient) {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let insert =
        doc! { "insert": "c", "documents": [{ "_id": 1, "t": "a" }, { "_id": 2, "t": "b" }] };
    succeed(&mut client, insert).await;
    (server, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_can_be_listed_updated_and_dropped_by_its_id() {
    let (server, mut client) = with_documents().await;
    succeed(&mut client, create("other")).await;
    let created = documents(&succeed(&mut client, create("a")).await, "indexesCreated");
    let id = created[0].get_str("id").expect("an id");
    assert!(bson::oid::ObjectId::parse_str(id).is_ok(), "{id}");
    assert_eq!(
        documents(&succeed(&mut client, create("a")).await, "indexesCreated"),
        created
    );

    let definition = doc! { "mappings": { "fields": { "t": { "type": "string" } } } };
    let update = doc! { "updateSearchIndex": "c", "id": id, "definition": &definition };
    succeed(&mut client, update).await;
    let rows = list(&mut client, doc! { "id": id }).await;
    assert_eq!((rows.len(), rows[0].get_str("name").ok()), (1, Some("a")));
    let detail = &documents(&rows[0], "statusDetail")[0];
    let main = detail.get_document("mainIndex").expect("the index");
    assert_eq!(main.get_document("definition").ok(), Some(&definition));
    assert_eq!(
        main.get("definitionVersion"),
        rows[0].get("latestDefinitionVersion")
    );
    let is_ready = rows[0].get_str("status").ok() == Some("READY");
    assert_eq!(rows[0].get_bool("queryable").ok(), Some(is_ready));

    succeed(&mut client, doc! { "dropSearchIndex": "c", "id": id }).await;
    assert_eq!(list(&mut client, doc! { "id": id }).await, []);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_index_changes_affect_no_cursor_transaction_or_change_stream() {
    let (server, mut client) = with_documents().await;
    let watch = doc! { "aggregate": "c", "pipeline": [{ "$changeStream": { "showExpandedEvents": true } }], "cursor": {} };
    let stream = succeed(&mut client, watch).await;
    let found = succeed(&mut client, doc! { "find": "c", "batchSize": 1 }).await;
    let session = doc! { "lsid": { "id": Uuid::new() }, "txnNumber": 1_i64, "autocommit": false };
    let in_transaction = |mut command: Document| {
        command.extend(session.clone());
        command
    };
    let read =
        doc! { "find": "c", "startTransaction": true, "readConcern": { "level": "linearizable" } };
    succeed(&mut client, in_transaction(read)).await;
    let insert = doc! { "insert": "c", "documents": [{ "_id": 3 }] };
    succeed(&mut client, in_transaction(insert)).await;

    succeed(&mut client, create("a")).await;
    succeed(&mut client, create("b")).await;
    succeed(&mut client, doc! { "dropSearchIndex": "c", "name": "a" }).await;

    succeed(
        &mut client,
        in_transaction(doc! { "commitTransaction": 1, "$db": "admin" }),
    )
    .await;
    let more =
        |reply| doc! { "getMore": cursor(reply).get_i64("id").expect("an id"), "collection": "c" };
    let rest = succeed(&mut client, more(&found)).await;
    assert_eq!(documents(cursor(&rest), "nextBatch").len(), 1);
    let mut events = Vec::new();
    while events.is_empty() {
        events = documents(
            cursor(&succeed(&mut client, more(&stream)).await),
            "nextBatch",
        );
    }
    assert_eq!(events[0].get_str("operationType").ok(), Some("insert"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_and_the_dashboard_show_an_index_only_while_it_exists() {
    let (server, mut client) = with_documents().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(admin_http::serve(
        server.server.diagnostics.clone(),
        listener,
    ));
    let name = "a\"b\\c\n";
    succeed(&mut client, create(name)).await;

    let metrics = get_with(&address, "/metrics", "").await;
    let labels = r#"database="test",collection="c",index="a\"b\\c\n",type="search""#;
    assert!(
        metrics.contains(&format!(
            "\ncstore_search_index_queries_total{{{labels}}} 0\n"
        )),
        "{metrics}"
    );
    let mut stream = tokio::net::TcpStream::connect(&address)
        .await
        .expect("it listens");
    let (request, mut rebound) = (
        b"GET /metrics HTTP/1.1\r\nHost: other.example\r\n\r\n",
        String::new(),
    );
    stream.write_all(request).await.expect("sent");
    stream
        .read_to_string(&mut rebound)
        .await
        .expect("a response");
    assert!(rebound.contains(" 200 ") && !rebound.contains("cstore_search"));
    let states = metrics
        .lines()
        .filter(|it| it.starts_with("cstore_search_index_state"));
    assert_eq!(states.filter(|it| it.ends_with(" 1")).count(), 1);
    let activity = succeed(&mut client, doc! { "cstoreActivity": 1, "$db": "admin" }).await;
    assert_eq!(
        documents(&activity, "search_indexes")[0]
            .get_str("name")
            .ok(),
        Some(name)
    );

    succeed(&mut client, doc! { "drop": "c" }).await;
    assert!(
        !get_with(&address, "/metrics", "")
            .await
            .contains("cstore_search")
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_index_becomes_queryable() {
    let (server, mut client) = with_documents().await;
    server.server.database.start_background_tasks();
    succeed(&mut client, create("a")).await;
    let waiting = async {
        while !list(&mut client, doc! {}).await[0]
            .get_bool("queryable")
            .expect("a flag")
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, waiting)
        .await
        .expect("it is built");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_invalid_definition_fails_the_whole_request() {
    let (server, mut client) = with_documents().await;
    let vector = doc! { "fields": [{ "type": "vector", "path": "v", "numDimensions": 0, "similarity": "cosine" }] };
    let indexes = [
        doc! { "definition": { "mappings": { "dynamic": true } } },
        doc! { "name": "v", "type": "vectorSearch", "definition": vector },
    ];
    let reply = run(
        &mut client,
        doc! { "createSearchIndexes": "c", "indexes": &indexes[..] },
    )
    .await;
    let message = reply.get_str("errmsg").expect("it fails");
    assert!(message.contains("numDimensions"), "{reply}");
    assert_eq!(list(&mut client, doc! {}).await, []);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hits_are_charged_and_paged_while_the_query_memory_is_in_use() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let document =
        |id: i32| doc! { "_id": id, "t": "red ".repeat(1 + id as usize % 3), "n": id % 50 };
    let insert = doc! { "insert": "c", "documents": Vec::from_iter((0..4_500).map(document)) };
    succeed(&mut client, insert).await;
    succeed(&mut client, create("default")).await;
    let mut account = server.server.database.operation_memory();
    let mut others = account.during(MemoryShare::of_operation);
    let all_spare = others.spare_bytes();

    for sort in [
        doc! { "score": { "$meta": "searchScore" } },
        doc! { "n": -1 },
    ] {
        let mut ids = async |batch_size: i32| {
            let search = doc! { "text": { "query": "red", "path": "t" }, "sort": &sort };
            let pipeline = [
                doc! { "$search": search },
                doc! { "$project": { "_id": 1 } },
            ];
            let options = doc! { "batchSize": batch_size };
            let command =
                doc! { "aggregate": "c", "pipeline": pipeline.to_vec(), "cursor": options };
            let first = succeed(&mut client, command).await;
            let spare_bytes = account.during(MemoryShare::of_operation).spare_bytes();
            let id = cursor(&first).get_i64("id").expect("an id");
            let rest = succeed(&mut client, doc! { "getMore": id, "collection": "c" }).await;
            let mut ids = documents(cursor(&first), "firstBatch");
            ids.extend(documents(cursor(&rest), "nextBatch"));
            (ids, spare_bytes)
        };
        let (expected, spare_bytes) = ids(1_100).await;
        assert_eq!(expected.len(), 4_500);
        assert!(
            all_spare - spare_bytes >= 3_500 * 64,
            "the hits are charged"
        );
        let first_page_bytes = all_spare - ids(10).await.1;
        assert!(first_page_bytes < 32 << 10, "{first_page_bytes}");
        others.count(all_spare);
        assert!(ids(1).await.0 == expected);
        others.count(0);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn binary_quantization_takes_effect_first_once_memory_is_short() {
    const INT8_BYTES: i64 = 512 * 1_024;
    let server = TestServer::start_with(|it| it.search_memory_bytes = 1_200_000).await;
    server.server.database.start_background_tasks();
    let client = &mut server.connect().await;
    let row = |id: i32| doc! { "v": Vec::from_iter((1..=1_024).map(|at| id * at * 31 % 1_009)) };
    succeed(
        client,
        doc! { "insert": "c", "documents": Vec::from_iter((1..=512).map(row)) },
    )
    .await;
    for (name, expected) in [("binary", &[true][..]), ("scalar", &[false, true])] {
        let field = doc! { "type": "vector", "path": "v", "numDimensions": 1_024, "similarity": "cosine", "quantization": name };
        let index =
            doc! { "name": name, "type": "vectorSearch", "definition": { "fields": [field] } };
        succeed(
            client,
            doc! { "createSearchIndexes": "c", "indexes": [index] },
        )
        .await;
        let is_reached = async {
            loop {
                let activity = succeed(client, doc! { "cstoreActivity": 1, "$db": "admin" }).await;
                let mut indexes = documents(&activity, "search_indexes");
                indexes.sort_by_key(|it| it.get_str("name").ok() != Some("binary"));
                let has_int8 = indexes
                    .iter()
                    .map(|it| it.get_i64("memory_bytes").expect("a size") > INT8_BYTES);
                if has_int8.eq(expected.iter().copied()) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, is_reached)
            .await
            .expect(name);
    }
    server.stop().await;
}
