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

    /// The names that an editor should offer: without those that are always rejected.
    pub fn supported_names(self) -> Vec<&'static str> {
        let mut names = self.names();
        // `$accumulator` is in the registry of expressions too.
        names.retain(|name| *name != "$where" && !expression::is_unsupported(name));
        names
    }
}

#[cfg(test)]
mod tests {
    use super::Vocabulary;

    fn omitted(vocabulary: Vocabulary) -> Vec<&'static str> {
        let mut names = vocabulary.names();
        names.retain(|name| !vocabulary.supported_names().contains(name));
        names
    }

    #[test]
    fn only_rejected_names_are_not_offered() {
        assert_eq!(omitted(Vocabulary::FilterClauses), ["$where"]);
        assert_eq!(omitted(Vocabulary::Accumulators), ["$accumulator"]);
        let mut expressions = omitted(Vocabulary::ExpressionOperators);
        expressions.retain(|name| !name.starts_with("$encStr"));
        assert_eq!(expressions, ["$accumulator", "$function"]);
        assert!(omitted(Vocabulary::FilterOperators).is_empty());
        assert!(omitted(Vocabulary::UpdateModifiers).is_empty());
        assert!(omitted(Vocabulary::Stages).is_empty());
    }
}
