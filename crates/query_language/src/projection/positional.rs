//! The positional projection `a.b.$`: the first array on the path keeps only the element that the
//! query matched. It is applied after the rest of the projection.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use document::path::{member, split_first};
use document::raw::{DocumentWriter, elements};

/// Applies the positional operator at `path`. `matched` is the array position that the query
/// matched, if it matched through an array.
pub(super) fn apply(
    document: &RawDocument,
    path: &str,
    matched: Option<usize>,
) -> Result<RawDocumentBuf, DocumentError> {
    let mut out = DocumentWriter::with_capacity(document.as_bytes().len());
    write(document, path, matched, &mut out)?;
    Ok(out.finish())
}

fn write(
    document: &RawDocument,
    path: &str,
    matched: Option<usize>,
    out: &mut DocumentWriter,
) -> Result<(), DocumentError> {
    let (name, below) = split_first(path);
    for element in elements(document) {
        match (element.value(), below) {
            (RawBsonRef::Array(array), _) if element.name == name => {
                let position = matched.ok_or_else(|| {
                    failure(51246, "couldn't find a matching element in the array")
                })?;
                let kept = member(array, position);
                let kept = kept.ok_or_else(|| failure(51247, "element mismatch"))?;
                let begun = out.begin_array(name);
                out.append("0", kept);
                out.end(begun);
            }
            (RawBsonRef::Document(embedded), Some(below)) if element.name == name => {
                let begun = out.begin_document(name);
                write(embedded, below, matched, out)?;
                out.end(begun);
            }
            _ => out.copy(&element),
        }
    }
    Ok(())
}

fn failure(code: i32, cause: &str) -> DocumentError {
    let context = "Executor error during find command :: caused by ::";
    DocumentError::location(code, format!("{context} positional operator '.$' {cause}"))
}
