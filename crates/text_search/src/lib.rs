//! Full-text search: Atlas Search's `$search` and `$searchMeta` over an in-memory inverted index.
//!
//! A [`Definition`] says which fields an [`Index`] holds. The index numbers its documents in the
//! order of insertion and stores neither the documents nor their keys. [`search`] evaluates a
//! [`Query`] over several indexes with one definition as if they were one.
//!
//! # Determinism
//!
//! Results, including every bit of every score, depend only on the set of searched documents: not
//! on their numbers, on how they are spread over indexes, or on removed and masked documents.
//! Masked documents are those that the caller excludes from one search. The crate uses no clock,
//! thread, file or entropy, and no input causes a panic.
//!
//! # Scores
//!
//! Text is scored with Lucene's BM25 (k1 = 1.2, b = 0.75) in float32, with one-byte field lengths.
//!
//! # Errors
//!
//! As in Atlas Search, an invalid definition or query has code 8, and its message names the option.
#![forbid(unsafe_code)]

mod analysis;
mod definition;
mod index;
mod query;
mod search;
mod value;

use search_syntax as syntax;

pub use definition::Definition;
pub use index::{Index, Prepared, Reserve};
pub use query::{Query, Stage};
pub use search::{Hit, Part, Position, Presenter, Results, Wanted, search, search_after};
