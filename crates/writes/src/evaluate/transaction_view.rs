//! Evaluates statements on a transaction's view. No other writer changes it, so there are no latches
//! and no second attempts.

use state_machine::{Byproducts, Executed, StorageFault, Transaction};

use super::view::Source;
use super::{Evaluation, EvaluationOptions, Evaluator, WriteHeader};

/// Evaluates and applies the statements that `add` gives to the evaluator. The transaction does not
/// change before [`Transaction::keep`].
pub fn evaluate_in_transaction<E: From<StorageFault>>(
    transaction: &Transaction,
    header: WriteHeader,
    add: impl FnOnce(&mut Evaluator<'_>) -> Result<(), E>,
) -> Result<Executed, E> {
    let clock = transaction.write_clock(header.now_ms);
    let source = Source::Isolated(transaction.view());
    let mut evaluator = Evaluator::new(header, source, clock, EvaluationOptions::default())?;
    add(&mut evaluator)?;
    let Evaluation::Ready(mut evaluated) = evaluator.finish() else {
        unreachable!("a transaction takes no latches");
    };
    // Apply builds the new versions again, so free these first.
    drop(evaluated.writes);
    let byproducts = Byproducts {
        last_number: evaluated.outcomes.last_number,
        last_timestamp: evaluated.last_timestamp.map(|it| it.value),
        validation_warning: evaluated.outcomes.take_warning(),
    };
    let mut executed = transaction.execute_results(evaluated.command, byproducts)?;
    let reply = evaluated.outcomes.resolve(executed.reply);
    executed.reply = reply.expect("a transaction's view does not change during a statement");
    Ok(executed)
}
