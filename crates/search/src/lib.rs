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
//!
//! # From a write to a search
//!
//! Indexing in apply would slow every write, so `database/src/search` runs it at a low priority.
//!
//! 1. One reader of the change history adds the `_id` of each written document to the *backlog* of
//!    its collection's indexes (`backlog.rs`). The indexer reads those documents from short
//!    snapshots, and skips one whose indexed fields are unchanged. Each step publishes a new list
//!    of immutable segments, which searches read without a lock. Vectors go into a graph while that
//!    fits.
//! 2. A search first brings the backlog up to its snapshot. The index can then differ from the
//!    snapshot only in the pending documents, in those that changed after the snapshot, and in a
//!    transaction's own writes. The search masks these and evaluates them from the snapshot.
//! 3. A text search puts them into a temporary segment, and computes its statistics over exactly
//!    the searched documents, so scores are equal on all members. With a backlog it usually first
//!    does the indexer's work itself. A vector search takes only candidates from the graph, and
//!    scores each on its document; while the index builds, it scans the collection.
//! 4. A restart loads a checkpoint and replays the history since.
//!
//! A text search evaluates one window of rows at a time, so its memory is bounded, and its hits so
//! far let it skip rows (`text_search/src/search/pruning.rs`). A block that cannot be read marks
//! its segment; the search then rebuilds that and starts again.
//!
//! The inverted index is our own because a dynamic mapping needs a field length for each path, and
//! exact scores need statistics without the removed and masked documents. Scores and highlights
//! travel through a pipeline as row metadata (`query_language/src/metadata.rs`).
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
