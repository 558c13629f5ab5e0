//! Assembles one document from the next row of each column. The first column below a schema node
//! determines whether the node is null and where its list ends; the node's other columns must
//! agree.

use bson::{Bson, Document};
use document::validate::DOCUMENT_BYTES_MAX;

use super::Nulls;
use super::column::Column;
use super::layout::{Field, Kind, Node};
use super::values::{Conversion, Stored};
use crate::Error;

/// The overhead of a BSON element: its type byte and the terminator of its name.
const ELEMENT_BYTES: usize = 2;
/// The JSON text of a value is at most this many times as long as its BSON.
const JSON_EXPANSION_MAX: usize = 16;

pub(super) struct Assembly<'a> {
    pub columns: &'a mut [Column],
    pub conversions: &'a mut [Conversion],
    pub nulls: Nulls,
    /// A lower bound on the document's BSON size so far.
    pub bytes: usize,
}

impl Assembly<'_> {
    pub fn document(&mut self, fields: &[Field]) -> Result<Document, Error> {
        let mut document = Document::new();
        for field in fields {
            match self.value(&field.node)? {
                Bson::Null if field.omit_null => {}
                Bson::Document(others) if field.is_inlined => {
                    for (name, value) in others {
                        self.insert(&mut document, name, value)?;
                    }
                }
                value => self.insert(&mut document, field.name.clone(), value)?,
            }
        }
        Ok(document)
    }

    fn value(&mut self, node: &Node) -> Result<Bson, Error> {
        let first = node.columns.start;
        let definition = self.columns[first].definition()?;
        if definition < node.definition {
            return self.skip(node, definition).map(|()| Bson::Null);
        }
        match &node.kind {
            Kind::Leaf => self.leaf(first),
            Kind::Struct(fields) => self.document(fields).map(Bson::Document),
            Kind::List {
                element,
                repetition,
            } => {
                let mut array = Vec::new();
                self.repeat(node, *repetition, |this| {
                    let index_digits = array.len().checked_ilog10().unwrap_or(0) as usize + 1;
                    this.count(ELEMENT_BYTES + index_digits)?;
                    array.push(this.value(element)?);
                    Ok(())
                })?;
                Ok(Bson::Array(array))
            }
            Kind::Map {
                key,
                value,
                repetition,
            } => {
                let mut map = Document::new();
                self.repeat(node, *repetition, |this| {
                    let Bson::String(key) = this.value(key)? else {
                        let path = &this.conversions[first].path;
                        return Err(Error::Value(format!("the map {path:?} has a null key")));
                    };
                    // Avoid counting the key twice: `leaf` has counted it, and `insert` counts it
                    // again.
                    this.bytes -= key.len();
                    match this.value(value)? {
                        Bson::Null if this.nulls == Nulls::Omit => Ok(()),
                        value => this.insert(&mut map, key, value),
                    }
                })?;
                Ok(Bson::Document(map))
            }
        }
    }

    fn leaf(&mut self, column: usize) -> Result<Bson, Error> {
        let stored = self.columns[column].take()?;
        let length = match stored {
            Stored::Bytes(bytes) => bytes.len(),
            _ => 0,
        };
        if length > JSON_EXPANSION_MAX * DOCUMENT_BYTES_MAX {
            return Err(too_large());
        }
        let value = self.conversions[column].convert(stored)?;
        self.count(match &value {
            Bson::String(text) => text.len(),
            Bson::Binary(binary) => binary.bytes.len(),
            Bson::Document(_) | Bson::Array(_) => length / JSON_EXPANSION_MAX,
            _ => 0,
        })?;
        Ok(value)
    }

    /// Calls `entry` for each element of a list or map. The list or map itself must not be null.
    fn repeat(
        &mut self,
        node: &Node,
        repetition: i16,
        mut entry: impl FnMut(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let first = node.columns.start;
        if self.columns[first].definition()? == node.definition {
            return self.skip(node, node.definition);
        }
        loop {
            entry(self)?;
            if self.columns[first].repetition() != repetition {
                return Ok(());
            }
        }
    }

    fn skip(&mut self, node: &Node, definition: i16) -> Result<(), Error> {
        let mut columns = self.columns[node.columns.clone()].iter_mut();
        columns.try_for_each(|column| column.skip(definition))
    }

    fn insert(&mut self, document: &mut Document, name: String, value: Bson) -> Result<(), Error> {
        self.count(ELEMENT_BYTES + name.len())?;
        if document.contains_key(&name) {
            return Err(Error::Value(format!("duplicate field {name:?}")));
        }
        document.insert(name, value);
        Ok(())
    }

    /// Adds `bytes` to the document's size, and fails as soon as it exceeds the limit. The check
    /// cannot wait until the end, because a few encoded bytes can expand to millions of values.
    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > DOCUMENT_BYTES_MAX {
            return Err(too_large());
        }
        Ok(())
    }
}

fn too_large() -> Error {
    Error::Value("the document exceeds the limit of 16 MiB".to_owned())
}
