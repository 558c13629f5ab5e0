//! A collection's change events, by long polling. The page holds the resume token and each poll opens
//! its own stream, so a closed page leaves no cursor behind and a failover loses no event.

use bson::{RawBsonRef, rawdoc};
use serde_json::{Value, json};

use super::request::{Reply, Request, parse_document};
use crate::link::Batch;
use crate::literal;

const WAIT_MS: i32 = 2_000;
const EVENTS_MAX: i32 = 100;

pub(super) fn poll(request: &mut Request<'_>) -> Reply {
    let after = parse_document("id", &request.arguments.id)?;
    let is_first = after.is_empty();
    let options = if is_first {
        rawdoc! {}
    } else {
        rawdoc! { "startAfter": after }
    };
    let filter = parse_document("filter", &request.arguments.filter)?;
    let command = request.aggregate(vec![
        rawdoc! { "$changeStream": options },
        rawdoc! { "$match": filter },
    ]);
    let mut batch = Batch::from_reply(&request.run(&command)?)?;
    // The first poll returns at once, so that the page has a token to resume from.
    if batch.documents.is_empty() && batch.cursor.is_some() && !is_first {
        batch = request.link.next(
            &batch,
            &rawdoc! { "maxTimeMS": WAIT_MS, "batchSize": EVENTS_MAX },
        )?;
    }
    request.link.close(&batch);
    let token = batch
        .resume_token
        .map(|it| literal::line(RawBsonRef::Document(&it)));
    let events: Value = batch
        .documents
        .into_iter()
        .map(|it| request.session.large_documents.show(it))
        .collect();
    Ok(json!({ "token": token, "events": events }))
}
