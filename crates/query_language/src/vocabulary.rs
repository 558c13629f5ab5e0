//! The names of all operators and stages of filters, updates, expressions and pipelines, for tools
//! and tests that enumerate them. Includes names that are recognized but rejected.

use crate::{accumulators, aggregation, expression, filter, update};

/// A category of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vocabulary {
    /// `{path: {$name: …}}` in a filter.
    FilterOperators,
    /// `{$name: …}` in place of a path in a filter.
    FilterClauses,
    /// `{$name: {path: …}}` in an update.
    UpdateModifiers,
    /// `{$name: …}` as an expression.
    ExpressionOperators,
    /// `{$name: …}` as a stage of a pipeline.
    Stages,
    /// `{field: {$name: …}}` in `$group`.
    Accumulators,
}

impl Vocabulary {
    /// The names, in the order of their registry.
    pub fn names(self) -> Vec<&'static str> {
        match self {
            Vocabulary::FilterOperators => filter::operator_names(),
            Vocabulary::FilterClauses => filter::clause_names(),
            Vocabulary::UpdateModifiers => update::modifier_names(),
            Vocabulary::ExpressionOperators => expression::operator_names(),
            Vocabulary::Stages => aggregation::stage_names(),
            Vocabulary::Accumulators => accumulators::accumulator_names(),
        }
    }
}
