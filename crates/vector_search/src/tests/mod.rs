//! Tests through the public interface, and their fixtures.

mod forms;
mod model;
mod resources;
mod results;
mod validation;

use std::sync::Arc;

use bson::raw::{RawBson, RawDocument, RawDocumentBuf};
use bson::spec::BinarySubtype;
use bson::{Binary, rawdoc};
use document::DocumentError;
use document::raw::{self, DocumentWriter};
use search_segments::{Builder, Part, Segment};

use crate::{BoundQuery, Definition, Index, Query};

fn vector_field(path: &str, dimensions: i32, similarity: &str) -> RawDocumentBuf {
    rawdoc! { "type": "vector", "path": path, "numDimensions": dimensions, "similarity": similarity }
}

fn filter_field(path: &str) -> RawDocumentBuf {
    rawdoc! { "type": "filter", "path": path }
}

fn define(definition: RawDocumentBuf) -> Arc<Definition> {
    Arc::new(Definition::parse(&definition).unwrap())
}

/// `base` with the fields of `changes` replaced or added.
fn with(base: &RawDocument, changes: &RawDocument) -> RawDocumentBuf {
    let mut writer = DocumentWriter::new();
    let kept = raw::elements(base).filter(|it| raw::field(changes, it.name).is_none());
    kept.chain(raw::elements(changes))
        .for_each(|it| writer.copy(&it));
    writer.finish()
}

/// Binds an exact search for `[1, 0]` at the path `v`, with some options changed.
fn bind(
    definition: &Arc<Definition>,
    changes: RawDocumentBuf,
) -> Result<BoundQuery, DocumentError> {
    let base =
        rawdoc! { "index": "i", "path": "v", "queryVector": [1, 0], "exact": true, "limit": 5 };
    Query::parse(&with(&base, &changes))?.bind(definition)
}

fn index_of(definition: &Arc<Definition>, documents: &[RawDocumentBuf]) -> Index {
    let mut index = Index::new(Arc::clone(definition));
    for document in documents {
        index.insert(index.prepare(document));
    }
    index
}

/// A segment whose keys are consecutive numbers.
fn segment_of(definition: &Definition, first_key: u32, documents: &[RawDocumentBuf]) -> Vec<u8> {
    let (mut builder, mut bytes) = (Builder::default(), Vec::new());
    for (document, key) in documents.iter().zip(first_key..) {
        definition.add_fields(&mut builder, document);
        builder.end_document(&key.to_be_bytes(), 0);
    }
    builder.finish(&mut bytes).unwrap();
    bytes
}

fn part_of(segment: Vec<u8>) -> Part {
    Part::new(Segment::in_memory(segment).unwrap())
}

fn keys_found(query: &BoundQuery, parts: &[Part]) -> Vec<u32> {
    let key = |(part, number): (usize, u32)| {
        let mut keys = parts[part].segment().keys();
        u32::from_be_bytes(keys.values_of(number).next().unwrap().try_into().unwrap())
    };
    query
        .candidates_in(parts, &|| false)
        .into_iter()
        .map(key)
        .collect()
}

fn stored(index: &Index) -> Vec<u8> {
    let mut bytes = Vec::new();
    index.write(&mut bytes).unwrap();
    bytes
}

fn binary(subtype: BinarySubtype, bytes: &[u8]) -> RawBson {
    let bytes = bytes.to_vec();
    RawBson::Binary(Binary { subtype, bytes })
}

fn binary_vector(element_type: u8, bytes: &[u8]) -> RawBson {
    binary(BinarySubtype::Vector, &[&[element_type, 0], bytes].concat())
}

fn float32(elements: &[f32]) -> RawBson {
    let bytes: Vec<u8> = elements.iter().flat_map(|it| it.to_le_bytes()).collect();
    binary_vector(0x27, &bytes)
}

fn int8(elements: &[i8]) -> RawBson {
    let bytes: Vec<u8> = elements.iter().map(|it| *it as u8).collect();
    binary_vector(0x03, &bytes)
}

fn bits(bytes: &[u8]) -> RawBson {
    binary_vector(0x10, bytes)
}
