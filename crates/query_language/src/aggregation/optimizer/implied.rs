//! Lets a stage use what the stage after it implies. That later stage stays in place, so the earlier
//! one only has to keep every row and field that can affect the result.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument, RawRegexRef, cstr};
use document::number::Numeric;
use document::path::Path;
use document::raw;

use super::{Condition, Dependence, PlacedStage, conditions, destination, filter_of};
use crate::aggregation::consumer::Consumer;
use crate::aggregation::stage::{Inherited, RunStage, Stage};
use crate::aggregation::unwinding::Unwinding;
use crate::context::Context;
use crate::filter::Filter;
use crate::wanted::Wanted;

/// If `condition` follows `placed` and restricts the key of a `$group`, a condition that holds for
/// every document of the matching groups, with its position.
pub(super) fn before_group(
    condition: &Condition,
    placed: &[PlacedStage],
    context: &Context,
    is_worthwhile: &dyn Fn(&RawDocument) -> bool,
) -> Option<(usize, Condition)> {
    let at = placed
        .iter()
        .rposition(|it| !matches!(*it.0, Stage::Match { .. }))?;
    let stage = placed[at].0.as_other()?;
    // A group has the strings that a collation considers equal, which a pattern can tell apart.
    let is_operand = |it: RawBsonRef<'_>| {
        is_scalar(it)
            || matches!(it, RawBsonRef::RegularExpression(_)) && context.collation().is_none()
    };
    let implied = condition
        .renamed(&|path| stage.key_origin(path))
        .filter(|it| requires(&it.document, &is_operand))?;
    let (place, implied) = destination(implied, &placed[..at]);
    let Dependence::Paths(paths) = &implied.looks_at else {
        return None;
    };
    // A filter could displace the plan that serves another filter, a limit, an order that begins
    // with another field, or that reads only the ends of each group.
    let mut is_ordered_by_key = false;
    for (position, (earlier, _)) in placed[..at].iter().enumerate() {
        match &**earlier {
            _ if earlier.matches_all() => {}
            _ if position < place => return None,
            Stage::Other(_) => {}
            Stage::Sort(sort) if paths.iter().eq(sort.fields().first().map(|it| &it.path)) => {
                is_ordered_by_key = true;
            }
            _ => return None,
        }
    }
    // Other conditions cost more for each document than they save for each group.
    let filter = Filter::parse_in(&implied.document, context).ok()?;
    let bounds = filter.conjunct_bounds();
    let is_exact = bounds.len() == filter.conjunct_count() && bounds.iter().all(|it| it.exact);
    let gains = is_exact
        && match stage.group_ends() {
            _ if is_ordered_by_key => true,
            // The bounds narrow the scan of the same index.
            Some(group) => group.ends.is_empty() && group.keys.len() == 1,
            None => is_worthwhile(&implied.document),
        };
    gains.then_some((place, implied))
}

/// If `condition` follows `placed` and holds for the input of their last stage too, a copy of it and
/// its position.
pub(super) fn inherited(
    condition: &Condition,
    placed: &[PlacedStage],
) -> Option<(usize, Condition)> {
    let Dependence::Paths(paths) = &condition.looks_at else {
        return None;
    };
    let at = placed
        .iter()
        .rposition(|it| !matches!(*it.0, Stage::Match { .. }))?;
    let is_inherited = match placed[at].0.as_other()?.inherited_conditions() {
        Inherited::None => false,
        Inherited::OnPaths => true,
        // Removing the members of an array shifts the positions of others.
        Inherited::OnScalars => {
            !paths
                .iter()
                .any(|it| Path::parse(it.as_str()).has_positions())
                && requires(&condition.document, &|it| {
                    is_scalar(it) || matches!(it, RawBsonRef::RegularExpression(_))
                })
        }
    };
    is_inherited.then(|| {
        let (place, copy) = destination(condition.clone(), &placed[..at]);
        inherited(&copy, &placed[..place]).unwrap_or((place, copy))
    })
}

/// Whether a document can match only by having certain values, and never by lacking one. The filter's
/// operands must pass `is_operand`.
fn requires(filter: &RawDocument, is_operand: &dyn Fn(RawBsonRef<'_>) -> bool) -> bool {
    use RawBsonRef as V;
    let any_pattern = V::RegularExpression(RawRegexRef {
        pattern: cstr!(""),
        options: cstr!(""),
    });
    let is_test = |it: raw::Element<'_>| match (it.name, it.value()) {
        ("$eq" | "$gt" | "$gte" | "$lt" | "$lte", value) => is_operand(value),
        ("$regex" | "$options", _) => is_operand(any_pattern),
        ("$in", V::Array(values)) => raw::members(values).all(is_operand),
        _ => false,
    };
    raw::elements(filter).all(|it| match (it.name, it.value()) {
        ("$and" | "$or", V::Array(clauses)) => raw::members(clauses)
            .all(|it| it.as_document().is_some_and(|it| requires(it, is_operand))),
        (_, V::Document(tests)) => !tests.is_empty() && raw::elements(tests).all(is_test),
        (_, value) => is_operand(value),
    })
}

