//! Null and undefined optional arguments, which drivers and object mappers send for unset options.
//! Each field of every registered command is sent with these values, and the result must be the
//! same as without the field.

use bson::{Bson, Document, doc};

use super::harness::{TestClient, TestServer};
use crate::mongo_wire::commands::{self, Command};
use crate::request::ANY_COMMANDS;

/// A valid request for the command, on a server with `test.c`. Commands that are not listed accept
/// `{name: 1}`, or fail regardless of their arguments.
fn request(command: &Command) -> Document {
    let mut request = match command.name {
        "find" | "count" | "insert" | "update" | "delete" | "findAndModify" | "distinct"
        | "aggregate" | "createIndexes" | "dropIndexes" | "listIndexes" | "drop" | "collMod"
        | "create" | "validate" | "collStats" | "killCursors" | "planCacheClear" => {
            doc! { command.name: "c" }
        }
        "getMore" => doc! { "getMore": 1i64 },
        "explain" => doc! { "explain": { "find": "c" } },
        "renameCollection" => doc! { "renameCollection": "test.c" },
        "configureFailPoint" => doc! { "configureFailPoint": "failCommand" },
        name => doc! { name: 1 },
    };
    request.extend(match command.name {
        "insert" => doc! { "documents": [{ "a": 1 }] },
        "update" => doc! { "updates": [{ "q": {}, "u": { "$set": { "b": 1 } } }] },
        "delete" => doc! { "deletes": [{ "q": { "a": 2 }, "limit": 0 }] },
        "findAndModify" => doc! { "update": { "$set": { "b": 2 } } },
        "distinct" => doc! { "key": "a" },
        "aggregate" => doc! { "pipeline": [], "cursor": {} },
        "createIndexes" => doc! { "indexes": [{ "key": { "a": 1 }, "name": "a_1" }] },
        "dropIndexes" => doc! { "index": "a_1" },
        "getMore" => doc! { "collection": "c" },
        "killCursors" => doc! { "cursors": [1i64] },
        "renameCollection" => doc! { "to": "test.c" },
        "configureFailPoint" => doc! { "mode": "off" },
        "bulkWrite" => doc! {
            "ops": [{ "insert": 0, "document": {} }],
            "nsInfo": [{ "ns": "test.c" }],
        },
        _ => doc! {},
    });
    let database = if command.admin_only { "admin" } else { "test" };
    request.insert("$db", database);
    request
}

/// The reply's error code; 0 for success.
async fn code(client: &mut TestClient, request: &Document) -> i32 {
    let reply = client.command(request).await;
    reply.get_i32("code").unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn null_and_undefined_arguments_are_treated_as_absent() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let made = doc! { "insert": "c", "documents": [{ "a": 1 }], "$db": "test" };
    code(&mut client, &made).await;
    for command in commands::all() {
        let Some(fields) = &command.fields else {
            continue;
        };
        // Skip these commands: repeating them is slow and does not test their fields. Only one
        // backup can run at a time, and a leadership transfer needs another member.
        if matches!(
            command.name,
            "cstoreBackup" | "cstoreTransferLeadership" | "replSetStepDown"
        ) {
            continue;
        }
        let request = request(command);
        let mut listed: Vec<&str> = fields.known.iter().chain(fields.refused).copied().collect();
        // The generic arguments share one parser, so two commands cover them.
        if matches!(command.name, "find" | "insert") {
            listed.extend(ANY_COMMANDS.iter().filter(|name| **name != "$db"));
        }
        for field in listed {
            let mut without = request.clone();
            without.remove(field);
            let expected = match (command.name, field) {
                // MongoDB takes a number or "off" here, and nothing else.
                ("collMod", "expireAfterSeconds") => 14,
                _ => code(&mut client, &without).await,
            };
            for nothing in [Bson::Null, Bson::Undefined] {
                let mut with = without.clone();
                with.insert(field, nothing.clone());
                let got = code(&mut client, &with).await;
                assert_eq!(got, expected, "{}: {field}: {nothing}", command.name);
            }
        }
        let mut unknown = request.clone();
        unknown.insert("frobnicate", Bson::Null);
        let got = code(&mut client, &unknown).await;
        assert_eq!(got, 40415, "{}: an unknown field", command.name);
        if matches!(command.name, "drop" | "dropDatabase") {
            code(&mut client, &made).await;
        }
    }
    server.stop().await;
}

/// Nested options are parsed separately from the command's own fields.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_and_nested_options_accept_null_and_undefined() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let update = doc! {
        "q": {}, "u": { "$set": { "a": 1 } }, "multi": null, "upsert": null, "arrayFilters": null,
        "hint": Bson::Undefined, "sort": null, "collation": null, "c": null,
    };
    let operation = doc! {
        "update": 0, "filter": {}, "updateMods": { "$set": { "a": 1 } }, "multi": null,
        "arrayFilters": null, "hint": null, "collation": null,
    };
    for request in [
        doc! { "update": "c", "updates": [update] },
        doc! { "delete": "c", "deletes": [{ "q": {}, "limit": 1, "hint": null, "collation": null }] },
        doc! { "bulkWrite": 1, "ops": [operation], "nsInfo": [{ "ns": "test.c" }], "$db": "admin" },
        doc! { "aggregate": "c", "pipeline": [], "cursor": { "batchSize": null } },
        doc! { "find": "c", "readConcern": { "level": null } },
        doc! { "insert": "c", "documents": [{}], "writeConcern": { "w": null, "wtimeout": null } },
        doc! { "create": "c", "idIndex": { "key": { "_id": 1 }, "name": "_id_", "collation": null } },
    ] {
        let mut request = request;
        if !request.contains_key("$db") {
            request.insert("$db", "test");
        }
        assert_eq!(code(&mut client, &request).await, 0, "{request}");
    }
    server.stop().await;
}
