//! How the stages of a pipeline pull their input, which the planner weighs against a blocking sort.

use super::stage::Stage;
use super::step::Step;

/// How the rows of a query are consumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consumption {
    /// All rows are read before any result is returned.
    Whole,
    /// Results are returned as the rows are read, and the client may stop at any batch.
    Streamed,
    /// A limit ends the query after about this many rows. Stages before it may add or drop some.
    About(u64),
}

impl Consumption {
    /// How `stages` consume their input, if their output is streamed.
    pub(super) fn of(stages: &[Step]) -> Consumption {
        let stages = stages.iter().rev();
        stages.fold(Consumption::Streamed, |later, stage| {
            match (&**stage, later) {
                (Stage::Limit(rows), Consumption::About(later)) => {
                    Consumption::About(later.min(*rows))
                }
                (Stage::Limit(rows), _) => Consumption::About(*rows),
                (Stage::Skip(rows), Consumption::About(later)) => {
                    Consumption::About(later.saturating_add(*rows))
                }
                // Nothing is known about the share of the rows that match.
                (Stage::Match(_), Consumption::About(_)) => Consumption::Streamed,
                (Stage::Match(_) | Stage::Skip(_), _) => later,
                (Stage::Other(stage), _) if stage.streams() => later,
                (Stage::Other(_) | Stage::Sort(_), _) => Consumption::Whole,
            }
        })
    }
}

/// Whether a `$limit` precedes the first stage that is known to read all of its input.
pub(super) fn has_limit(stages: &[Step]) -> bool {
    let streams = |stage: &&Step| match &***stage {
        Stage::Sort(_) => false,
        Stage::Other(stage) => stage.batch_stage().is_none() || stage.is_stateless(),
        _ => true,
    };
    let mut streaming = stages.iter().take_while(streams);
    streaming.any(|it| matches!(**it, Stage::Limit(_)))
}
