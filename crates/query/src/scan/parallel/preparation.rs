//! The evaluation of one key range: its matching documents, reduced to what the query needs.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::filter::Filter;
use query_language::projection::{Projection, TopLevelFields};
use query_language::sort::SortSpec;
use state_machine::{ReadableState, Slice, keyspace};

use super::boundaries::Keys;
use super::stages::Stages;
use crate::large_rows;
use crate::request::{QueryError, ScanDirection};
use crate::row::Row;
use crate::scan::entries::EntryLayout;
use crate::scan::fetch::Fetcher;
use crate::scan::range::RangeScan;
use crate::scan::step::ScanCounts;

/// Maximum size of a range's output, and of the documents held for it.
pub(super) const BATCH_BYTES_MAX: usize = 2 << 20;
/// How many times denser than expected a range may be.
const DENSITY_MAX: u64 = 4;
/// Documents between two checks whether the range is still wanted.
const DOCUMENTS_PER_CHECK: u64 = 16;
/// A sort that keeps more rows discards too few of a range.
const TOP_ROWS_MAX: usize = 512;

/// How workers transform matching documents. Their rows are [`Row::is_prepared`].
pub(crate) enum Preparation {
    /// A copy of each.
    Whole,
    /// Some top-level fields of each.
    Fields(TopLevelFields),
    /// The projection of each, with the filter for the positional operator.
    Projected(Projection, Filter),
    /// Those of each range that sort first, in the order of the scan.
    Top(SortSpec, usize),
    /// The output of per-document stages.
    Stages(Arc<Stages>),
}

impl Preparation {
    /// For a sort that keeps the first `keep` rows, or all.
    pub fn for_sort(sort: &SortSpec, keep: Option<usize>) -> Preparation {
        match keep {
            Some(keep) if keep <= TOP_ROWS_MAX => Preparation::Top(sort.clone(), keep),
            _ => Preparation::Whole,
        }
    }

    /// For a consumer that reads only these top-level fields.
    pub fn for_fields<'n>(names: impl IntoIterator<Item = &'n str>) -> Preparation {
        let names = names.into_iter().map(str::to_owned).collect();
        TopLevelFields::new(&names).map_or(Preparation::Whole, Preparation::Fields)
    }
}

/// Why a range is left to the serial scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It exceeds [`BATCH_BYTES_MAX`]; smaller ranges may not.
    TooManyBytes,
    /// It failed, was interrupted, is too dense, or has a document that needs [`large_rows`].
    Other,
}

impl From<DocumentError> for Refusal {
    fn from(_: DocumentError) -> Refusal {
        Refusal::Other
    }
}

impl From<QueryError> for Refusal {
    fn from(_: QueryError) -> Refusal {
        Refusal::Other
    }
}

/// The parameters shared by all ranges of a scan.
pub(super) struct Job {
    pub state: Arc<dyn ReadableState>,
    pub collection_id: u32,
    /// Set if the keys are those of an index.
    pub entries: Option<EntryLayout>,
    pub direction: ScanDirection,
    pub filter: Option<Filter>,
    pub preparation: Arc<Preparation>,
    pub range_documents: u64,
    pub collection_bytes: u64,
}

impl Job {
    /// Evaluates one range, unless `should_stop` becomes true first.
    pub fn evaluate(&self, keys: &Keys, should_stop: &dyn Fn() -> bool) -> Result<Batch, Refusal> {
        let (from, to) = (keys.from.clone(), Some(keys.to.clone()));
        let mut range = RangeScan::part_of(
            self.collection_bytes,
            &*self.state,
            from,
            to,
            self.direction,
        );
        let (mut output, mut counts) = (Output::default(), ScanCounts::default());
        let (mut held, mut held_bytes) = (Vec::new(), 0);
        let mut fetcher = Fetcher::default();
        while let Some(bytes) = self.next_document(&mut range, &mut fetcher)? {
            if counts.documents >= DENSITY_MAX * self.range_documents
                || bytes.len() > large_rows::SMALL_BYTES_MAX
                || (counts.documents.is_multiple_of(DOCUMENTS_PER_CHECK) && should_stop())
            {
                return Err(Refusal::Other);
            }
            counts.documents += 1;
            let document = RawDocument::from_bytes(&bytes[..]).map_err(DocumentError::from)?;
            if let Some(filter) = &self.filter
                && !filter.try_matches(document)?
            {
                continue;
            }
            counts.matched += 1;
            match &*self.preparation {
                Preparation::Whole => output.append(document)?,
                Preparation::Fields(fields) => fields.append(document, &mut output.bytes),
                Preparation::Projected(projection, filter) => {
                    output.append(&projection.apply_to_match(document, Some(filter))?)?;
                }
                Preparation::Top(..) | Preparation::Stages(_) => {
                    held_bytes += bytes.len();
                    check_size(held_bytes)?;
                    // Each fetched document could keep another block in memory.
                    let own = self.entries.map(|_| Slice::new(&bytes));
                    held.push(Row::stored(own.unwrap_or(bytes))?);
                    continue;
                }
            }
            output.end_row(range.last_key().unwrap_or_default(), counts)?;
        }
        match &*self.preparation {
            Preparation::Top(sort, keep) => output.add_top(&held, sort, *keep)?,
            Preparation::Stages(stages) => output.add_all(stages.run(held), stages.kept())?,
            Preparation::Whole | Preparation::Fields(_) | Preparation::Projected(..) => {}
        }
        // An interrupted evaluation may have produced a wrong result.
        if should_stop() {
            return Err(Refusal::Other);
        }
        Ok(Batch {
            bytes: Arc::new(output.bytes),
            rows: output.rows.into_iter(),
            last: RowEnd::default(),
            total: counts,
        })
    }

