//! Local planning and execution of find, count, distinct, aggregate and explain.
//!
//! All reads go through a [`ReadableState`] and see exactly that state, regardless of its origin.
//! Rows come from pull iterators: only long scans read ahead, on idle cores ([`Workers`]), and
//! otherwise only sorting and grouping stages hold more than one row. A missing collection reads as
//! an empty one.
//!
//! - `planner` chooses the access path of a find: `_id` lookup, index scans or collection scan.
//! - `scan` executes the plan, one key or document at a time.
//! - [`explain()`] reports both in MongoDB's format.
//!
//! Layers, lowest first: `error`, `interrupt`, `request`, `plan`, `scan`, `planner` and `cursor`,
//! `find`, the inputs and plans of pipelines, `aggregate`, `find_entry`, then `explain` and
//! `write_search`.
//!
//! Bounds must never exclude a match. Where they are inexact, the filter is tested on each fetched
//! document. Where they are exact, the index keys alone decide what matches, and are also used to
//! count, to skip and to make rows (`plan::covering`). An entry of a text index also proves that
//! its document has the term.
//!
//! The plan cache and index usage statistics are attached to catalog entries
//! ([`state_machine::catalog::Attachment`]). They are in memory, bounded and not replicated.
//!
//! This crate reads no clock: time limits and kills arrive through an [`Interrupt`] that is polled
//! between scan steps. The same handle reports the plan and the scan statistics to the caller.
//!
//! # Scans
//!
//! A forward scan tests documents in place in their block, and takes only matches from the engine
//! (`ForwardScan`). A long scan borrows idle cores (`scan/parallel`) through the `Workers` of its
//! `Executor`, and never waits for them; the simulator provides none. `check`, `validate`, restores
//! and index builds use the same kind of worker (`platform::IdleCores`), but do wait for it. A time
//! series is read directly from its column blocks where possible
//! (`storage_engine/src/lsm/column_scan.rs`, `column_rows.rs`).
//!
//! # Batch execution
//!
//! Batch execution has three layers. `query_language/src/batch` has typed vectors and SIMD kernels.
//! `aggregation/batch` compiles a filter and the per-document stages before a `$group` into a
//! program, by tracking where each path's value comes from. `scan/segments` runs it on ranges of
//! record ids, whose vectors stay in the block cache and are patched from the documents written
//! since (`state_machine/src/reader/write_stamps.rs`). A program never fails: it declines the batch, and
//! the interpreter, which is also the test oracle, takes its documents. Accumulators run on the
//! query's thread in scan order, so sums of doubles do not depend on scheduling.
//! `planner/vector_cost.rs` compares an index scan with a scan of those vectors.
//!
//! # Memory
//!
//! Each command has a memory account (`query_language/src/resources/operation.rs`). Compiling a
//! regular expression can wait for memory or be interrupted, so code that treats a parse error as a
//! property of the text parses inside `outside_operation`.
#![forbid(unsafe_code)]

mod aggregate;
mod blocking_input;
mod cached_plans;
mod column_rows;
mod count;
mod cursor;
mod distinct;
mod error;
mod explain;
mod find;
mod find_entry;
mod group_scan;
mod interrupt;
mod join;
pub mod large_rows;
mod pipeline_input;
mod pipeline_plan;
mod pipeline_rows;
mod plan;
mod plan_summary;
mod planner;
mod read_source;
mod request;
mod row;
mod row_batches;
mod sample_scan;
mod scan;
mod search;
mod search_status;
mod tailable;
#[cfg(test)]
mod tests;
mod usage;
mod workers;
mod write_search;

pub use aggregate::{aggregate, aggregate_of, check_pipeline};
pub use cached_plans::{
    cached_plans, clear_index_filters, forget_plans, index_filters, set_index_filter,
};
pub use cursor::FindCursor;
pub use distinct::{distinct, distinct_of};
pub use error::{InterruptReason, QueryError};
pub use explain::{explain, explain_timed};
pub use find_entry::{count, find};
pub use interrupt::{CostlyStep, Interrupt, Owner, SearchOutput, SearchProvider, Suspend};
pub use plan_summary::PlanSummary;
pub use planner::{AllowedIndexes, PLAN_CACHE_BYTES_MAX, PLAN_CACHE_ENTRIES_MAX};
pub use query_language::search::{SearchKind, SearchRequest, SearchRow};
pub use read_source::ReadSource;
pub use request::{
    AggregateRequest, CountRequest, DistinctRequest, ExplainRequest, ExplainedCommand,
    ExplainedWrite, FindRequest, Hint, ReturnedDocument, ScanDirection, Verbosity, WriteEffect,
};
pub use row::Row;
pub use search_status::{SearchIndexState, SearchIndexStatus};
pub use state_machine::ReadableState;
pub use tailable::{TailStep, TailableFind};
pub use usage::{IndexUsage, collection_scans, date_indexes, tailable_scans};
pub use workers::Workers;
pub use write_search::{ParsedSearch, deciding_paths, parse_search, restricting_index};
