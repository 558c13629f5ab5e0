//! Cluster activity reports, over the wire protocol and over HTTP.

use std::time::Duration;

use bson::{Bson, Document, doc};
use tokio::net::TcpListener;

use super::admin_port::get_with;
use super::harness::{TestClient, TestServer};
use crate::admin_http;
use crate::diagnostics::activity;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls `cstoreActivity` until the reply satisfies `is_so`.
async fn poll_activity(client: &mut TestClient, is_so: impl Fn(&Document) -> bool) -> Document {
    let asking = async {
        loop {
            let command = doc! {"cstoreActivity": 1, "$db": "admin"};
            let reply = client.command(&command).await;
            assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
            if is_so(&reply) {
                return reply;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, asking)
        .await
        .expect("in time")
}

fn numbers(reply: &Document, column: &str) -> Vec<i64> {
    let course = reply.get_document("course").expect("the last seconds");
    let column = course.get_array(column).expect("a column");
    column.iter().filter_map(Bson::as_i64).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_writes_are_reported_per_second_and_per_collection() {
    let server = TestServer::start().await;
    tokio::spawn(activity::run(server.server.diagnostics.clone()));
    let mut client = server.connect().await;
    for number in 0..5 {
        let insert = doc! {"insert": "c", "documents": [{"_id": number}], "$db": "shop"};
        client.command(&insert).await;
    }
    client.command(&doc! {"find": "c", "$db": "shop"}).await;
    let reply = poll_activity(&mut client, |reply| {
        numbers(reply, "writes").iter().sum::<i64>() == 5
            && numbers(reply, "reads").iter().sum::<i64>() == 1
    })
    .await;
    let course = reply.get_document("course").expect("the last seconds");
    let slowest = course.get_array("write_p99").expect("a column");
    assert!(slowest.iter().filter_map(Bson::as_f64).all(|ms| ms > 0.0));
    let members = reply.get_array("members").expect("the members");
    let member = members[0].as_document().expect("this one");
    assert_eq!(member.get_str("role").ok(), Some("leader"));
    assert_eq!(member.get_i64("connections").ok(), Some(1));

    // Rates are computed from totals sampled a few seconds apart, so keep writing while polling.
    let insert = doc! {"insert": "c", "documents": [{"later": true}], "$db": "shop"};
    let is_busy = |reply: &Document| {
        let busiest = reply.get_array("collections").expect("the busiest");
        busiest.iter().filter_map(Bson::as_document).any(|it| {
            it.get_str("namespace").ok() == Some("shop.c")
                && it.get_f64("writes").unwrap_or(0.0) > 0.0
        })
    };
    let mut writer = server.connect().await;
    let writing = async {
        loop {
            writer.command(&insert).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = writing => {}
        _ = poll_activity(&mut client, is_busy) => {}
    }
    server.stop().await;
}

/// The values in a slow command may appear in the server log, but not in the activity report.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_commands_are_reported_without_values_and_only_with_the_token() {
    let settings = |settings: &mut crate::Settings| {
        settings.slow_ms = -1;
        settings.admin_token = Some("open".to_owned());
    };
    let server = TestServer::start_with(settings).await;
    let mut client = server.connect().await;
    let find = doc! {"find": "<b>", "filter": {"name": "nobody's business"}, "$db": "shop"};
    client.command(&find).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(admin_http::serve(
        server.server.diagnostics.clone(),
        listener,
    ));
    let path = "/dashboard/activity?since=0";
    assert!(
        get_with(&address, path, "")
            .await
            .starts_with("HTTP/1.1 401")
    );
    let told = get_with(&address, path, "Authorization: Bearer open\r\n").await;
    assert!(told.starts_with("HTTP/1.1 200 OK"), "{told}");
    assert!(told.contains(r#""namespace":"shop.<b>""#), "{told}");
    assert!(!told.contains("nobody's business"), "{told}");
    let wrong = get_with(
        &address,
        "/dashboard/activity?since=x",
        "Authorization: Bearer open\r\n",
    );
    assert!(wrong.await.starts_with("HTTP/1.1 400"));
    for file in ["", "dashboard", "dashboard/style.css", "dashboard/page.js"] {
        let page = get_with(&address, &format!("/{file}"), "").await;
        assert!(page.starts_with("HTTP/1.1 200 OK"), "{file}");
        assert!(
            page.contains("Content-Security-Policy: default-src 'none'"),
            "{file}"
        );
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polled_commands_are_logged_but_not_listed_as_slow() {
    let server = TestServer::start_with(|settings| settings.slow_ms = -1).await;
    let mut client = server.connect().await;
    let polled = [
        "cstoreStatus",
        "cstoreActivity",
        "currentOp",
        "hello",
        "ping",
    ];
    for name in polled {
        client.command(&doc! {name: 1, "$db": "admin"}).await;
    }
    client.command(&doc! {"find": "c", "$db": "shop"}).await;
    let slow = |reply: &Document| -> Vec<Bson> {
        let rows = reply.get_array("slow").expect("the slow commands").iter();
        rows.filter_map(|row| row.as_document()?.get("command").cloned())
            .collect()
    };
    let find = Bson::from("find");
    let reply = poll_activity(&mut client, |reply| slow(reply).contains(&find)).await;
    assert_eq!(slow(&reply), [find]);
    let log = server.slow_lines.lock().join("\n");
    assert!(log.contains("cstoreStatus"), "{log}");
    server.stop().await;
}

/// Time spent waiting for change events does not count towards the slow operation threshold.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_for_change_events_does_not_count_as_slow() {
    let server = TestServer::start_with(|settings| settings.slow_ms = 300).await;
    let mut client = server.connect().await;
    let watch = doc! {
        "aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}, "$db": "shop",
    };
    let reply = client.command(&watch).await;
    let cursor = reply.get_document("cursor").expect("a cursor");
    let id = cursor.get_i64("id").expect("open");
    let more = doc! {"getMore": id, "collection": "c", "maxTimeMS": 900, "$db": "shop"};
    client.command(&more).await;
    assert!(
        server.slow_lines.lock().is_empty(),
        "{:?}",
        server.slow_lines
    );
    server.stop().await;
}
