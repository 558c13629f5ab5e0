//! What always holds while a write runs. The checks take constant time, and stay on in production.
//!
//! Those of the statements are below. `locks` asserts its own under the table's mutex:
//!
//! - A writer holds the latch of every document version that it submits.
//! - A writer that waits for a latch does not evaluate, and only an existing latch has waiters.
//! - No latch outlasts the evaluation of its entry ([`crate::Writer::assert_unlatched`]).
//! - Every pending version belongs to an entry in flight, and an entry is removed once.

use crate::outcome::StatementOutcome;

/// A write has at most one entry in flight, and continues with its first open statement.
pub(crate) fn between_entries(
    is_answered: bool,
    outcomes: &[Option<StatementOutcome>],
    first_open: usize,
) {
    assert!(is_answered, "the reply to the last entry comes first");
    let (finished, rest) = outcomes.split_at(first_open);
    assert!(
        finished.last().is_none_or(Option::is_some),
        "no statement is skipped"
    );
    assert!(
        rest.first().is_none_or(Option::is_none),
        "no finished statement runs again"
    );
}

/// Otherwise a statement would have run twice.
pub(crate) fn finishes_once(earlier: &Option<StatementOutcome>) {
    assert!(earlier.is_none(), "a statement has one outcome");
}

/// Results are matched with statements by position. So an entry holds all the statements that were
/// offered to it, except that the last may be stale or blocked.
pub(crate) fn entry_follows_places(statements: usize, places: &[usize]) {
    assert!(
        (statements..=statements + 1).contains(&places.len()),
        "an entry omits at most its last statement"
    );
}

/// A reply answers a prefix of its entry.
pub(crate) fn reply_fits_entry(results: usize, places: &[usize]) {
    assert!(results <= places.len(), "more results than statements");
}
