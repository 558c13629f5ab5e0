//! Aggregation pipelines as pull iterators: a stage pulls from the one before it as the result is
//! pulled.
//!
//! A pipeline is parsed whole before it runs. Stages come from the registry in `stages`,
//! accumulators of `$group` from the one in `accumulators`. Stages that hold documents stop with an
//! error at [`MEMORY_BYTES_MAX`](crate::resources::MEMORY_BYTES_MAX); `$sort` and `$group` go on
//! outside memory where the context lends space. Nothing depends on a clock, on chance or on the
//! order of hashing.

mod accumulated_field;
mod borrowed;
mod foreign_reads;
mod leading;
mod pipeline;
mod pushdown;
mod stage;
mod stages;
#[cfg(test)]
mod tests;

pub use crate::context::{Collections, DocumentStream};
pub use borrowed::{BorrowedDocuments, LendDocuments};
pub use foreign_reads::{foreign_reads, reads_only_input};
pub use leading::LeadingFind;
pub use pipeline::{Pipeline, STAGES_MAX};
pub use stage::CountShape;
pub use stages::placement::needs_database;
pub(crate) use stages::stage_names;
