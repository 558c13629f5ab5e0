//! The form of an index that needs no memory: columns in segments, without a graph.
//!
//! Each vector field has two columns for each element type: the vectors, and their sketches (see
//! [`vector_index::append_sketch`]). Each filter field has a column of keys. A child is a row before
//! that of its document. Column names start with a zero byte, which no path in a document does.

mod rows;
mod search;

use bson::raw::RawDocument;
use search_segments::{Builder, Layout};
use vector_index::Vector;

use crate::definition::{Definition, Level};
use crate::filter::RowKeys;
use crate::vector;

impl Definition {
    /// Adds a row for each child of `document`, and then the document's own fields. The caller ends
    /// the document. Unusable values are skipped.
    pub fn add_fields(&self, builder: &mut Builder, document: &RawDocument) {
        for child in self.children(document) {
            self.add_row(builder, Level::Child, child);
            builder.end_child();
        }
        self.add_row(builder, Level::Document, document);
    }

    fn add_row(&self, builder: &mut Builder, level: Level, row: &RawDocument) {
        for (position, field) in self.vectors.iter().enumerate() {
            if field.path.level == level
                && let Some(vector) = field.read(row)
            {
                let column = builder.field(&vector_column(position, &vector), Layout::Opaque);
                builder.add_value(column, &encode(&vector));
                let mut sketch = Vec::new();
                if vector_index::append_sketch(&vector, &mut sketch) {
                    let column = builder.field(&sketch_column(position, &vector), Layout::Opaque);
                    builder.add_value(column, &sketch);
                }
            }
        }
        for (position, field) in self.filters.iter().enumerate() {
            if field.path.level == level
                && let Some(keys) = RowKeys::read(row, field)
            {
                let column = builder.field(&filter_column(position), Layout::Values);
                keys.0.iter().for_each(|key| builder.add_value(column, key));
            }
        }
    }
}

fn vector_column(field: usize, vector: &Vector) -> String {
    format!("\0vector {field} {}", vector::element_type(vector))
}

fn sketch_column(field: usize, vector: &Vector) -> String {
    format!("\0sketch {field} {}", vector::element_type(vector))
}

fn filter_column(field: usize) -> String {
    format!("\0filter {field}")
}

fn encode(vector: &Vector) -> Vec<u8> {
    match vector {
        Vector::Float32(elements) => elements.iter().flat_map(|it| it.to_le_bytes()).collect(),
        Vector::Int8(elements) => elements.iter().map(|it| *it as u8).collect(),
        Vector::Bits(bytes) => bytes.clone(),
    }
}

/// Replaces the elements of `vector`, which has the type that `bytes` were encoded from.
fn decode(bytes: &[u8], vector: &mut Vector) {
    match vector {
        Vector::Float32(elements) => {
            elements.clear();
            elements.extend(bytes.as_chunks().0.iter().map(|it| f32::from_le_bytes(*it)));
        }
        Vector::Int8(elements) => {
            elements.clear();
            elements.extend(bytes.iter().map(|it| *it as i8));
        }
        Vector::Bits(elements) => bytes.clone_into(elements),
    }
}
