//! Compares the results of a query between the systems. Field order and types must be identical;
//! only doubles may differ, by the rounding of a different summation order.

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use bson::rawdoc;

use crate::mongo::readable;

const RELATIVE_TOLERANCE: f64 = 1e-9;

/// The documents that one execution returned.
pub(super) type Answer = Vec<RawDocumentBuf>;

/// What a query specifies about its result.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Order {
    /// The documents and their order.
    Sorted,
    /// The documents, which differ in `_id`.
    Any,
    /// Only the number of documents.
    Random,
}

/// Compares the executions that both systems completed; the error describes the first difference.
pub(super) fn compare(order: Order, theirs: &[Answer], ours: &[Answer]) -> Result<(), String> {
    for (theirs, ours) in theirs.iter().zip(ours) {
        if theirs.len() != ours.len() {
            let (theirs, ours) = (theirs.len(), ours.len());
            return Err(format!(
                "MongoDB returned {theirs} documents and cstore {ours}"
            ));
        }
        if order == Order::Random {
            continue;
        }
        let mut pairs = arranged(order, theirs)
            .into_iter()
            .zip(arranged(order, ours));
        if let Some((theirs, ours)) = pairs.find(|(a, b)| !same_document(a, b)) {
            let (theirs, ours) = (readable(theirs), readable(ours));
            return Err(format!("MongoDB returned `{theirs}` and cstore `{ours}`"));
        }
    }
    Ok(())
}

fn arranged(order: Order, answer: &Answer) -> Vec<&RawDocumentBuf> {
    let mut documents: Vec<_> = answer.iter().collect();
    if order == Order::Any {
        documents.sort_by_cached_key(|document| {
            let id = document.get("_id").ok().flatten();
            id.map(|id| rawdoc! { "_id": id }.into_bytes())
        });
    }
    documents
}

fn same_document(a: &RawDocument, b: &RawDocument) -> bool {
    let same_field = |pair| match pair {
        (Ok((name_a, a)), Ok((name_b, b))) => name_a == name_b && same_value(a, b),
        _ => false,
    };
    a.as_bytes() == b.as_bytes()
        || (a.iter().count() == b.iter().count() && a.iter().zip(b.iter()).all(same_field))
}

fn same_value(a: RawBsonRef<'_>, b: RawBsonRef<'_>) -> bool {
    match (a, b) {
        (RawBsonRef::Double(a), RawBsonRef::Double(b)) => {
            (a - b).abs() <= RELATIVE_TOLERANCE * a.abs().max(b.abs())
        }
        (RawBsonRef::Document(a), RawBsonRef::Document(b)) => same_document(a, b),
        // An array is encoded as a document whose field names are the positions.
        (RawBsonRef::Array(a), RawBsonRef::Array(b)) => {
            match [a, b].map(|array| RawDocument::from_bytes(array.as_bytes())) {
                [Ok(a), Ok(b)] => same_document(a, b),
                _ => false,
            }
        }
        _ => a == b,
    }
}
