//! Predicate pushdown: moves `$match` conditions before stages that do not modify the fields they
//! read, so that an index can serve them and the intermediate stages process fewer documents. Other
//! stages keep their order.

use super::implied;
use super::placement::{Placed, earliest};
use crate::aggregation::stage::Stage;
use crate::aggregation::step::Step;
use crate::context::Context;
use crate::filter::written::WrittenFilter;

pub(super) fn push_down(
    steps: &mut Vec<Step>,
    context: &Context,
    is_worthwhile: &dyn Fn(&WrittenFilter) -> bool,
) {
    for step in std::mem::take(steps) {
        let filter = match &*step {
            Stage::Match(filter) if !is_one_find(steps) => filter,
            _ => {
                steps.push(step);
                continue;
            }
        };
        let moves = Vec::from_iter(filter.split().into_iter().map(|it| earliest(it, steps)));
        let implied = moves.iter().filter_map(|(place, it)| {
            implied::before_group(it, &steps[..*place], context, is_worthwhile)
                .or_else(|| implied::inherited(it, &steps[..*place]))
        });
        let mut inserted = Vec::from_iter(implied);
        if moves.iter().all(|(place, _)| *place == steps.len()) {
            steps.push(step);
        } else {
            inserted.extend(moves);
        }
        insert(steps, inserted, context);
    }
}

/// Whether one find can replace all of these steps and a filter after them, so that pushdown is
/// unnecessary.
fn is_one_find(steps: &[Step]) -> bool {
    let is_part = |step: &Step| matches!(**step, Stage::Match(_) | Stage::Sort(_));
    steps.iter().all(is_part)
}

/// Inserts the conditions at their positions, as one `$match` per position.
fn insert(steps: &mut Vec<Step>, mut conditions: Vec<Placed>, context: &Context) {
    // A stable sort: conditions keep their order.
    conditions.sort_by_key(|(place, _)| *place);
    for together in conditions.chunk_by(|left, right| left.0 == right.0).rev() {
        let conjuncts = Vec::from_iter(together.iter().map(|(_, it)| it.clone()));
        let filter = WrittenFilter::of(&conjuncts, context.edition());
        steps.insert(together[0].0, Step::added(Stage::Match(filter)));
    }
}
