//! The query language as pure functions: filters and their bounds, updates, projections,
//! expressions and aggregation stages over documents.
//!
//! Every function is deterministic: no clock, no randomness, no I/O; time, random numbers, other
//! collections and resources come in through a [`Context`]. Input documents are expected to have
//! passed [`document::validate::document`] or [`document::validate::well_formed`].
//!
//! The modules are layered; each depends only on those listed before it:
//!
//! - [`interruption`], [`resources`], [`search`] and [`context`]: cancellation, limits and external
//!   inputs, with `thread_scope` for the state that a context cannot carry;
//! - [`batch`]: typed vectors, on which expressions, filters and stages can also run;
//! - [`sort`], with [`spill`] for data that exceeds memory, and `accumulators`;
//! - [`expression`]: values computed from a document;
//! - [`filter`]: predicates and their index bounds;
//! - [`projection`], [`aggregation`] and [`update`]: transformations of documents;
//! - [`shape`]: a query as it was written, without its values.
//!
//! This crate knows nothing of indexes on disk, log positions or wire error numbers other than the
//! names in [`document::ErrorKind`].
//!
//! Older log formats hold statements, which every member evaluates when it applies the entry
//! ("apply"). Each such format has a frozen *edition* of the language (`document::Edition`), whose
//! results, errors and charges to the work *meter* (`document::work`) must never change.
#![forbid(unsafe_code)]

mod accumulators;
pub mod aggregation;
mod assignments;
pub mod batch;
pub mod coercion;
pub mod context;
mod decimal_math;
pub mod expression;
mod failure;
mod field_list;
mod field_path;
pub mod filter;
pub mod interruption;
mod intervals;
pub mod key_table;
mod math;
mod metadata;
pub mod near;
mod pattern;
pub mod projection;
pub mod resources;
pub mod search;
pub mod shape;
pub mod sort;
pub mod spill;
#[cfg(test)]
mod tests;
mod thread_scope;
pub mod update;
mod vocabulary;
mod wanted;

pub use crate::context::{Comparison, Context};
pub use crate::field_path::check_path;
pub use crate::vocabulary::Vocabulary;

#[cfg(test)]
use test_values as testing;
