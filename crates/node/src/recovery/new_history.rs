//! The first term of a *new history*: a cluster that, after a restore or disaster recovery,
//! continues from an older state than clients may have seen.
//!
//! Drivers that stay connected compare primaries by term (`electionId`), and permanently reject one
//! whose term is lower than any they have seen. The lost cluster's last term is unknown, because it
//! may be on no surviving disk. The new cluster therefore uses the current time, in microseconds
//! since the epoch, as its first term. That exceeds every earlier term, because no cluster holds an
//! election every microsecond.

use consensus::Term;

/// At least this many terms are skipped, in case the clock is wrong.
const TERMS_SKIPPED_MIN: u64 = 1_000_000;

/// The first term of a new history. `known` is the last known term of the old cluster.
pub fn first_term(known: Term, now_ms: i64) -> Term {
    let micros = u64::try_from(now_ms).unwrap_or(0).saturating_mul(1_000);
    Term(micros.max(known.0 + TERMS_SKIPPED_MIN))
}

/// The time at which the new history that contains `term` began, in seconds since the epoch; 0 for
/// a cluster that was bootstrapped normally. Monotonic in `term`.
pub fn terms_begin_at_s(term: Term) -> u64 {
    match is_of_new_history(term) {
        true => term.0 / 1_000_000,
        false => 0,
    }
}

/// Whether `term` is so high that the cluster must have started with [`first_term`].
pub(crate) fn is_of_new_history(term: Term) -> bool {
    term.0 >= TERMS_SKIPPED_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_term_of_a_new_history_exceeds_all_earlier_terms() {
        let first = first_term(Term(7), 1_790_000_000_000);
        assert_eq!(first, Term(1_790_000_000_000_000));
        // A second restore of the same backup, a millisecond later, still starts above the first
        // restore's terms, even after 900 elections.
        assert!(first_term(Term(7), 1_790_000_000_001).0 > first.0 + 900);
        let clock_is_wrong = first_term(first, 0);
        assert!(clock_is_wrong > first);
        assert!(is_of_new_history(first_term(Term(0), -5)));
        assert!(!is_of_new_history(Term(4711)));
    }
}
