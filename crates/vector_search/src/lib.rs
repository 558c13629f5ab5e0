//! Vector search: index definitions, the `$vectorSearch` specification, and two forms of index.
//!
//! A [`Query`] is bound to a [`Definition`]. The resulting [`BoundQuery`] selects candidates in an
//! [`Index`] and computes the exact score of a document. Scoring needs no index, so scoring every
//! document serves both as the exact search and as the reference for the approximate search.
//!
//! If memory is short, [`Index::shrink`] makes an index smaller. If that is not enough,
//! [`Definition::add_fields`] writes documents to segments, for [`BoundQuery::candidates_in`].
//!
//! The caller numbers documents 0, 1, 2, ... in the order of insertion, and fetches, ranks and
//! limits the candidates. Everything here is deterministic: no clock, thread, file or entropy.
//! Documents must have passed validation, which bounds their depth. A value that cannot be indexed
//! is skipped and is never an error.
#![forbid(unsafe_code)]

mod bound_query;
mod definition;
mod filter;
mod index;
mod path;
mod query;
mod segments;
#[cfg(test)]
mod tests;
mod vector;

pub use bound_query::BoundQuery;
pub use definition::Definition;
pub use index::{Index, Prepared};
pub use query::Query;