/// Tells each `$unwind` what a `$group` after it needs, and each stage that reads another collection
/// which of its documents the next filters accept.
pub(super) fn inform(placed: &mut [PlacedStage], context: &Context) {
    for at in 1..placed.len() {
        let (before, after) = placed.split_at_mut(at);
        let stage = &mut before[at - 1].0;
        if let Some(informed) = stage.as_other().and_then(|it| informed(it, after, context)) {
            *stage = Arc::new(informed);
        }
    }
}

fn informed(stage: &dyn RunStage, after: &[PlacedStage], context: &Context) -> Option<Stage> {
    if stage.inherited_conditions() == Inherited::OnPaths {
        let filter = next_conditions(after, &|path| Some(path.to_owned()), context)?;
        return stage.with_consumer(Consumer::ForeignFilter(&filter));
    }
    if let Some(unwinding) = stage.unwinding() {
        return stage.with_consumer(Consumer::Group(&repeated_fields(unwinding, after)?));
    }
    let next = after[0].0.as_other()?;
    let unwinding = next
        .unwinding()
        .filter(|_| stage.fused_with(next).is_some())?;
    stage.with_consumer(Consumer::ForeignFilter(&on_members(
        unwinding,
        &after[1..],
        context,
    )?))
}

/// The fields that are read in the rows of a document after its first, if a `$group` gets all of
/// those rows and reads more of the first.
fn repeated_fields(unwinding: &Unwinding, after: &[PlacedStage]) -> Option<BTreeSet<String>> {
    let stages = after.iter().map_while(|it| it.0.as_other());
    let between = Vec::from_iter(stages.take_while(|it| it.gives_one_for_each()));
    let group = after.get(between.len())?.0.as_other()?;
    let written = unwinding.written_fields();
    let is_shared = |field: &str| {
        !written.contains(field)
            && between
                .iter()
                .all(|it| it.origin(field).as_deref() == Some(field))
    };
    let of_group = Wanted::of_top_level(Some(group.needs_of_repeats(&is_shared)?));
    let wanted = (between.iter().rev()).fold(of_group, |later, stage| stage.wants(later));
    Some(&wanted.top_level()? | &written)
}

/// The filter that `after` applies to the unwound members, if those that fail it may be left out of
/// their array.
fn on_members(
    unwinding: &Unwinding,
    after: &[PlacedStage],
    context: &Context,
) -> Option<RawDocumentBuf> {
    let below = |path: &str| {
        let below = path
            .strip_prefix(unwinding.path.as_str())?
            .strip_prefix('.')?;
        (!below.starts_with('$')).then(|| below.to_owned())
    };
    // Leaving members out would renumber the others.
    let filter =
        next_conditions(after, &below, context).filter(|_| unwinding.index_path.is_none())?;
    // It could also leave an empty array, whose preserved row must then be rejected.
    let rejects_missing = || {
        let parsed = Filter::parse_in(&filter, context);
        parsed.is_ok_and(|it| !it.matches(&RawDocumentBuf::new()))
    };
    (!unwinding.preserve_empty || rejects_missing()).then_some(filter)
}

/// Those conditions of the filters at the start of `stages` whose paths all have a `new_name`.
fn next_conditions(
    stages: &[PlacedStage],
    new_name: &dyn Fn(&str) -> Option<String>,
    context: &Context,
) -> Option<RawDocumentBuf> {
    let filters = stages.iter().map_while(|it| match &*it.0 {
        Stage::Match { specification, .. } => Some(specification),
        _ => None,
    });
    let found = filters
        .flat_map(|it| conditions(it, context))
        .filter_map(|it| it.renamed(new_name));
    let filter = filter_of(Vec::from_iter(found).iter());
    // A conjunction adds nesting, which may exceed the limit.
    (!filter.is_empty() && Filter::parse_in(&filter, context).is_ok()).then_some(filter)
}

fn is_scalar(value: RawBsonRef<'_>) -> bool {
    use RawBsonRef as V;
    Numeric::of(value).is_some()
        || matches!(
            value,
            V::String(_) | V::ObjectId(_) | V::DateTime(_) | V::Boolean(_) | V::Binary(_)
        )
}
