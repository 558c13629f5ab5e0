//! Turns text into search terms, as the analyzers of Apache Lucene and Atlas Search do.
//!
//! An [`Analyzer`] is a chain of [`CharFilter`]s, a [`Tokenizer`] and token [`Filter`]s. The
//! built-in analyzers take linear time. A custom chain can multiply its tokens, so it runs within a
//! [`Budget`]. The crate knows neither BSON nor indexes.
//!
//! Indexes store the terms, so a change of the output needs a new version of the index files.

#![forbid(unsafe_code)]

mod analyzer;
mod budget;
mod built_in;
mod char_filter;
mod chars;
mod filter;
mod folding;
mod grams;
mod normalization;
mod pattern;
mod stem;
mod token;
mod tokenizer;
mod words;

pub use analyzer::Analyzer;
pub use budget::Budget;
pub use char_filter::{CharFilter, Mapping};
pub use chars::{GramSizes, first_chars, lowercase, push_lowercase};
pub use filter::{Delimiters, Edit, Filter};
pub use folding::NormalForm;
pub use grams::{Grams, Tokenization};
pub use pattern::{Pattern, PatternError, Replacement};
pub use stem::Stemmer;
pub use token::{Sink, TERM_BYTES_MAX, Token};
pub use tokenizer::{Tokenizer, WORD_LENGTH_DEFAULT};
pub use words::WordSet;
