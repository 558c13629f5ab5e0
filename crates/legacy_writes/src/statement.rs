//! A statement as the log carries it.

use bson::RawBson;
use document::work;
use query_language::filter::{Filter, TextCondition};
use state_machine::{CommandError, Operation};
use writes::statement::{Action, Change, checking};
use writes::{Environment, WriteOptions};

use crate::restriction::Restriction;

/// Rejects a statement that apply could not parse, to keep it out of the log: one that uses newer
/// syntax or exceeds the work limit. Returns what stemming its `$text` will cost apply.
pub(crate) fn check_edition(change: &Change, options: &WriteOptions) -> Result<u64, CommandError> {
    work::metered(work::Limits::for_input(0), || {
        parse_in_edition(change, options)
    })
    .0?
}

fn parse_in_edition(change: &Change, options: &WriteOptions) -> Result<u64, CommandError> {
    let filter = Filter::parse_in(&change.filter, &change.context(options, 0))?;
    let stemming_cost = filter.text().map_or(0, TextCondition::stemming_cost);
    document::text::check_search_cost(stemming_cost)?;
    change.parse_update(checking(&options.terms).in_edition(options.edition))?;
    Ok(stemming_cost)
}

/// Builds the operation to replicate. `candidates` is empty for a direct statement.
pub(crate) fn operation(
    change: &mut Change,
    restriction: Option<&Restriction>,
    candidates: Vec<RawBson>,
    environment: &mut Environment<'_>,
) -> Operation {
    let upsert = change.arm(&candidates, environment);
    let mut filter = change.filter.clone();
    if let Some(restriction) = restriction {
        restriction.narrow(&mut filter, !candidates.is_empty());
    }
    match &change.action {
        Action::Update {
            update,
            array_filters,
        } => Operation::Update {
            filter,
            update: update.clone(),
            array_filters: array_filters.clone(),
            candidates,
            multi: change.multi,
            upsert,
            image: change.image,
        },
        Action::Delete => Operation::Delete {
            filter,
            candidates,
            multi: change.multi,
            image: change.image,
        },
    }
}
