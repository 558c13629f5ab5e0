//! The search indexes of one member.
//!
//! Only definitions are replicated. Each member derives its indexes from its own documents, in the
//! background, so a write never waits for them. A search is nevertheless exact at its snapshot:
//! the index's *backlog* names every document whose indexed version may differ from the snapshot's,
//! and the search masks those and evaluates them from the snapshot.
//!
//! An index is a list of immutable segments, which searches read without a lock, except that a vector
//! index is a graph while that fits in memory. All files are expendable, because one recovery path
//! serves the first build, lost change history, a snapshot transfer and a corrupt file: scan the
//! collection, compare fingerprints of the indexed fields, and index the differences.
//!
//! This crate starts no thread and reads no clock. The host calls [`SearchIndexes::step`], and a
//! search that needs indexing work to be done does that work itself.
//!
//! Lock order: an index's `work`, its graph, the registry, the index's `backlog`. A search can hold
//! a graph's lock for a long time, so waits for that lock have a timeout.
#![forbid(unsafe_code)]

mod admission;
mod backlog;
mod batch_sizes;
mod checkpoint;
mod definition;
mod documents;
mod encoding;
mod files;
mod graph;
mod history;
mod index;
mod indexer;
mod indexes;
mod maintenance;
mod memory;
mod merging;
mod read_only_file;
mod registry;
mod searching;
mod segments;
mod store;

pub use admission::{Admission, Awaited};
pub use definition::check_definition;
pub use files::Directory;
pub use history::{HistoryLost, Host, Records};
pub use indexes::{Progress, SearchIndexes};
pub use searching::check_query;
