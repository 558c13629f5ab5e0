//! Invariants of the core, checked in production after every step and before its outputs are
//! dispatched. Consensus checks its own invariants; the ones here relate its state to the WAL, the
//! engine and the clients.
//!
//! ```text
//! removed <= flushed <= commit       removed <= applied <= commit
//! ```
//!
//! `flushed` and `applied` are not ordered, because different threads report them. None of these
//! indexes decreases. An entry is applied only once it is committed and durable here, and is never
//! overwritten afterwards. The WAL is reset only to a snapshot, and only after that snapshot is
//! installed.

use consensus::{Effects, LogIndex, PersistPosition, RoleName};

use super::Core;

/// The state that the transition check compares.
#[derive(Clone, Copy, Debug)]
pub(super) struct ObservedState {
    removed: LogIndex,
    flushed: LogIndex,
    applied: LogIndex,
    durable: PersistPosition,
}

impl Core {
    pub(super) fn observe(&self) -> ObservedState {
        ObservedState {
            removed: self.removed,
            flushed: self.flushed,
            applied: self.applied,
            durable: self.durable,
        }
    }

    /// Panics if the transition from `before` to the current state is illegal.
    pub(super) fn check_transition(&self, before: &ObservedState) {
        let after = self.observe();
        assert!(
            after.removed >= before.removed
                && after.flushed >= before.flushed
                && after.applied >= before.applied
                && after.durable >= before.durable,
            "an index went back: {before:?} became {after:?}"
        );
        // Only a reset, which consensus has carried out itself, moves a witness beyond its floor.
        let (floor, start) = (self.replica.witness_floor(), self.replica.first_index());
        assert!(
            !self.is_witness() || after.removed <= floor || after.removed < start,
            "the witness would drop entry {}, which a data voter may lack",
            after.removed
        );
    }

    /// Panics if a state invariant is violated.
    pub(super) fn check_invariants(&self) {
        let (removed, flushed, applied) = (self.removed, self.flushed, self.applied);
        let commit = self.replica.commit();
        assert!(
            removed <= flushed.min(applied),
            "the WAL would be truncated through entry {removed}, but {flushed} is flushed and \
             {applied} is applied"
        );
        assert!(
            flushed <= commit,
            "the storage engine has flushed entry {flushed}, but only {commit} is committed"
        );
        assert_eq!(
            applied,
            self.replica.applied(),
            "the core and consensus disagree on the applied index"
        );

        let held = self.waiting_proposals.len();
        assert_eq!(
            self.proposed.len(),
            held,
            "a proposal is neither held for the next batch nor answered by consensus"
        );
        // If this member were elected again, it would append writes that were admitted under locks
        // which no longer exist.
        assert!(
            held == 0 || self.replica.role() == RoleName::Leader,
            "proposals are held by a member that is not the leader"
        );
        assert!(
            held > 0 || self.log_end_waiters.is_empty(),
            "a transaction waits for a batch that has no proposals"
        );
        if self.transactions.are_open() {
            assert_eq!(
                self.transactions.unplaced_writes(),
                held,
                "a held proposal is unknown to conflict detection"
            );
        }
    }

    /// Panics unless the workers may carry out the `effects` of the last step of consensus.
    pub(super) fn check_effects(&self, effects: &Effects) {
        let persist = effects.persist.as_ref();
        let snapshot = effects.install_snapshot.as_ref().map(|it| it.position);
        assert_eq!(
            persist.and_then(|persist| persist.reset_to),
            snapshot.or(effects.reset_witness.as_ref().map(|it| it.position)),
            "the WAL and the state machine would not be reset to the same snapshot"
        );
        if let Some(first) = persist.and_then(|persist| persist.entries.first()) {
            assert!(
                first.index > self.applied,
                "entry {} would be overwritten, but {} is applied",
                first.index,
                self.applied
            );
        }
        if let Some(last) = effects.apply.last() {
            let (commit, durable) = (self.replica.commit(), self.replica.durable());
            assert!(
                last.index <= commit.min(durable),
                "entry {} would be applied, but {commit} is committed and {durable} is durable",
                last.index
            );
        }
    }
}
