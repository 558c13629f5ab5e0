//! Finds the earliest position of a condition. It moves only if it provably matches the same
//! documents: each stage maps a path of its output to the equivalent path of its input
//! ([`RunStage::origin`]).

use crate::aggregation::stage::{RunStage, Stage};
use crate::aggregation::step::Step;
use crate::filter::written::{Conjunct, Dependence};

/// A condition, and the position of the step before which it belongs.
pub(super) type Placed = (usize, Conjunct);

/// The earliest position of a condition that follows `steps`, and its form there.
pub(super) fn earliest(condition: Conjunct, steps: &[Step]) -> Placed {
    let mut best = (steps.len(), condition);
    for (position, step) in steps.iter().enumerate().rev() {
        match &**step {
            // A fallible condition must not see documents that another filter rejects.
            Stage::Match(_) if matches!(best.1.dependence(), Dependence::Paths(_)) => {}
            Stage::Sort(_) => best.0 = position,
            Stage::Other(stage) if let Some(moved) = before(&best.1, stage.as_ref()) => {
                best = (position, moved);
            }
            _ => break,
        }
    }
    best
}

/// The equivalent condition on the stage's input, if there is one.
fn before(condition: &Conjunct, stage: &dyn RunStage) -> Option<Conjunct> {
    let Dependence::Fields(fields) = condition.dependence() else {
        return condition.renamed(&|path| stage.origin(path));
    };
    let stays = |field: &String| stage.origin(field).as_ref() == Some(field);
    (stage.gives_one_for_each() && fields.iter().all(stays)).then(|| condition.clone())
}
