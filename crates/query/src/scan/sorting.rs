//! Sorts the rows of a scan in memory, spilling to disk if the request allows it.

use query_language::projection::TopLevelFields;
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use query_language::spill::{DocumentSorter, SortedDocuments};

use super::Scan;
use crate::error::QueryError;

/// Returns the sorted rows of `scan`, only the first `keep` if that is set, and whether the sort
/// spilled. If `needed` is set, the rows may contain only those fields.
pub(crate) fn sort(
    scan: &mut Scan,
    sort: &SortSpec,
    keep: Option<u64>,
    needed: Option<&TopLevelFields>,
    resources: &QueryResources,
) -> Result<(SortedDocuments, bool), QueryError> {
    let keep = keep.map(|rows| usize::try_from(rows).unwrap_or(usize::MAX));
    let mut sorter = DocumentSorter::new(keep, resources);
    let mut key = Vec::new();
    for row in scan {
        let row = row?;
        if sort.is_surely_after(&row, sorter.cutoff()) {
            continue;
        }
        key.clear();
        sort.encode_key(&row, &mut key)?;
        // Copy the row, which would otherwise pin its whole block.
        sorter.push_with(&key, || match needed {
            Some(needed) => row.into_narrow_document(needed),
            None => row.into_document(),
        })?;
    }
    let used_disk = sorter.has_used_disk();
    Ok((sorter.finish()?, used_disk))
}
