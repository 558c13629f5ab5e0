//! `$indexStats`: this member's usage counts for each index of a collection.

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use database::wall_ms;
use document::raw::DocumentWriter;
use query::IndexUsage;
use state_machine::IndexEntry;

use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;

/// A row for each index, including those being built; none if the collection does not exist.
pub(super) async fn rows(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    match options {
        RawBsonRef::Document(options) if options.is_empty() => {}
        _ => {
            return Err(Failure::new(
                Code::Location(28803),
                "The $indexStats stage specification must be an empty object",
            ));
        }
    }
    let (snapshot, namespace) = super::described(invocation, "$indexStats").await?;
    let Some(collection) = snapshot.collection(&namespace) else {
        return Ok(Vec::new());
    };
    let host = &invocation.server.settings.advertise;
    let rows = collection.indexes.iter().map(|index| row(index, host));
    rows.collect()
}

fn row(index: &IndexEntry, host: &str) -> Result<RawDocumentBuf, Failure> {
    let usage = IndexUsage::of(index);
    let operations = i64::try_from(usage.operations()).unwrap_or(i64::MAX);
    let mut row = DocumentWriter::new();
    row.string("name", &index.name);
    row.document("key", &index.key);
    row.string("host", host);
    row.open_document("accesses");
    row.i64("ops", operations);
    row.date("since", usage.since_ms(wall_ms()));
    row.close();
    row.document("spec", &index.spec);
    if !index.is_ready() {
        row.bool("building", true);
    }
    Ok(row.finish())
}
