//! Passes the fields that a `$group` needs to the `$unwind` before it, and the next filters to a
//! stage that computes their fields or reads another collection. Those later stages stay in place.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;

use crate::aggregation::consumer::Consumer;
use crate::aggregation::stage::{Inherited, RunStage, Stage};
use crate::aggregation::step::Step;
use crate::aggregation::unwinding::Unwinding;
use crate::context::Context;
use crate::filter::written::WrittenFilter;
use crate::wanted::Wanted;

pub(super) fn inform(steps: &mut [Step], context: &Context) {
    for at in 1..steps.len() {
        let (before, after) = steps.split_at_mut(at);
        let step = &mut before[at - 1];
        if let Some(informed) = step.as_other().and_then(|it| informed(it, after, context)) {
            step.replace(informed);
        }
    }
}

fn informed(stage: &dyn RunStage, after: &[Step], context: &Context) -> Option<Stage> {
    if stage.inherited_conditions() == Inherited::OnPaths {
        let filter = next_conditions(after, &|path| Some(path.to_owned()), context)?;
        return stage.with_consumer(Consumer::ForeignFilter(&filter));
    }
    if let Some(unwinding) = stage.unwinding() {
        return stage.with_consumer(Consumer::Group(&repeated_fields(unwinding, after)?));
    }
    if let Some(filter) = after[0].as_match() {
        return stage.with_consumer(Consumer::Filter(filter));
    }
    let next = after[0].as_other()?;
    let unwinding = next
        .unwinding()
        .filter(|_| stage.fused_with(next).is_some())?;
    let filter = on_members(unwinding, &after[1..], context)?;
    stage.with_consumer(Consumer::ForeignFilter(&filter))
}

/// The fields that are read in the rows of a document after its first, if a `$group` gets all of
/// those rows and reads more of the first.
fn repeated_fields(unwinding: &Unwinding, after: &[Step]) -> Option<BTreeSet<String>> {
    let stages = after.iter().map_while(|it| it.as_other());
    let between = Vec::from_iter(stages.take_while(|it| it.gives_one_for_each()));
    let group = after.get(between.len())?.as_other()?;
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
fn on_members(unwinding: &Unwinding, after: &[Step], context: &Context) -> Option<WrittenFilter> {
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
    (!unwinding.preserve_empty || !filter.matches(&RawDocumentBuf::new())).then_some(filter)
}

/// Those conditions of the filters at the start of `steps` whose paths all have a `new_name`.
fn next_conditions(
    steps: &[Step],
    new_name: &dyn Fn(&str) -> Option<String>,
    context: &Context,
) -> Option<WrittenFilter> {
    let filters = steps.iter().map_while(|it| it.as_match());
    let conditions = filters.flat_map(WrittenFilter::split);
    let found = Vec::from_iter(conditions.filter_map(|it| it.renamed(new_name)));
    let filter = (!found.is_empty()).then(|| WrittenFilter::of(&found, context.edition()))?;
    filter.is_portable(context).then_some(filter)
}
