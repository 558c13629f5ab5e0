//! The immutable files of search indexes; `docs/internals/file_format.md` has their layout.
//!
//! A [`Builder`] writes documents as a [`Segment`], and [`merge`] writes several segments as one. A
//! segment is read from memory, or from a file through a [`Cache`], in which case its memory does
//! not depend on its size. A [`Part`] is a segment without its removed documents.
//!
//! A segment numbers its *rows* from 0. A document is one row with a key, preceded by a row for
//! each of its children. Each named [`Field`] has a [`Column`], and may have terms with [`Postings`].
//!
//! # Errors
//!
//! Reads return no errors, which keeps them out of the inner loops of searches. A block that cannot
//! be read, or fails its checksum, appears empty and sets [`Segment::fault`] for good. The caller
//! must check that before it uses a result. No contents of a file cause a panic.
#![forbid(unsafe_code)]

mod blocks;
mod builder;
mod column;
mod encoding;
mod merge;
mod part;
mod postings;
mod segment;
mod strings;
mod table;
#[cfg(test)]
mod tests;
mod writer;

pub use blocks::{Cache, ReadAt};
pub use builder::{Builder, FieldId};
pub use column::{Column, ColumnBlock, ValueRange};
pub use encoding::compare;
pub use merge::merge;
pub use part::Part;
pub use postings::{Cursor, Impacts, PACK, Postings, decode_length};
pub use segment::{Detail, Document, Field, Fields, Layout, Segment, Terms, Totals};
pub use strings::StringSet;
