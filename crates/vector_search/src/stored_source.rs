//! The `storedSource` option of a definition. Nothing is stored in the index, because the documents
//! are in the same process: `returnStoredSource` projects the fetched document instead.

use std::collections::BTreeSet;
use std::ops::Bound;

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use bson::spec::ElementType;
use document::DocumentError;
use document::raw::{self, DocumentWriter};

use crate::options::Options;

/// A projection that always keeps `_id`.
#[derive(Debug)]
pub struct StoredSource {
    /// Whether `paths` are the ones to keep, rather than to drop.
    includes: bool,
    paths: BTreeSet<String>,
}

impl StoredSource {
    /// Reads the option from a definition; `None` if it is absent or false.
    pub fn parse(definition: &Options<'_>) -> Result<Option<StoredSource>, DocumentError> {
        const NAME: &str = "storedSource";
        if let Some(RawBsonRef::Boolean(is_stored)) = definition.value(NAME) {
            return Ok(is_stored.then(|| StoredSource {
                includes: false,
                paths: BTreeSet::new(),
            }));
        }
        let Some(options) = definition.options(NAME)? else {
            return Ok(None);
        };
        options.allow_only(&["include", "exclude"])?;
        let (includes, paths) = match (options.array("include")?, options.array("exclude")?) {
            (Some(paths), None) => (true, paths),
            (None, Some(paths)) => (false, paths),
            _ => return Err(definition.error(NAME, "needs either \"include\" or \"exclude\"")),
        };
        let paths = raw::members(paths).map(|path| path.as_str().map(str::to_owned));
        match paths.collect::<Option<BTreeSet<String>>>() {
            Some(paths) if !paths.is_empty() => Ok(Some(StoredSource { includes, paths })),
            _ => Err(definition.error(NAME, "must list one or more paths as strings")),
        }
    }

    pub fn project(&self, document: &RawDocument) -> RawDocumentBuf {
        let mut writer = DocumentWriter::new();
        self.copy_fields(document, &mut String::new(), &mut writer);
        writer.finish()
    }

    /// Writes the projected fields of `document`. `prefix` is its path with a trailing dot, or
    /// empty at the top level.
    fn copy_fields(&self, document: &RawDocument, prefix: &mut String, out: &mut DocumentWriter) {
        let prefix_length = prefix.len();
        for field in raw::elements(document) {
            prefix.push_str(field.name);
            let is_id = prefix == "_id";
            let is_listed = self.paths.contains(prefix.as_str());
            prefix.push('.');
            if !is_id && !is_listed && self.lists_below(prefix) {
                self.copy_part(field.name, field.value(), prefix, out);
            } else if is_id || is_listed == self.includes {
                out.copy(&field);
            }
            prefix.truncate(prefix_length);
        }
    }

    /// Projects a value that has listed paths below it. Returns whether anything was written.
    fn copy_part(
        &self,
        name: &str,
        value: RawBsonRef<'_>,
        prefix: &mut String,
        out: &mut DocumentWriter,
    ) -> bool {
        match value {
            RawBsonRef::Document(document) => {
                let start = out.begin(ElementType::EmbeddedDocument, name);
                self.copy_fields(document, prefix, out);
                out.end(start);
            }
            RawBsonRef::Array(array) => {
                let start = out.begin(ElementType::Array, name);
                let mut count = 0;
                for member in raw::members(array) {
                    count += usize::from(self.copy_part(&count.to_string(), member, prefix, out));
                }
                out.end(start);
            }
            _ if self.includes => return false,
            scalar => out.append(name, scalar),
        }
        true
    }

    fn lists_below(&self, prefix: &str) -> bool {
        let following = (Bound::Included(prefix), Bound::Unbounded);
        let next = self.paths.range::<str, _>(following).next();
        next.is_some_and(|path| path.starts_with(prefix))
    }
}
