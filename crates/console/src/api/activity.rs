//! Running operations and query statistics. Each member has its own, so all members are asked.

use bson::{RawDocumentBuf, rawdoc};
use client::ClientError;
use serde_json::{Value, json};

use super::report;
use super::request::{Reply, Request, parse_value};
use crate::error::Error;
use crate::link::Batch;

/// The number of rows from one member. They are read as one batch.
const ROWS_MAX: i32 = 500;

pub(super) fn operations(request: &mut Request<'_>) -> Reply {
    let mut list = |all_users: bool| {
        let source = rawdoc! { "$currentOp": { "allUsers": all_users } };
        let mut reply = ask_members(
            request,
            source,
            rawdoc! { "microsecs_running": -1 },
            &["command"],
        )?;
        reply["allUsers"] = all_users.into();
        Ok(reply)
    };
    match list(true) {
        Err(Error::Client(ClientError::Unauthorized { .. })) => list(false),
        reply => reply,
    }
}

pub(super) fn query_shapes(request: &mut Request<'_>) -> Reply {
    let order = rawdoc! { "metrics.totalExecMicros.sum": -1 };
    ask_members(
        request,
        rawdoc! { "$queryStats": {} },
        order,
        &["filter", "sort", "pipeline"],
    )
}

pub(super) fn kill(request: &mut Request<'_>) -> Reply {
    let arguments = request.arguments;
    let id = parse_value("id", &arguments.id)?;
    let command = rawdoc! { "killOp": 1, "op": document::raw::owned(id.value()) };
    // The same id means another operation on another member, so this must not follow a failover.
    let mut connection = request.session.pool.connect()?;
    if connection.hello()?.get_str("me").unwrap_or_default() != arguments.member {
        connection = request.session.pool.member(&arguments.member)?;
    }
    connection.run("admin", command)?;
    Ok(Value::Null)
}

/// The first rows of the stage `source` on each member, and the errors of the secondaries.
fn ask_members(
    request: &mut Request<'_>,
    source: RawDocumentBuf,
    order: RawDocumentBuf,
    as_text: &[&str],
) -> Reply {
    let command = rawdoc! {
        "aggregate": 1,
        "pipeline": [source, { "$sort": order }, { "$limit": ROWS_MAX }],
        "cursor": { "batchSize": ROWS_MAX + 1 },
        "$readPreference": { "mode": "nearest" },
    };
    let hello = request.link.hello()?;
    let primary = hello.get_str("me").unwrap_or_default();
    let own = request.link.read_all("admin", &command)?;
    let mut members = vec![json!({ "member": primary, "rows": report::list(&own, as_text) })];
    let pool = &request.session.pool;
    let ask =
        |member: &str| Batch::from_reply(&pool.member(member)?.run("admin", command.clone())?);
    for member in pool.members().iter().filter(|it| *it != primary) {
        members.push(match ask(member) {
            Ok(batch) => {
                json!({ "member": member, "rows": report::list(&batch.documents, as_text) })
            }
            Err(error) => json!({ "member": member, "rows": [], "error": error.to_string() }),
        });
    }
    let listed = ["hosts", "passives"]
        .into_iter()
        .flat_map(|it| hello.get_array(it));
    for member in listed
        .flat_map(document::raw::members)
        .filter_map(|it| it.as_str())
    {
        if members.iter().all(|it| it["member"] != member) {
            members.push(json!({ "member": member, "rows": [], "error": "it is beyond a direct connection or a tunnel" }));
        }
    }
    Ok(json!({ "members": members }))
}
