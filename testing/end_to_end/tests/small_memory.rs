//! With the smallest memory budget, the largest operations succeed or fail with a final error.

use bson::{Binary, Document, doc, spec::BinarySubtype};
use end_to_end::Cluster;
use futures_util::TryStreamExt;
use mongodb::error::{Error, ErrorKind};
use mongodb::{Collection, IndexModel};
use splitmix::Random;

const SMALLEST: &str = "--memory=128";
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// A document of exactly `bytes` that does not compress.
fn document(id: i32, bytes: usize) -> Document {
    let with = |bytes| {
        let subtype = BinarySubtype::Generic;
        doc! { "_id": id, "n": -id, "data": Binary { subtype, bytes } }
    };
    let length = bytes - with(Vec::new()).to_vec().expect("it is BSON").len();
    let mut random = Random::new(7);
    let noise: Vec<u8> = (0..1 << 17).map(|_| random.next() as u8).collect();
    let mut data = noise.repeat(length / noise.len() + 1);
    data.truncate(length);
    with(data)
}

fn code_and_message(error: &Error) -> (i32, &str) {
    match &*error.kind {
        ErrorKind::Command(error) => (error.code, &error.message),
        other => panic!("{other}"),
    }
}

async fn things(cluster: &Cluster) -> Collection<Document> {
    cluster.client().await.database("test").collection("things")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_document_and_message_are_replicated_and_sent_in_a_snapshot() {
    let flags = [
        SMALLEST,
        "--log-retained-mib=0",
        "--election-timeout-ms=5000",
    ];
    let mut cluster = Cluster::start_with(2, &flags).await;
    let things = things(&cluster).await;
    // The driver reserves some bytes of the limit for itself.
    let largest = document(0, DOCUMENT_BYTES_MAX - 100);
    things.insert_one(&largest).await.expect("it fits");
    let message = (1..=47).map(|id| document(id, 1_000_000));
    things.insert_many(message).await.expect("it fits");
    let update = things.update_one(doc! { "_id": 0 }, doc! { "$set": { "n": 0 , "m": 1 } });
    assert_eq!(update.await.expect("it fits").modified_count, 1);
    let found = things.find_one(doc! { "m": 1 }).await.expect("it is read");
    assert!(found.expect("it exists").get("data") == largest.get("data"));

    let late = cluster.add_member();
    cluster.wait_for_voters(3).await;
    let generation = std::fs::read_to_string(cluster.data_dir(late).join("engine/CURRENT"));
    assert_ne!(generation.expect("it exists").trim(), "1", "no snapshot");
    cluster.cstore(&["check"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_build_and_a_sort_exceed_the_query_memory() {
    let cluster = Cluster::start_with(1, &[SMALLEST]).await;
    let things = things(&cluster).await;
    let template = document(0, 10_000);
    let documents = (0..4_000).map(|id| {
        let mut document = template.clone();
        document.extend(doc! { "_id": id, "n": -id });
        document
    });
    things.insert_many(documents).await.expect("they fit");

    let sort = || things.find(doc! {}).sort(doc! { "n": 1 });
    let error = sort().allow_disk_use(false).await.expect_err("no memory");
    let (code, message) = code_and_message(&error);
    assert!(
        code == 292 && message.contains("raise the memory budget"),
        "{error}"
    );
    let sorted = sort().await.expect("it spills");
    let ids = sorted.map_ok(|it| it.get_i32("_id").expect("an id"));
    let ids: Vec<i32> = ids.try_collect().await.expect("it is read");
    assert!(ids.into_iter().eq((0..4_000).rev()));

    let index = IndexModel::builder()
        .keys(doc! { "data": 1, "n": 1 })
        .build();
    things.create_index(index).await.expect("it is built");
    cluster.cstore(&["check"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_holds_the_largest_document_and_a_larger_one_is_not_retried() {
    let cluster = Cluster::start_with(1, &[SMALLEST]).await;
    let things = things(&cluster).await;
    let mut session = things.client().start_session().await.expect("a session");
    session.start_transaction().await.expect("it starts");
    let insert = things.insert_one(document(0, DOCUMENT_BYTES_MAX - 100));
    insert.session(&mut session).await.expect("it fits");
    session.commit_transaction().await.expect("it commits");

    session.start_transaction().await.expect("it starts");
    let mut id = 0;
    let error = loop {
        id += 1;
        let insert = things.insert_one(document(id, 200_000));
        if let Err(error) = insert.session(&mut session).await {
            break error;
        }
    };
    assert_eq!(code_and_message(&error).0, 257, "{error}");
    assert!(error.labels().is_empty(), "{error}");
    assert_eq!(things.count_documents(doc! {}).await.expect("a count"), 1);
}
