//! MongoDB's `planSummary`: the leaf stages of the `explain` tree.

use std::fmt;
use std::sync::Arc;

use document::display;
use document::key_encoding::Direction;
use query_language::search::SearchKind;
use state_machine::catalog::{IndexEntry, IndexKind};

/// The access path of an operation.
#[derive(Debug, Clone)]
pub enum PlanSummary {
    /// The filter cannot match.
    Nothing,
    /// An `_id` lookup.
    Id,
    /// An `_id` lookup followed by a filter.
    IdAndMore,
    /// An `_id` lookup on MongoDB's "express" path.
    ExpressId,
    /// An index equality lookup on the express path.
    ExpressIndex(Arc<IndexEntry>),
    /// A collection scan.
    Collection,
    /// A random sample.
    Sample,
    /// Time ranges of some series, in a time series collection.
    Series,
    /// The collection's document counter; nothing is scanned.
    Counter,
    /// An index scan.
    Index(Arc<IndexEntry>),
    /// Entries of a geospatial index, nearest first.
    Near(Arc<IndexEntry>),
    /// An index scan that only counts entries.
    CountIndex(Arc<IndexEntry>),
    /// An index scan that reads one entry per value.
    DistinctIndex(Arc<IndexEntry>),
    /// Scans of several indexes, each listed once.
    Indexes(Vec<Arc<IndexEntry>>),
    /// A search stage.
    Search(SearchKind),
}

impl fmt::Display for PlanSummary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlanSummary::Nothing => formatter.write_str("EOF"),
            PlanSummary::Id => formatter.write_str("IDHACK"),
            PlanSummary::IdAndMore => formatter.write_str("IXSCAN { _id: 1 }"),
            PlanSummary::ExpressId => formatter.write_str("EXPRESS_IXSCAN { _id: 1 }"),
            PlanSummary::ExpressIndex(index) => write_scan(formatter, "EXPRESS_IXSCAN", index),
            PlanSummary::Collection => formatter.write_str("COLLSCAN"),
            PlanSummary::Sample => formatter.write_str("MULTI_ITERATOR"),
            PlanSummary::Series => formatter.write_str("CLUSTERED_IXSCAN"),
            PlanSummary::Counter => formatter.write_str("RECORD_STORE_FAST_COUNT"),
            PlanSummary::Search(SearchKind::Text) => formatter.write_str("SEARCH"),
            PlanSummary::Search(SearchKind::TextMeta) => formatter.write_str("SEARCH_META"),
            PlanSummary::Search(SearchKind::Vector) => formatter.write_str("VECTOR_SEARCH"),
            PlanSummary::Index(index) => write_scan(formatter, "IXSCAN", index),
            PlanSummary::Near(index) => write_scan(formatter, near_stage(index), index),
            PlanSummary::CountIndex(index) => write_scan(formatter, "COUNT_SCAN", index),
            PlanSummary::DistinctIndex(index) => write_scan(formatter, "DISTINCT_SCAN", index),
            PlanSummary::Indexes(indexes) => {
                for (position, index) in indexes.iter().enumerate() {
                    if position > 0 {
                        formatter.write_str(", ")?;
                    }
                    write_scan(formatter, "IXSCAN", index)?;
                }
                Ok(())
            }
        }
    }
}

/// MongoDB's stage name for a `$near` search of `index`.
pub(crate) fn near_stage(index: &IndexEntry) -> &'static str {
    match &index.kind {
        IndexKind::Geo(geo) if geo.plane().is_some() => "GEO_NEAR_2D",
        _ => "GEO_NEAR_2DSPHERE",
    }
}

/// Formats a stage and its index, such as `IXSCAN { a: 1, b: -1 }`.
fn write_scan(formatter: &mut fmt::Formatter<'_>, stage: &str, index: &IndexEntry) -> fmt::Result {
    if !index.kind.is_ordered() {
        return write!(formatter, "{stage} {}", display::document(&index.key));
    }
    write!(formatter, "{stage} {{ ")?;
    for (position, (path, direction)) in index.fields.iter().enumerate() {
        let separator = if position > 0 { ", " } else { "" };
        let sign = match direction {
            Direction::Ascending => 1,
            Direction::Descending => -1,
        };
        write!(formatter, "{separator}{}: {sign}", path.as_str())?;
    }
    formatter.write_str(" }")
}
