//! Lets a stage use what the stage after it implies. That later stage stays in place, so the earlier
//! one only has to keep every row and field that can affect the result.

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::path::Path;
use document::raw::{self, DocumentWriter};

use super::{Condition, Dependence, PlacedStage, conditions, destination, filter_of, rename};
use crate::aggregation::consumer::Consumer;
use crate::aggregation::stage::{Inherited, RunStage, Stage};
use crate::aggregation::unwinding::Unwinding;
use crate::context::Context;
use crate::filter::Filter;

/// If `condition` follows `placed` and fixes the key of a `$group`, a condition that holds for every
/// document of the matching groups, with its position.
pub(super) fn before_group(
    condition: &Condition,
    placed: &[PlacedStage],
    is_worthwhile: &dyn Fn(&RawDocument) -> bool,
) -> Option<(usize, Condition)> {
    let at = placed
        .iter()
        .rposition(|it| !matches!(*it.0, Stage::Match { .. }))?;
    let (Stage::Other(stage), (path, operand)) = (&*placed[at].0, equality(condition)?) else {
        return None;
    };
    // A filter could displace the plan that serves another filter, an order or a limit, or that reads
    // only the ends of each group.
    let is_plain_scan = placed[..at]
        .iter()
        .all(|it| matches!(*it.0, Stage::Other(_)) || it.0.matches_all())
        && stage.group_ends().is_none();
    let origin = stage.key_origin(path).filter(|_| is_plain_scan)?;
    let implied = Condition {
        document: single(&origin, operand),
        looks_at: Dependence::Paths([origin].into()),
    };
    Some(destination(implied, &placed[..at])).filter(|(place, it)| {
        placed[..*place].iter().all(|it| it.0.matches_all()) && is_worthwhile(&it.document)
    })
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
                && requires_scalars(&condition.document)
        }
    };
    is_inherited.then(|| {
        let (place, copy) = destination(condition.clone(), &placed[..at]);
        inherited(&copy, &placed[..place]).unwrap_or((place, copy))
    })
}

/// Whether a document can match only by having certain scalars, and never by lacking a value.
fn requires_scalars(filter: &RawDocument) -> bool {
    use RawBsonRef as V;
    let is_operand = |it: V<'_>| is_scalar(it) || matches!(it, V::RegularExpression(_));
    let is_test = |it: raw::Element<'_>| match (it.name, it.value()) {
        ("$eq" | "$gt" | "$gte" | "$lt" | "$lte" | "$regex" | "$options", value) => {
            is_operand(value)
        }
        ("$in", V::Array(values)) => raw::members(values).all(is_operand),
        _ => false,
    };
    raw::elements(filter).all(|it| match (it.name, it.value()) {
        ("$and" | "$or", V::Array(clauses)) => {
            raw::members(clauses).all(|it| it.as_document().is_some_and(requires_scalars))
        }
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
    let next = after[0].0.as_other()?;
    if let Some(unwinding) = stage.unwinding() {
        let written = unwinding.written_fields();
        let fields = &next.needs_of_repeats(&written)? | &written;
        return stage.with_consumer(Consumer::Group(&fields));
    }
    let unwinding = next
        .unwinding()
        .filter(|_| stage.fused_with(next).is_some())?;
    stage.with_consumer(Consumer::ForeignFilter(&on_members(
        unwinding,
        &after[1..],
        context,
    )?))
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
    let renamed = |condition: Condition| {
        let mut document = DocumentWriter::with_capacity(64);
        matches!(condition.looks_at, Dependence::Paths(_))
            .then(|| rename(&condition.document, new_name, &mut document))??;
        Some(Condition {
            document: document.finish(),
            ..condition
        })
    };
    let found = filters
        .flat_map(|it| conditions(it, context))
        .filter_map(renamed);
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

/// The path and operand of a test for equality with scalars. It treats equal values alike, and fails
/// for a missing one.
fn equality(condition: &Condition) -> Option<(&str, RawBsonRef<'_>)> {
    use RawBsonRef as V;
    let is_test = |it: raw::Element<'_>| match (it.name, it.value()) {
        ("$eq", value) => is_scalar(value),
        ("$in", V::Array(values)) => raw::members(values).all(is_scalar),
        _ => false,
    };
    let only = raw::elements(&condition.document).next()?;
    let is_equality = match only.value() {
        V::Document(tests) => !tests.is_empty() && raw::elements(tests).all(is_test),
        value => is_scalar(value),
    };
    is_equality.then(|| (only.name, only.value()))
}

fn single(path: &str, operand: RawBsonRef<'_>) -> RawDocumentBuf {
    let mut document = DocumentWriter::with_capacity(64);
    document.append(path, operand);
    document.finish()
}
