//! Statistics per query shape, and index advice from them.
//!
//! A *shape* is a query without its values. A plan depends on values, so a shape that wastes work also
//! has one recent *example*, which only [`advice`] reads. This crate reads no clock.
#![forbid(unsafe_code)]

pub mod advice;
mod presentation;
mod query;
mod shape;
mod store;

pub use crate::query::Query;
pub use presentation::hash_text;
pub use store::{Batch, Example, QueryStatistics, Work};
