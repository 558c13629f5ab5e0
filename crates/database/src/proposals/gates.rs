//! The two gates that can hold back a proposal: a pause of its collection's writers (see
//! `claim_queue`), and `fsyncLock`.

use state_machine::Namespace;
use tokio::sync::RwLockReadGuard;

use super::claim_queue::{Admission, ClaimTurn};
use super::ended_before;
use crate::{Database, Error, OperationContext};

/// The gates of one command.
#[derive(Clone, Copy)]
pub(super) struct Gates<'a> {
    database: &'a Database,
    /// The collection of a write.
    namespace: Option<&'a Namespace>,
    context: Option<&'a OperationContext<'a>>,
}

/// The guards of both gates. They keep a pause or an `fsyncLock` from beginning until the outcome
/// of the proposal is known.
pub(super) struct Passed<'a> {
    _unpaused: Admission,
    _unlocked: Option<RwLockReadGuard<'a, ()>>,
}

impl<'a> Gates<'a> {
    pub(super) fn of(
        database: &'a Database,
        namespace: Option<&'a Namespace>,
        context: Option<&'a OperationContext<'a>>,
    ) -> Self {
        Gates {
            database,
            namespace,
            context,
        }
    }

    /// A write that waits for a lock inside the gates must neither hold nor delay a pause, which would
    /// block the commit that releases the lock.
    pub(super) async fn pass_to_wait_for_a_lock(mut self) -> Result<Passed<'a>, Error> {
        self.context.inspect(|it| it.write.claim_turn.release());
        self.namespace = None;
        self.pass().await
    }

    pub(super) async fn pass(self) -> Result<Passed<'a>, Error> {
        let Gates {
            database, context, ..
        } = self;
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

    /// The collection whose pause the command must wait for.
    fn paused_by_claims(self) -> Option<&'a Namespace> {
        let turn = self.context.map(|it| &it.write.claim_turn);
        (self.namespace).filter(|_| !turn.is_some_and(ClaimTurn::holds_pause))
    }
}
