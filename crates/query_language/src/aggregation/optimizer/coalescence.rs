//! Combines consecutive `$match`, `$skip` or `$limit` stages into one.

use document::Edition;

use crate::aggregation::stage::Stage;
use crate::aggregation::step::Step;
use crate::filter::written::{Dependence, WrittenFilter};

/// The leading filters stay apart, because a find takes them.
pub(super) fn coalesce(steps: &mut Vec<Step>, edition: Edition) {
    let rest = steps.split_off(steps.iter().map_while(|it| it.as_match()).count());
    let is_same_kind = |first: &Step, second: &Step| match (&**first, &**second) {
        (Stage::Skip(_), Stage::Skip(_)) | (Stage::Limit(_), Stage::Limit(_)) => true,
        // An expression can fail, so it must not see the documents that the first filter rejects.
        (Stage::Match(_), Stage::Match(filter)) => {
            matches!(filter.dependence(), Dependence::Paths(_))
        }
        _ => false,
    };
    for same in rest.chunk_by(is_same_kind) {
        match combined(same, edition) {
            Some(stage) => steps.push(Step::added(stage)),
            None => steps.extend_from_slice(same),
        }
    }
}

fn combined(steps: &[Step], edition: Edition) -> Option<Stage> {
    let [first, _, ..] = steps else {
        return None;
    };
    let mut counts = steps.iter().filter_map(|it| match **it {
        Stage::Skip(rows) | Stage::Limit(rows) => Some(rows),
        _ => None,
    });
    match **first {
        Stage::Limit(_) => counts.min().map(Stage::Limit),
        Stage::Skip(_) => {
            let sum = counts.try_fold(0, i64::checked_add_unsigned)?;
            Some(Stage::Skip(sum.unsigned_abs()))
        }
        _ => {
            let filters = Vec::from_iter(steps.iter().filter_map(|it| it.as_match()));
            Some(Stage::Match(WrittenFilter::all(&filters, edition)))
        }
    }
}
