//! The search indexes of one member.
//!
//! Only definitions are replicated. Each member derives its indexes from its own documents, in the
//! background, so a write never waits for them. A search is nevertheless exact at its snapshot:
//! the index's *backlog* names every document whose indexed version may differ from the snapshot's,
//! and the search masks those and evaluates them from the snapshot.
//!
//! Indexes are in memory. Their checkpoint files are expendable, because one recovery path serves
//! the first build, lost change history, a snapshot transfer and a corrupt file: scan the
//! collection, compare fingerprints of the indexed fields, and index the differences.
//!
//! This crate starts no thread and reads no clock. The host calls [`SearchIndexes::step`], and a
//! search that needs indexing work to be done does that work itself.
//!
//! Lock order: an index's `work`, its `contents`, the registry, the index's `backlog`. A search can
//! hold the contents lock for a long time, so waits for that lock have a timeout.
#![forbid(unsafe_code)]

mod backlog;
mod batch_sizes;
mod checkpoint;
mod contents;
mod definition;
mod documents;
mod files;
mod history;
mod index;
mod indexer;
mod indexes;
mod maintenance;
mod memory;
mod registry;
mod searching;

pub use definition::check_definition;
pub use files::Directory;
pub use history::{HistoryLost, Host, Records};
pub use indexes::{Progress, SearchIndexes};
pub use searching::check_query;
