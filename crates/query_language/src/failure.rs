//! Error reporting from code that cannot return a `Result`.
//!
//! Predicates return only a boolean, even when a search exceeds its limit or the operation is
//! interrupted. They record the error here, and the enclosing [`checked`] discards their answer.

use document::DocumentError;

use crate::thread_scope::{self, Failure};

/// Runs `evaluate`, and fails if anything in it called [`give_up`].
#[inline]
pub(crate) fn checked<T>(
    evaluate: impl FnOnce() -> Result<T, DocumentError>,
) -> Result<T, DocumentError> {
    let outer = replace(Failure::None);
    let outcome = evaluate();
    match replace(outer) {
        Failure::Recorded(error) => Err(*error),
        Failure::Unchecked | Failure::None => outcome,
    }
}

/// Records `error`, which the enclosing [`checked`] will return.
#[cold]
pub(crate) fn give_up(error: DocumentError) {
    if !matches!(replace(Failure::Unchecked), Failure::Unchecked) {
        replace(Failure::Recorded(Box::new(error)));
    }
}

#[inline]
fn replace(failure: Failure) -> Failure {
    thread_scope::with(|scope| scope.failure.replace(failure))
}

#[cfg(test)]
mod tests;
