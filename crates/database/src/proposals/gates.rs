//! The two gates that can hold back a proposal: a pause of its collection's writers (see
//! `claim_queue`), and `fsyncLock`.

use state_machine::{Command, Namespace};
use tokio::sync::RwLockReadGuard;

use super::claim_queue::{Admission, ClaimTurn};
use super::{OnLock, ended_before};
use crate::{Database, Error, OperationContext};

/// The gates of one command.
#[derive(Clone, Copy)]
pub(super) struct Gates<'a> {
    pub database: &'a Database,
    pub command: &'a Command,
    pub context: Option<&'a OperationContext<'a>>,
    pub on_lock: OnLock,
}

/// The guards of both gates. They keep a pause or an `fsyncLock` from beginning until the outcome
/// of the proposal is known.
pub(super) struct Passed<'a> {
    _unpaused: Admission,
    _unlocked: Option<RwLockReadGuard<'a, ()>>,
}

impl<'a> Gates<'a> {
    pub(super) async fn pass(self) -> Result<Passed<'a>, Error> {
        let Gates {
            database, context, ..
        } = self;
        if let (OnLock::Wait, Some(context)) = (self.on_lock, context) {
            context.write.claim_turn.release();
        }
        let unpaused = match self.paused_by_claims() {
            Some(namespace) => database.claims.admit(std::slice::from_ref(namespace)).await,
            None => Admission::new(),
        };
        let ended = || context.and_then(ended_before);
        Ok(Passed {
            _unpaused: unpaused,
            _unlocked: database.fsync_lock.admit(database, ended).await?,
        })
    }

    /// Like [`Gates::pass`], but returns `None` instead of waiting.
    pub(super) fn try_pass(self) -> Option<Passed<'a>> {
        Some(Passed {
            _unpaused: match self.paused_by_claims() {
                Some(namespace) => self.database.claims.try_admit(namespace)?,
                None => Admission::new(),
            },
            _unlocked: Some(self.database.fsync_lock.try_admit()?),
        })
    }

    /// The collection whose pause the command must wait for. A write that waits for a lock must
    /// neither hold nor delay a pause, which would block the commit that releases the lock.
    fn paused_by_claims(self) -> Option<&'a Namespace> {
        let turn = self.context.map(|it| &it.write.claim_turn);
        match (self.on_lock, self.command) {
            (OnLock::Return { .. }, Command::Write(write))
                if !turn.is_some_and(ClaimTurn::holds_pause) =>
            {
                Some(&write.namespace)
            }
            _ => None,
        }
    }
}
