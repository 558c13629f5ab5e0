//! Extracts a vector index from the mappings of an index of type `search`. Only vector mappings are
//! validated here; the text index validates the rest.

use bson::raw::{RawBsonRef, RawDocument};
use document::{DocumentError, raw};
use search_syntax::{Setting, StoredSource, invalid, unsupported};

use super::{Definition, VectorField};

/// The maximum length of a path. It bounds memory, because every path repeats its parents' names.
const PATH_BYTES_MAX: usize = 1024;

impl Definition {
    /// The vector fields (`knnVector`, `vector`) of a definition of type `search`, with its token,
    /// number, date, boolean, objectId and uuid fields as filter fields. `None` if it has no vector
    /// field.
    pub fn of_mappings(definition: &RawDocument) -> Result<Option<Definition>, DocumentError> {
        let mappings = raw::field(definition, "mappings").and_then(|it| it.as_document());
        let Some(mappings) = mappings.filter(|mappings| has_vector(mappings)) else {
            return Ok(None);
        };
        let stored_source = Setting::root("definition", definition).options(|options| {
            let stored_source = options.optional("storedSource", StoredSource::parse)?;
            options.skip_rest();
            Ok(stored_source.flatten())
        })?;
        let mut parsed = Definition {
            stored_source,
            ..Definition::default()
        };
        parsed.add_mappings(mappings, "")?;
        Ok(Some(parsed))
    }

    fn add_mappings(&mut self, parent: &RawDocument, prefix: &str) -> Result<(), DocumentError> {
        for (name, mapping) in fields(parent) {
            let path = format!("{prefix}{name}");
            if path.len() > PATH_BYTES_MAX {
                return Err(invalid(format!(
                    "a path in an index with vectors can have at most {PATH_BYTES_MAX} bytes"
                )));
            }
            let setting = Setting::root(&path, mapping);
            match string(mapping, "type") {
                Some("knnVector") => self.add_vector_mapping(&path, &setting, "dimensions")?,
                Some("vector") => self.add_vector_mapping(&path, &setting, "numDimensions")?,
                Some("token" | "number" | "date" | "boolean" | "objectId" | "uuid") => {
                    self.add_filter(&path, string(mapping, "normalizer") == Some("lowercase"))?;
                }
                Some("document") => self.add_mappings(mapping, &format!("{path}."))?,
                _ if has_vector(mapping) => {
                    return Err(unsupported(format_args!(
                        "a vector field below \"{path}\", whose type is not document,"
                    )));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add_vector_mapping(
        &mut self,
        path: &str,
        mapping: &Setting<'_>,
        dimensions_name: &str,
    ) -> Result<(), DocumentError> {
        let path = self.field_path(path)?;
        self.add_vector(mapping.options(|options| {
            options.required("type")?;
            VectorField::parse(path, options, dimensions_name)
        })?)
    }
}

fn has_vector(parent: &RawDocument) -> bool {
    fields(parent).any(|(_, mapping)| {
        matches!(string(mapping, "type"), Some("knnVector" | "vector")) || has_vector(mapping)
    })
}

/// The names and mappings in `parent.fields`. A field has one mapping or an array of them.
fn fields(parent: &RawDocument) -> impl Iterator<Item = (&str, &RawDocument)> {
    let fields = raw::field(parent, "fields").and_then(|fields| fields.as_document());
    let fields = fields.into_iter().flat_map(raw::elements);
    fields.flat_map(|field| {
        let mappings = match field.value() {
            RawBsonRef::Array(array) => raw::members(array).collect(),
            single => vec![single],
        };
        let mappings = mappings.into_iter().filter_map(|it| it.as_document());
        mappings.map(move |mapping| (field.name, mapping))
    })
}

fn string<'d>(mapping: &'d RawDocument, name: &str) -> Option<&'d str> {
    raw::field(mapping, name)?.as_str()
}
