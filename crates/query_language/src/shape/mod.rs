//! Parsers of a query's *shape*: its text without the values.
//!
//! A shape identifies a query in statistics, `explain` and the plan cache, and never affects a
//! result. It is taken from the text, because statistics also cover the reads by `_id`, which have
//! no plan, and because constant folding would make the shape of a plan depend on values.

mod command_digest;
mod explicit;
mod plan_key;
mod roles;

pub use command_digest::command_digest;
pub use explicit::{explicit_filter, explicit_shape};
pub use plan_key::{filter_key, projection_key};
pub use roles::Role;
