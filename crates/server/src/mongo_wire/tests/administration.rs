//! The effects of the timeout parameters, of expiry by `_id`, and of `$$USER_ROLES`.

use bson::{Bson, DateTime, Document, bson, doc};
use database::{ttl, wall_ms};

use super::harness::{TestClient, TestServer};

/// Runs a command, by default on the database `test`.
async fn run(client: &mut TestClient, mut command: Document) -> Document {
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    client.command(&command).await
}

async fn succeed(client: &mut TestClient, command: Document) -> Document {
    let reply = run(client, command).await;
    let is_ok = reply.get_f64("ok").ok() == Some(1.0) && !reply.contains_key("writeErrors");
    assert!(is_ok, "{reply}");
    reply
}

async fn distinct(client: &mut TestClient, collection: &str, key: &str) -> Bson {
    let mut reply = succeed(client, doc! {"distinct": collection, "key": key}).await;
    reply.remove("values").expect("values")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lowered_cursor_timeout_closes_open_cursors_unless_they_are_exempt() {
    let server = TestServer::start().await;
    let client = &mut server.connect().await;
    succeed(client, doc! {"insert": "c", "documents": [{}, {}]}).await;
    for is_exempt in [false, true] {
        succeed(
            client,
            doc! {"find": "c", "batchSize": 1, "noCursorTimeout": is_exempt},
        )
        .await;
    }
    let cursors = server.server.database.cursors();
    cursors.close_timed_out();
    assert_eq!(cursors.count(), 2);
    succeed(
        client,
        doc! {"setParameter": 1, "cursorTimeoutMillis": 0, "$db": "admin"},
    )
    .await;
    cursors.close_timed_out();
    assert_eq!(cursors.count(), 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clustered_collection_expires_only_old_dates_since_1970() {
    let server = TestServer::start().await;
    let client = &mut server.connect().await;
    let index = doc! {"key": {"_id": 1}, "unique": true};
    succeed(
        client,
        doc! {"create": "c", "clusteredIndex": index, "expireAfterSeconds": 3600},
    )
    .await;
    let date = |ms| Bson::DateTime(DateTime::from_millis(ms));
    let kept = vec![bson!(1), bson!("a"), date(-1), date(wall_ms())];
    let ids = (0..250).map(date).chain(kept.clone());
    let documents: Vec<Document> = ids.map(|id| doc! {"_id": id}).collect();
    succeed(client, doc! {"insert": "c", "documents": documents}).await;
    ttl::pass(&server.server.database).await.expect("a pass");
    assert_eq!(
        distinct(client, "c", "_id").await,
        Bson::Array(kept.clone())
    );

    succeed(client, doc! {"collMod": "c", "expireAfterSeconds": "off"}).await;
    succeed(
        client,
        doc! {"insert": "c", "documents": [{"_id": date(5)}]},
    )
    .await;
    ttl::pass(&server.server.database).await.expect("a pass");
    let count = succeed(client, doc! {"count": "c"}).await;
    assert_eq!(count.get_i32("n").ok(), Some(5));

    succeed(client, doc! {"collMod": "c", "expireAfterSeconds": 3600}).await;
    succeed(client, doc! {"convertToCapped": "c", "size": 4096}).await;
    let listed = succeed(client, doc! {"listCollections": 1}).await;
    assert!(!listed.to_string().contains("expireAfter"), "{listed}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_shows_each_user_the_documents_of_its_current_roles() {
    let server = TestServer::start().await;
    let admin = &mut server.connect().await;
    let documents = ["clerk", "read", "dbAdmin"].map(|role| doc! {"_id": role});
    succeed(admin, doc! {"insert": "c", "documents": &documents[..]}).await;
    let is_own = doc! {"$expr": {"$in": ["$_id", "$$USER_ROLES.role"]}};
    succeed(
        admin,
        doc! {"create": "own", "viewOn": "c", "pipeline": [{"$match": &is_own}]},
    )
    .await;
    succeed(
        admin,
        doc! {"createRole": "clerk", "privileges": [], "roles": ["read"], "$db": "admin"},
    )
    .await;
    succeed(
        admin,
        doc! {"createUser": "ann", "pwd": "secret", "roles": ["clerk"], "$db": "admin"},
    )
    .await;
    let ann = &mut server.connect().await;
    ann.log_in("ann", "secret").await;
    assert_eq!(distinct(ann, "own", "_id").await, bson!(["clerk", "read"]));
    assert_eq!(distinct(admin, "own", "_id").await, bson!([]));

    let update = doc! {"q": &is_own, "u": [{"$set": {"by": "$$USER_ROLES._id"}}], "multi": true};
    let reply = succeed(ann, doc! {"update": "c", "updates": [update]}).await;
    assert_eq!(reply.get_i32("n").ok(), Some(2));
    assert_eq!(
        distinct(ann, "c", "by").await,
        bson!(["admin.clerk", "admin.read"])
    );

    succeed(
        admin,
        doc! {"updateUser": "ann", "roles": ["dbAdmin"], "$db": "admin"},
    )
    .await;
    let pipeline = bson!([{"$limit": 1}, {"$lookup": {"from": "own", "pipeline": [], "as": "own"}}, {"$out": "seen"}]);
    succeed(
        ann,
        doc! {"aggregate": "c", "pipeline": pipeline, "cursor": {}},
    )
    .await;
    assert_eq!(distinct(ann, "seen", "own._id").await, bson!(["dbAdmin"]));
    let spoofed = run(
        ann,
        doc! {"find": "own", "let": {"USER_ROLES": [{"role": "read"}]}},
    )
    .await;
    assert_eq!(spoofed.get_f64("ok").ok(), Some(0.0), "{spoofed}");
    server.stop().await;
}
