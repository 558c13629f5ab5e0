//! Full-text search: Atlas Search's `$search` and `$searchMeta` over [`search_segments`].
//!
//! A [`Definition`] adds the mapped fields of documents to a segment. [`search`] evaluates a
//! [`Query`] over several segments as if they were one.
//!
//! # Determinism
//!
//! Results, including every bit of every score, depend only on the set of searched documents: not
//! on their order, on how they are spread over segments, or on removed documents. The crate uses no
//! clock, thread, file or entropy, and no input causes a panic.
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
mod synonyms;
mod value;

use search_syntax as syntax;

pub use definition::Definition;
pub use query::{Nearest, Query, Stage};
pub use search::{Hit, Position, Presenter, Results, Selection, Source, Wanted, search};
pub use synonyms::{SynonymMapping, Synonyms};
