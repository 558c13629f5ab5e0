//! Sorting and buffering more documents than memory holds, in spill space that the caller provides.
//!
//! Spilling changes neither the results nor their order.

mod buffer;
mod merge;
mod sorter;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use buffer::DocumentBuffer;
pub(crate) use merge::{KeyedDocument, KeyedStream};
pub use sorter::{DocumentSorter, SortedDocuments};
