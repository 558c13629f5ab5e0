//! Batch execution of a filter and of the per-document stages that follow it.
//!
//! A [`Program`] tracks where the value at each path comes from (`shape`), so no stage builds a
//! document. Its [`Output`] is the input of a blocking stage: the keys and arguments of a `$group`,
//! or the keys of a sort. See [`crate::batch`] for the contract.

mod program;
mod shape;
mod top_rows;

pub use program::Program;
pub use top_rows::TopRows;
