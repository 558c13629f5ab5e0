//! Evaluates a transaction's reservation of auto-increment values, which is a write of the counter.

use state_machine::{Command, Namespace, Reader, StorageFault};

use super::view::View;
use super::{Evaluated, Evaluation, EvaluationOptions, Halt, Outcomes};
use crate::locks::Writer;

impl Writer {
    /// Builds the entry that reserves `count` values, none of them below `least`.
    pub(crate) fn evaluate_draw(
        &mut self,
        namespace: &Namespace,
        least: i64,
        count: u32,
        reader: &Reader,
        options: EvaluationOptions<'_>,
    ) -> Result<Evaluation, StorageFault> {
        let mut view = match self.begin_view(None, reader, options) {
            Ok(source) => View::new(source, namespace),
            Err(place) => return Ok(Evaluation::Held(place)),
        };
        match predict_draw(&mut view, least, count) {
            Err(Halt::Busy(latch)) => Ok(Evaluation::Busy(latch)),
            Err(Halt::Fault(fault)) => Err(fault),
            // A command that fails here is still proposed, and apply reports the error.
            Ok(()) | Err(Halt::Failed(_)) => Ok(Evaluation::Ready(Evaluated {
                command: Command::DrawNumbers {
                    namespace: namespace.clone(),
                    least,
                    count,
                },
                outcomes: Outcomes::default(),
                writes: view.writes,
                unrecorded_inserts: Vec::new(),
                guards: Vec::new(),
                early_searches: Vec::new(),
                last_timestamp: None,
            })),
        }
    }
}

/// Predicts the auto-increment counter after a transaction's `DrawNumbers`, so that inserts
/// evaluated before it is applied continue after the reserved values.
fn predict_draw(view: &mut View<'_>, least: i64, count: u32) -> Result<(), Halt> {
    if let Some(collection) = view.collection.clone()
        && let Some(sequence) = &collection.rules.sequence
    {
        let first = view.next_number(collection.id, sequence)?.max(least);
        view.advance_sequence(sequence.after(first, count)?);
    }
    Ok(())
}
