//! Equality for `enum` and `uniqueItems`: by value, ignoring field order and collations.

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::Edition;
use document::key_encoding::{self, Direction};
use document::raw::{self, DocumentWriter};

/// A key that is identical for equal values.
pub(super) fn key(value: RawBsonRef<'_>, edition: Edition) -> Vec<u8> {
    let mut key = Vec::new();
    let sorted = match value {
        // Field order is significant in the first edition.
        RawBsonRef::Document(_) | RawBsonRef::Array(_) if edition > Edition::First => {
            Some(sorted(value))
        }
        _ => None,
    };
    let value = sorted.as_ref().map_or(value, RawBson::as_raw_bson_ref);
    key_encoding::encode(value, Direction::Ascending, &mut key);
    key
}

/// The value with the fields of all nested documents sorted by name.
fn sorted(value: RawBsonRef<'_>) -> RawBson {
    match value {
        RawBsonRef::Document(document) => RawBson::Document(sorted_fields(document)),
        RawBsonRef::Array(array) => RawBson::Array(raw::members(array).map(sorted).collect()),
        scalar => raw::owned(scalar),
    }
}

fn sorted_fields(document: &RawDocument) -> bson::RawDocumentBuf {
    let mut fields: Vec<_> = raw::elements(document).collect();
    fields.sort_by_key(|field| field.name);
    let mut out = DocumentWriter::with_capacity(document.as_bytes().len());
    for field in fields {
        match raw::is_container(field.kind()) {
            true => out.append(field.name, sorted(field.value()).as_raw_bson_ref()),
            false => out.copy(&field),
        }
    }
    out.finish()
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use crate::Context;
    use crate::filter::Filter;
    use crate::testing::raw;
    use document::Edition;

    #[test]
    fn the_first_edition_keeps_its_schema_equality_and_syntax() {
        let accepts = |schema: Document, edition: Edition| {
            let context = Context::checking().in_edition(edition);
            let query = raw(doc! { "$jsonSchema": { "properties": { "a": schema } } });
            let document = raw(doc! { "a": [{ "x": 1, "y": 1 }, { "y": 1, "x": 1 }] });
            Filter::parse_in(&query, &context).map(|filter| filter.matches(&document))
        };
        let unique = doc! { "uniqueItems": true };
        assert_eq!(accepts(unique.clone(), Edition::First), Ok(true));
        assert_eq!(accepts(unique, Edition::Second), Ok(false));
        let listed = doc! { "enum": [[{ "x": 1, "y": 1 }, { "x": 1, "y": 1 }]] };
        assert_eq!(accepts(listed.clone(), Edition::First), Ok(false));
        assert_eq!(accepts(listed, Edition::Second), Ok(true));
        for new in [doc! { "items": [] }, doc! { "encrypt": {} }] {
            assert!(accepts(new.clone(), Edition::First).is_err());
            assert!(accepts(new, Edition::Second).is_ok());
        }
    }
}
