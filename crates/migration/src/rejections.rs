//! Finds all documents that the target would reject, without connecting to a target.
//!
//! Each document is inserted into an empty in-memory collection with the source's indexes, by the
//! server's own code at the latest feature level. Conflicts between documents are not detected.

use bson::{RawDocument, RawDocumentBuf};
use requests::{DryRunCollection, DryRunError};
use serde::Serialize;

use crate::change::Id;
use crate::collections::SCAN_ATTEMPTS_MAX;
use crate::definition::{Definition, Shape, Stage};
use crate::endpoints::{Scan, Source};
use crate::progress::{Phase, Progress};
use crate::{Error, Result, parallel};

/// The maximum number of rejected documents reported per collection. The rest are only counted.
const NAMED_MAX: usize = 1_000;

/// A document that the target cannot store or index.
#[derive(Debug, Serialize)]
pub struct Rejection {
    /// The document's namespace.
    pub namespace: String,
    /// The document's `_id` in the shell's notation; `None` if it is missing or malformed.
    pub id: Option<String>,
    /// The server's error message.
    pub reason: String,
}

/// Scans the collections, reports the documents that would be rejected, and returns their count.
pub(crate) fn find(
    source: &dyn Source,
    definitions: &[Definition],
    progress: &Progress<'_>,
    threads: usize,
) -> Result<usize> {
    let collections: Vec<_> = definitions.iter().filter(|it| it.has_documents()).collect();
    let mut total = 0;
    for definition in &collections {
        // Counting a time series would scan all its measurements.
        if definition.identity.shape != Shape::TimeSeries {
            total += source.estimate(&definition.namespace)?;
        }
    }
    progress.count(Phase::Checking, total);
    let counts = parallel::map(&collections, threads, |definition| {
        let mut attempts = 1;
        let (named, count) = loop {
            match check(source, definition, progress) {
                Err(Error::CursorLost(_)) if attempts < SCAN_ATTEMPTS_MAX => attempts += 1,
                finished => break finished?,
            }
        };
        named.iter().for_each(|it| progress.reject(it));
        if count > named.len() {
            progress.warn(&format!(
                "{}: only the first {NAMED_MAX} of {count} rejected documents are named",
                definition.namespace
            ));
        }
        Ok(count)
    })?;
    Ok(counts.into_iter().sum())
}

/// Returns up to `NAMED_MAX` rejected documents of a collection, and the total number rejected.
fn check(
    source: &dyn Source,
    definition: &Definition,
    progress: &Progress<'_>,
) -> Result<(Vec<Rejection>, usize)> {
    let (collection, namespace) = (empty_copy(definition)?, &definition.namespace);
    let describe = |document: &RawDocument, error: DryRunError| Rejection {
        namespace: namespace.to_string(),
        id: Id::of(document).map(|id| format!("{:.200}", document::display::value(id.value()))),
        reason: format!("{:.300}", error.to_string()),
    };
    let (mut named, mut count) = (Vec::new(), 0);
    source.scan(namespace, Scan::Documents, &mut |batch| {
        for &document in batch {
            // Bypass the validator, as the real copy does.
            if let Err(error) = collection.check_insert(document.to_owned(), true) {
                count += 1;
                if named.len() < NAMED_MAX {
                    named.push(describe(document, error));
                }
            }
        }
        progress.update(|status| status.documents += batch.len() as u64);
        Ok(())
    })?;
    Ok((named, count))
}

fn empty_copy(definition: &Definition) -> Result<DryRunCollection> {
    let namespace = &definition.namespace;
    let failed = |error| Error::Failed(format!("cannot check {namespace}: {error}"));
    let options = RawDocumentBuf::try_from(&definition.options_at(Stage::Copying))?;
    let mut collection =
        DryRunCollection::create(&namespace.database, &namespace.collection, &options)
            .map_err(failed)?;
    for index in &definition.indexes {
        collection
            .create_index(&RawDocumentBuf::try_from(index)?)
            .map_err(failed)?;
    }
    Ok(collection)
}