    #[inline]
    fn next_document(
        &self,
        range: &mut RangeScan,
        fetcher: &mut Fetcher,
    ) -> Result<Option<Slice>, Refusal> {
        let value = range.next_value(&*self.state)?;
        let (Some(layout), Some(entry)) = (self.entries.filter(|it| !it.is_id), &value) else {
            return Ok(value);
        };
        let key = range.last_key().unwrap_or_default();
        let parts = keyspace::index_entry_parts(layout.unique, key, entry).ok_or(Refusal::Other)?;
        let document = fetcher.fetch(&*self.state, self.collection_id, parts.id)?;
        document.map(Some).ok_or(Refusal::Other)
    }
}

fn check_size(bytes: usize) -> Result<(), Refusal> {
    if bytes > BATCH_BYTES_MAX {
        return Err(Refusal::TooManyBytes);
    }
    Ok(())
}

/// Where a row's document and the key after it end, and the range's counts up to that row.
#[derive(Clone, Copy, Default)]
struct RowEnd {
    document: u32,
    key: u32,
    examined: u32,
    matched: u32,
}

#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    rows: Vec<RowEnd>,
}

impl Output {
    fn append(&mut self, document: &RawDocument) -> Result<(), Refusal> {
        check_size(self.bytes.len() + document.as_bytes().len())?;
        self.bytes.extend_from_slice(document.as_bytes());
        Ok(())
    }

    /// Completes the row whose document was just appended.
    fn end_row(&mut self, key: &[u8], counts: ScanCounts) -> Result<(), Refusal> {
        let document = self.bytes.len();
        check_size(document + key.len() + size_of_val(&self.rows[..]))?;
        self.bytes.extend_from_slice(key);
        self.rows.push(RowEnd {
            document: document as u32,
            key: self.bytes.len() as u32,
            examined: counts.documents as u32,
            matched: counts.matched as u32,
        });
        Ok(())
    }

    fn add_all(
        &mut self,
        documents: impl Iterator<Item = Result<RawDocumentBuf, DocumentError>>,
        fields: Option<&TopLevelFields>,
    ) -> Result<(), Refusal> {
        for document in documents {
            let document = document?;
            check_size(document.as_bytes().len())?;
            match fields {
                Some(fields) => fields.append(&document, &mut self.bytes),
                None => self.append(&document)?,
            }
            self.end_row(&[], ScanCounts::default())?;
        }
        Ok(())
    }

    /// Of equal keys the earlier row wins, as in the sorter.
    fn add_top(&mut self, rows: &[Row], sort: &SortSpec, keep: usize) -> Result<(), Refusal> {
        let (mut keys, mut ends) = (Vec::new(), vec![0]);
        for row in rows {
            sort.encode_key(row, &mut keys)?;
            check_size(keys.len())?;
            ends.push(keys.len());
        }
        let mut chosen: Vec<usize> = (0..rows.len()).collect();
        if keep < chosen.len() {
            chosen.select_nth_unstable_by_key(keep, |&at| (&keys[ends[at]..ends[at + 1]], at));
            chosen.truncate(keep);
            chosen.sort_unstable();
        }
        for at in chosen {
            self.append(&rows[at])?;
            self.end_row(&[], ScanCounts::default())?;
        }
        Ok(())
    }
}

/// The rows of one range.
pub(super) struct Batch {
    bytes: Arc<Vec<u8>>,
    rows: std::vec::IntoIter<RowEnd>,
    /// Of the row that was returned last.
    last: RowEnd,
    total: ScanCounts,
}

impl Batch {
    /// The next row. Adds to `counts` what a serial scan examines up to it, or to the end of the
    /// range. Must not be called again after `None`.
    pub fn next_row(&mut self, counts: &mut ScanCounts) -> Option<Row> {
        let Some(end) = self.rows.next() else {
            counts.documents += self.total.documents - u64::from(self.last.examined);
            counts.matched += self.total.matched - u64::from(self.last.matched);
            return None;
        };
        let last = std::mem::replace(&mut self.last, end);
        counts.documents += u64::from(end.examined - last.examined);
        counts.matched += u64::from(end.matched - last.matched);
        Some(Row::prepared(
            Arc::clone(&self.bytes),
            last.key..end.document,
        ))
    }

    /// The key of the last row's document, if rows and matches correspond one to one.
    pub fn last_key(&self) -> Option<&[u8]> {
        let key = &self.bytes[self.last.document as usize..self.last.key as usize];
        (!key.is_empty()).then_some(key)
    }

    /// The documents in the range.
    pub fn examined(&self) -> u64 {
        self.total.documents
    }
}
