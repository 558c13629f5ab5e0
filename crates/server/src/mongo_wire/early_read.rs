//! Tracks whether a command may read before leadership is confirmed (an *early read*), and whether
//! it has done so; see [`database::early_read`].

use database::OperationContext;
use database::early_read::{self, Confirmation};
use database::read_point::ReadScope;
use parking_lot::Mutex;
use state_machine::Snapshot;

/// The early-read state of one command.
#[derive(Default)]
pub(crate) struct EarlyRead(Mutex<State>);

#[derive(Default)]
enum State {
    /// An early read is unsafe, because no caller would wait for its confirmation.
    #[default]
    Forbidden,
    Allowed,
    Begun(Confirmation),
}

impl EarlyRead {
    /// Permits an early read. The caller must call [`EarlyRead::finish`] before it replies.
    pub(super) fn allow(&self) {
        *self.0.lock() = State::Allowed;
    }

    /// Takes a snapshot before leadership is confirmed; `None` if an early read is not allowed or
    /// not possible. The command must be safe to run twice, since it is rerun if confirmation
    /// fails.
    pub(super) fn snapshot(
        &self,
        context: &OperationContext<'_>,
        scope: ReadScope<'_>,
    ) -> Option<Snapshot> {
        let mut state = self.0.lock();
        if !matches!(*state, State::Allowed) {
            return None;
        }
        let (snapshot, confirmation) = early_read::begin(context, scope)?;
        *state = State::Begun(confirmation);
        Some(snapshot)
    }

    /// Forbids further early reads. If one has begun, returns the ReadIndex round that the reply
    /// must wait for.
    pub(super) fn finish(&self) -> Option<Confirmation> {
        match std::mem::take(&mut *self.0.lock()) {
            State::Begun(confirmation) => Some(confirmation),
            State::Forbidden | State::Allowed => None,
        }
    }
}
