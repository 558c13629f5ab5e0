//! Lets a stage use what the stage after it implies. That later stage stays in place, so the earlier
//! one only has to keep every row and field that can affect the result.

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::raw::{self, DocumentWriter};

use super::{Condition, Dependence, PlacedStage, add_needs, destination};
use crate::aggregation::stage::Stage;
use crate::aggregation::unwinding::{Consumer, Unwinding};
use crate::context::Context;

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

/// Tells each `$unwind` what the next stage needs.
pub(super) fn inform_unwinds(placed: &mut [PlacedStage], context: &Context) {
    for at in 1..placed.len() {
        if let Stage::Other(stage) = &*placed[at - 1].0
            && let Some(unwinding) = stage.unwinding()
            && let Some(consumer) = consumer(unwinding, &placed[at].0, context)
            && let Some(informed) = stage.with_consumer(consumer)
        {
            placed[at - 1].0 = Arc::new(informed);
        }
    }
}

fn consumer(unwinding: &Unwinding, next: &Stage, context: &Context) -> Option<Consumer> {
    let mut fields = unwinding.written_fields();
    match next {
        Stage::Match {
            filter,
            specification,
        } if add_needs(specification, context, &mut fields) => Some(Consumer::Filter {
            filter: filter.clone(),
            fields,
        }),
        Stage::Other(next) => Some(Consumer::Group {
            fields: &next.needs_of_repeats(&fields)? | &fields,
        }),
        _ => None,
    }
}

/// The path and operand of a test for equality with scalars. It treats equal values alike, and fails
/// for a missing one.
fn equality(condition: &Condition) -> Option<(&str, RawBsonRef<'_>)> {
    use RawBsonRef as V;
    let is_scalar = |it: V<'_>| {
        Numeric::of(it).is_some()
            || matches!(
                it,
                V::String(_) | V::ObjectId(_) | V::DateTime(_) | V::Boolean(_) | V::Binary(_)
            )
    };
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
