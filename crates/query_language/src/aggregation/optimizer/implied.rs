//! Derives conditions for the input of a stage from one that cannot move before it. The original
//! stays in place, so a derived one only has to keep every row that can affect the result.

use document::path::Path;

use super::placement::{Placed, earliest};
use crate::aggregation::stage::{Inherited, Stage};
use crate::aggregation::step::Step;
use crate::context::Context;
use crate::filter::Operands;
use crate::filter::written::{Conjunct, Dependence, WrittenFilter};

/// If `condition` follows `steps` and restricts the key of a `$group`, a condition that holds for
/// every document of the matching groups.
pub(super) fn before_group(
    condition: &Conjunct,
    steps: &[Step],
    context: &Context,
    is_worthwhile: &dyn Fn(&WrittenFilter) -> bool,
) -> Option<Placed> {
    let at = before_filters(steps)?;
    let stage = steps[at].as_other()?;
    // A group has the strings that a collation considers equal, which a pattern can tell apart.
    let allowed = match context.collation() {
        Some(_) => Operands::Scalars,
        None => Operands::ScalarsAndPatterns,
    };
    let implied = condition
        .renamed(&|path| stage.key_origin(path))
        .filter(|it| it.requires_values(allowed))?;
    let (place, implied) = earliest(implied, &steps[..at]);
    let Dependence::Paths(paths) = implied.dependence() else {
        return None;
    };
    // A filter could displace the plan that serves a limit, an order that begins with another
    // field, or that reads only the ends of each group. It could also displace that of another
    // filter, unless an order by the key already competes with it.
    let (mut is_ordered_by_key, mut is_filtered) = (false, false);
    for (position, earlier) in steps[..at].iter().enumerate() {
        match &**earlier {
            _ if earlier.matches_all() => {}
            Stage::Match(_) if position < place => is_filtered = true,
            _ if position < place => return None,
            Stage::Other(_) => {}
            Stage::Sort(sort) if paths.iter().eq(sort.fields().first().map(|it| &it.path)) => {
                is_ordered_by_key = true;
            }
            _ => return None,
        }
    }
    // Other conditions cost more for each document than they save for each group.
    let filter = WrittenFilter::of(std::slice::from_ref(&implied), context.edition());
    let bounds = filter.conjunct_bounds();
    let is_exact = bounds.len() == filter.conjunct_count() && bounds.iter().all(|it| it.exact);
    let gains = is_exact
        && match stage.group_ends() {
            _ if is_ordered_by_key => true,
            _ if is_filtered => false,
            // The bounds narrow the scan of the same index.
            Some(group) => group.ends.is_empty() && group.keys.len() == 1,
            None => is_worthwhile(&filter),
        };
    gains.then_some((place, implied))
}

/// If `condition` follows `steps` and holds for the input of their last stage too, a copy of it.
pub(super) fn inherited(condition: &Conjunct, steps: &[Step]) -> Option<Placed> {
    let Dependence::Paths(paths) = condition.dependence() else {
        return None;
    };
    let at = before_filters(steps)?;
    let is_inherited = match steps[at].as_other()?.inherited_conditions() {
        Inherited::None => false,
        Inherited::OnPaths => true,
        // Removing the members of an array shifts the positions of others.
        Inherited::OnScalars => {
            !paths
                .iter()
                .any(|it| Path::parse(it.as_str()).has_positions())
                && condition.requires_values(Operands::ScalarsAndPatterns)
        }
    };
    is_inherited.then(|| {
        let (place, copy) = earliest(condition.clone(), &steps[..at]);
        inherited(&copy, &steps[..place]).unwrap_or((place, copy))
    })
}

/// The position of the last step that is not a filter.
fn before_filters(steps: &[Step]) -> Option<usize> {
    steps.iter().rposition(|it| it.as_match().is_none())
}
