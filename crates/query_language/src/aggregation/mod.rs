//! Aggregation pipelines as lazy iterators: each stage pulls documents from the preceding stage.
//!
//! A pipeline is parsed into a logical plan (`step`), which `optimizer` rewrites and `leading`
//! splits into a find and the rest. Stages are registered in `stages`, and the accumulators of
//! `$group` in `accumulators`. A stage that does not stream spills to disk above
//! [`MEMORY_BYTES_MAX`](crate::resources::MEMORY_BYTES_MAX), or fails if the context provides no
//! spill space. Nothing depends on a clock, on unseeded randomness or on hash order.

mod accumulated_field;
mod batch;
mod batch_stage;
mod borrowed;
mod column_demand;
mod consumer;
mod consumption;
mod dependencies;
mod foreign_reads;
mod group_ends;
mod leading;
mod leading_sample;
mod metadata_propagation;
mod needs;
mod nested_field;
mod optimizer;
mod per_document;
mod pipeline;
mod preselection;
mod pushed;
mod set_aside;
mod stack;
mod stage;
mod stages;
mod statistics;
mod step;
pub mod syntax;
#[cfg(test)]
mod tests;
mod unwinding;

pub use crate::accumulators::Column;
pub use crate::context::{Collections, DocumentStream, EqualityIndex, JoinQuery};
pub use crate::filter::partial::PartialFilter;
pub use batch::{Program, TopRows};
pub use batch_stage::Output;
pub use borrowed::{BorrowedDocuments, LendDocuments, Lent};
pub use column_demand::{ColumnDemand, Followers};
pub use consumption::Consumption;
pub use foreign_reads::{LeadingRead, foreign_reads, leading_read, reads_only_input};
pub use group_ends::{GroupEnd, GroupEnds};
pub use leading::LeadingFind;
pub use leading_sample::LeadingSample;
pub use per_document::PerDocumentSplit;
pub use pipeline::Pipeline;
pub use stack::PIPELINE_STACK_BYTES_MAX;
pub use stage::CountShape;
pub use stages::fill::fills_with_values;
pub use stages::placement::{has_stage, needs_database, ranked_source};
pub(crate) use stages::stage_names;
pub use statistics::{Meter, StageStatistics, Stopwatch};
pub use step::STAGES_MAX;
