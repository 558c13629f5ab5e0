//! Limits the total size of a collection's index definitions. They share one catalog record, which
//! every member rewrites whole with each change, so that large ones can exhaust its memory.
//!
//! The leader checks this before it proposes, because apply must replay the logs of releases that
//! had no limit. Small definitions are exempt: their number is limited already, and a collection
//! that such a release took over the limit still accepts them. So is a copy of another
//! collection's definitions, which `$out` makes.

use bson::{RawDocumentBuf, rawdoc};
use document::{DocumentError, ErrorKind};
use state_machine::catalog::{Catalog, CollectionEntry};
use state_machine::limits::DOCUMENT_BYTES_MAX;
use state_machine::{Command, CommandError};

const SMALL_BYTES_MAX: usize = 16 << 10;

/// Whether [`check`] can reject the command.
pub(crate) fn is_limited(command: &Command) -> bool {
    matches!(command, Command::CreateIndexes { specs, .. } | Command::StartIndexBuild { specs, .. }
        if specs.iter().any(is_large))
}

/// Rejects a command that adds a large definition and leaves its collection over the limit.
pub(crate) fn check(command: &Command, catalog: &Catalog) -> Result<(), CommandError> {
    let (Command::CreateIndexes { namespace, specs }
    | Command::StartIndexBuild { namespace, specs }) = command
    else {
        return Ok(());
    };
    let collection = catalog.collection(namespace);
    let existing = collection.map_or(&[][..], |it| &it.indexes[..]);
    let mut added = specs.iter().filter(|spec| {
        let name = spec.get_str("name").unwrap_or_default();
        existing.iter().all(|index| index.name != name)
    });
    let all = existing.iter().map(|it| &it.spec).chain(added.clone());
    let bytes: usize = all.clone().map(|spec| spec.as_bytes().len()).sum();
    if bytes <= DOCUMENT_BYTES_MAX || !added.any(is_large) {
        return Ok(());
    }
    let large: Vec<_> = all.filter(|spec| is_large(spec)).collect();
    if catalog.collections().any(|it| covers(it, &large)) {
        return Ok(());
    }
    let message = format!(
        "the index definitions of {namespace} would take {bytes} bytes (limit \
         {DOCUMENT_BYTES_MAX}); shorten them, or drop an index"
    );
    Err(DocumentError::new(ErrorKind::BsonObjectTooLarge, message).into())
}

/// Whether the collection has, for each definition, one of the same name that is as large.
fn covers(collection: &CollectionEntry, specs: &[&RawDocumentBuf]) -> bool {
    specs.iter().all(|spec| {
        let original = collection.index(spec.get_str("name").unwrap_or_default());
        original.is_some_and(|it| stored_bytes(spec) <= stored_bytes(&it.spec))
    })
}

/// A copy of a definition may name the simple collation, which the catalog omits.
fn stored_bytes(spec: &RawDocumentBuf) -> usize {
    let simple = rawdoc! { "collation": { "locale": "simple" } };
    let is_simple = spec.get_document("collation").ok() == simple.get_document("collation").ok();
    let field_bytes = simple.as_bytes().len() - RawDocumentBuf::new().as_bytes().len();
    spec.as_bytes().len() - if is_simple { field_bytes } else { 0 }
}

fn is_large(spec: &RawDocumentBuf) -> bool {
    spec.as_bytes().len() > SMALL_BYTES_MAX
}
