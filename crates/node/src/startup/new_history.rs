//! The term in which a cluster begins that goes on from an older state than others have seen: a
//! restored backup, or what one member has left.
//!
//! Drivers that stay connected compare primaries by their terms (`electionId`) and refuse for ever
//! one whose term is lower than any they saw. How far the lost cluster had come nobody knows: its
//! last terms may stand on no disk that is left. So the new one begins with the microseconds since
//! 1970, since no cluster has a new leader in each of them.

use consensus::Term;

/// At least so many terms are passed over, should the clock be wrong.
const TERMS_PASSED_OVER_MIN: u64 = 1_000_000;

/// The first term of a history that goes on from one that had come to `known`.
pub(crate) fn first_term(known: Term, now_ms: i64) -> Term {
    let micros = u64::try_from(now_ms).unwrap_or(0).saturating_mul(1_000);
    Term(micros.max(known.0 + TERMS_PASSED_OVER_MIN))
}

/// The seconds since 1970 at which such a history began that has come to `term`; 0 of a cluster
/// that was founded. Never runs backwards as terms go on.
pub fn terms_begin_at_s(term: Term) -> u64 {
    match is_of_new_history(term) {
        true => term.0 / 1_000_000,
        false => 0,
    }
}

/// Whether a cluster that began with [`first_term`] can have come to this term, and no other.
pub(crate) fn is_of_new_history(term: Term) -> bool {
    term.0 >= TERMS_PASSED_OVER_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_history_begins_above_all_before_it() {
        let first = first_term(Term(7), 1_790_000_000_000);
        assert_eq!(first, Term(1_790_000_000_000_000));
        // Both from the same old backup, a millisecond apart, with elections in between.
        assert!(first_term(Term(7), 1_790_000_000_001).0 > first.0 + 900);
        let clock_is_wrong = first_term(first, 0);
        assert!(clock_is_wrong > first);
        assert!(is_of_new_history(first_term(Term(0), -5)));
        assert!(!is_of_new_history(Term(4711)));
    }
}
