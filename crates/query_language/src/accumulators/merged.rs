//! Merges objects; a later field overwrites an earlier one of the same name.

use bson::raw::{RawBson, RawBsonRef};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use crate::field_list::FieldList;

/// Fields in order of first occurrence, each with its latest value.
#[derive(Debug, Default)]
pub(crate) struct MergedObject {
    /// Each field's value, and the encoded size of the field in bytes.
    fields: FieldList<(RawBson, usize)>,
    /// The total size of the fields.
    pub bytes: usize,
}

impl MergedObject {
    pub fn add(&mut self, value: RawBsonRef<'_>) -> Result<(), DocumentError> {
        let object = match value {
            RawBsonRef::Document(object) => object,
            RawBsonRef::Null | RawBsonRef::Undefined => return Ok(()),
            other => {
                return Err(DocumentError::location(
                    40400,
                    format!(
                        "$mergeObjects requires object inputs, but input {} is of type {}",
                        display::computed(other),
                        display::type_name(other.element_type())
                    ),
                ));
            }
        };
        for element in raw::elements(object) {
            let field = (raw::owned(element.value()), element.bytes.len());
            self.bytes += field.1;
            match self.fields.get_mut(element.name) {
                Some(earlier) => {
                    self.bytes -= earlier.1;
                    *earlier = field;
                }
                None => self.fields.push(element.name, field),
            }
        }
        Ok(())
    }

    pub fn finish(&self) -> bson::RawDocumentBuf {
        let mut out = DocumentWriter::with_capacity(self.bytes + 5);
        for (name, (value, _)) in self.fields.iter() {
            out.append(name, value.as_raw_bson_ref());
        }
        out.finish()
    }
}
