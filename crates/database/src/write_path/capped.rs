//! The rule that a transaction cannot write to a capped collection.

use document::DocumentError;
use query::write::WritePlanner;
use state_machine::ReadableState;

use crate::{Error, OperationContext};

/// MongoDB's error codes: the first for a delete command, the second for any other write.
const ILLEGAL_OPERATION: i32 = 20;
const NOT_SUPPORTED_IN_TRANSACTION: i32 = 263;

/// Fails the statements of a transaction's write to a capped collection, because its evictions
/// would conflict with every other insert.
pub(super) async fn reject_in_transaction(
    context: &OperationContext<'_>,
    planner: &mut WritePlanner,
) -> Result<(), Error> {
    let Some(transaction) = &context.transaction else {
        return Ok(());
    };
    let (view, namespace) = (transaction.view().await?, planner.namespace());
    let collection = view.catalog().collection(namespace);
    if collection.is_none_or(|collection| collection.cap().is_none()) {
        return Ok(());
    }
    let error = if planner.only_deletes() {
        let text = "Cannot remove from a capped collection in a multi-document transaction";
        DocumentError::location(ILLEGAL_OPERATION, format!("{text}: {namespace}"))
    } else {
        let text = "Writes in transactions are not allowed on capped collections";
        let message = format!("Collection '{namespace}' is a capped collection. {text}.");
        DocumentError::location(NOT_SUPPORTED_IN_TRANSACTION, message)
    };
    planner.give_up(&error.into());
    Ok(())
}
