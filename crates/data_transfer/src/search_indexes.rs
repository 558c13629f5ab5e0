//! Reads the search index definitions of another server, which may not support search at all.

use bson::{Document, RawDocument, RawDocumentBuf, doc, rawdoc};

/// The errors of a server without search: `CommandNotFound`, `CommandNotSupported`,
/// `SearchNotEnabled`, an unknown stage, and a stage that only Atlas allows.
pub const NO_SEARCH_CODES: [i32; 5] = [59, 115, 31082, 40324, 6_047_401];

/// The command that lists a collection's search indexes.
pub fn list_command(collection: &str) -> RawDocumentBuf {
    rawdoc! { "aggregate": collection, "pipeline": [{ "$listSearchIndexes": {} }], "cursor": {} }
}

/// Converts the rows of [`list_command`] to the specifications that `createSearchIndexes` takes in
/// `indexes`.
pub fn models(rows: &[RawDocumentBuf]) -> Result<Vec<Document>, bson::error::Error> {
    // MongoDB keeps listing a dropped index until every search process has removed it.
    let is_dropped = |row: &RawDocument| matches!(row.get_str("status"), Ok("DELETING"));
    let rows = rows.iter().filter(|row| !is_dropped(row));
    rows.map(|row| {
        let definition = Document::try_from(row.get_document("latestDefinition")?)?;
        // Older versions do not list the type, so infer it from the definition.
        let is_vector = definition.contains_key("fields");
        let implied = if is_vector { "vectorSearch" } else { "search" };
        let kind = row.get_str("type").unwrap_or(implied);
        Ok(doc! { "name": row.get_str("name")?, "type": kind, "definition": definition })
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_type_is_inferred_and_a_dropped_index_is_left_out() {
        let rows = [
            rawdoc! { "name": "a", "status": "READY", "latestDefinition": { "mappings": {} } },
            rawdoc! { "name": "b", "status": "FAILED", "latestDefinition": { "fields": [] } },
            rawdoc! { "name": "c", "status": "DELETING", "latestDefinition": { "fields": [] } },
        ];
        let expected = [
            doc! { "name": "a", "type": "search", "definition": { "mappings": {} } },
            doc! { "name": "b", "type": "vectorSearch", "definition": { "fields": [] } },
        ];
        assert_eq!(models(&rows).expect("valid"), expected);
    }
}
