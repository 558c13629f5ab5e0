//! Splits documents into the columns of a row group. The schema must have been inferred from the
//! same documents.

use std::io::Write;

use bson::error::Result;
use bson::{RawBsonRef, RawDocument};
use parquet::file::writer::SerializedFileWriter;

use super::column::{Column, Levels};
use super::schema::{Kind, Node, Schema, Struct};
use crate::extended_json;

/// The rows that have not been written yet.
pub(super) struct RowGroup<'a> {
    schema: &'a Schema,
    columns: Vec<Column>,
    pub rows: usize,
}

impl<'a> RowGroup<'a> {
    pub fn new(schema: &'a Schema) -> RowGroup<'a> {
        RowGroup {
            schema,
            columns: schema.leaves.iter().map(|_| Column::default()).collect(),
            rows: 0,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.columns.iter().map(Column::memory_bytes).sum()
    }

    pub fn push(&mut self, document: &RawDocument) -> Result<()> {
        self.rows += 1;
        let top = Levels {
            definition: 0,
            repetition: 0,
        };
        let others = self.push_fields(&self.schema.root, document, top, 0)?;
        if self.schema.other_fields.is_none() {
            assert!(others.is_empty(), "every field has a column");
            return Ok(());
        }
        let column = self.columns.last_mut().expect("it is the last column");
        if others.is_empty() {
            column.push_null(top);
            return Ok(());
        }
        column.push_with(deeper(top), |out| {
            extended_json::write_object(others.into_iter().map(Ok), out)
        })
    }

    /// Writes the rows, and starts an empty row group.
    pub fn write<W: Write + Send>(
        &mut self,
        file: &mut SerializedFileWriter<W>,
    ) -> parquet::errors::Result<()> {
        let full = std::mem::replace(self, RowGroup::new(self.schema));
        let mut group = file.next_row_group()?;
        for column in full.columns {
            let mut writer = group.next_column()?.expect("the file has these columns");
            column.write(writer.untyped())?;
            writer.close()?;
        }
        group.close().map(|_| ())
    }

    /// Adds a value or a null for every field of `schema`, and returns the document's fields that
    /// have no column.
    fn push_fields<'d>(
        &mut self,
        schema: &Struct,
        document: &'d RawDocument,
        levels: Levels,
        lists: i16,
    ) -> Result<Vec<(&'d str, RawBsonRef<'d>)>> {
        let mut values = vec![None; schema.fields.len()];
        let mut others = Vec::new();
        for field in document {
            let (name, value) = field?;
            match schema.by_name.get(name.as_str()) {
                Some(index) if values[*index].is_none() => values[*index] = Some(value),
                _ => others.push((name.as_str(), value)),
            }
        }
        for (field, value) in schema.fields.iter().zip(values) {
            let value = value.unwrap_or(RawBsonRef::Null);
            self.push_value(&field.node, value, levels, lists)?;
        }
        Ok(others)
    }

    /// Adds `value` to the columns below `node`. `levels` are the levels that a null at `node`
    /// would have, and `lists` is the number of enclosing lists.
    fn push_value(
        &mut self,
        node: &Node,
        value: RawBsonRef<'_>,
        levels: Levels,
        lists: i16,
    ) -> Result<()> {
        let defined = deeper(levels);
        match (&node.kind, value) {
            (_, RawBsonRef::Null) => self.push_nulls(node, levels),
            (Kind::Leaf(leaf), value) => {
                self.columns[node.columns.start].push(defined, *leaf, value)?;
            }
            (Kind::Struct(fields), RawBsonRef::Document(document)) => {
                let others = self.push_fields(fields, document, defined, lists)?;
                assert!(others.is_empty(), "a struct has all of its fields");
            }
            (Kind::List(_), RawBsonRef::Array(array)) if array.is_empty() => {
                self.push_nulls(node, defined);
            }
            (Kind::List(element), RawBsonRef::Array(array)) => {
                let mut levels = deeper(defined);
                for value in array {
                    self.push_value(element, value?, levels, lists + 1)?;
                    levels.repetition = lists + 1;
                }
            }
            _ => unreachable!("mixed types make a column JSON"),
        }
        Ok(())
    }

    fn push_nulls(&mut self, node: &Node, levels: Levels) {
        for column in &mut self.columns[node.columns.clone()] {
            column.push_null(levels);
        }
    }
}

fn deeper(levels: Levels) -> Levels {
    Levels {
        definition: levels.definition + 1,
        ..levels
    }
}
