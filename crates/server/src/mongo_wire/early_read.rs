//! Whether a command may read before leadership is confirmed, and whether it has; see
//! [`database::early_read`].

use database::OperationContext;
use database::early_read::{self, Confirmation};
use parking_lot::Mutex;
use state_machine::Snapshot;

/// The early read of one command.
#[derive(Default)]
pub(crate) struct EarlyRead(Mutex<State>);

#[derive(Default)]
enum State {
    /// No caller would wait for the confirmation.
    #[default]
    Forbidden,
    Allowed,
    Begun(Confirmation),
}

impl EarlyRead {
    /// The caller must call [`EarlyRead::finish`] before it replies.
    pub(super) fn allow(&self) {
        *self.0.lock() = State::Allowed;
    }

    /// Takes a snapshot that is confirmed afterwards. The command must be safe to run twice.
    pub(super) fn snapshot(&self, context: &OperationContext<'_>) -> Option<Snapshot> {
        let mut state = self.0.lock();
        if !matches!(*state, State::Allowed) {
            return None;
        }
        let (snapshot, confirmation) = early_read::begin(context)?;
        *state = State::Begun(confirmation);
        Some(snapshot)
    }

    /// Forbids further early reads, and returns the round that the answer must wait for.
    pub(super) fn finish(&self) -> Option<Confirmation> {
        match std::mem::take(&mut *self.0.lock()) {
            State::Begun(confirmation) => Some(confirmation),
            State::Forbidden | State::Allowed => None,
        }
    }
}
