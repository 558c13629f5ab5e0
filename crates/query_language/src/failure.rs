//! Error reporting from code that cannot return a `Result`.
//!
//! Predicates return only a boolean, even when a search exceeds its limit or the operation is
//! interrupted. They record the error here, and the enclosing [`checked`] discards their answer.

use std::cell::Cell;

use document::DocumentError;

thread_local! {
    static FAILURE: Cell<Option<DocumentError>> = const { Cell::new(None) };
    /// Whether `FAILURE` is set. This flag is cheaper to read, because it has no destructor.
    static HAS_FAILURE: Cell<bool> = const { Cell::new(false) };
}

/// Runs `evaluate`, and fails if anything in it called [`give_up`].
#[inline]
pub(crate) fn checked<T>(
    evaluate: impl FnOnce() -> Result<T, DocumentError>,
) -> Result<T, DocumentError> {
    let outer = HAS_FAILURE.get().then(|| replace(None)).flatten();
    let outcome = evaluate();
    if outer.is_none() && !HAS_FAILURE.get() {
        return outcome;
    }
    replace(outer).map_or(outcome, Err)
}

#[cold]
fn replace(failure: Option<DocumentError>) -> Option<DocumentError> {
    HAS_FAILURE.set(failure.is_some());
    FAILURE.replace(failure)
}

/// Records `error`, which the enclosing [`checked`] will return.
pub(crate) fn give_up(error: DocumentError) {
    replace(Some(error));
}

#[cfg(test)]
mod tests;
