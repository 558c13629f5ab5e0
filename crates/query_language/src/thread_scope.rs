//! The state of the work in progress on this thread. It is this crate's only thread-local value.
//!
//! The inputs of a query travel in its [`Context`](crate::Context), and the state of one evaluation
//! in its `Environment`. The state here fits neither:
//!
//! - A parsed filter or stage keeps its context, but outlives the operation that parsed it. All
//!   writes share a validator, and a later `getMore` resumes a cursor. The requester and the memory
//!   account must be those of the operation that evaluates it now.
//! - Predicates, comparators, `Iterator::next` and `Drop` have no parameter for such state, and the
//!   first two cannot return an error.
//! - The workers of a parallel scan share one plan, but each has its own stack and counts its own
//!   steps. Counters in the plan would need an atomic update for each document.
//!
//! Each field belongs to one module, which changes it for the duration of a synchronous call and
//! then restores it; the two counters just run on. A task therefore enters its scopes anew at each
//! poll, and work that moves to another thread inherits none of them.

use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::sync::Arc;

use document::DocumentError;

use crate::resources::{Account, TransientMemory};

pub(crate) struct ThreadScope {
    /// The client that can interrupt the work; see [`crate::interruption`].
    pub requester: RefCell<Option<Arc<dyn Requester>>>,
    /// The steps since the requester was last polled.
    pub steps: Cell<u32>,
    /// The error of a predicate; see [`crate::failure`].
    pub failure: Cell<Failure>,
    /// The memory account of the operation; see [`crate::resources::OperationMemory`].
    pub account: RefCell<Option<Account>>,
    /// The net bytes that this thread has charged to pools, wrapping.
    pub charged_bytes: Cell<usize>,
    /// The bytes that were copied within the outermost [`crate::resources::parsing`].
    pub copies: RefCell<Option<TransientMemory>>,
    /// The pipelines that are being pulled; see `aggregation::stack`.
    pub pipelines: Cell<Option<EnclosingPipelines>>,
}

/// The client operation on whose behalf work is done.
pub trait Requester: Send + Sync {
    /// Whether the work should stop. Polled about once a millisecond; any result computed after it
    /// returns true must be discarded.
    fn has_given_up(&self) -> bool;
}

/// The state of the innermost [`crate::failure::checked`] on a thread.
pub(crate) enum Failure {
    /// There is no such call, so errors are not recorded.
    Unchecked,
    None,
    Recorded(Box<DocumentError>),
}

/// The part of this thread's stack that nested pipelines occupy.
#[derive(Clone, Copy)]
pub(crate) struct EnclosingPipelines {
    /// The stack address at which the outermost pipeline was pulled.
    pub base: usize,
    pub stages: usize,
}

thread_local! {
    // A destructor would add a check to every access. None is needed, because the fields own
    // nothing once the calls that set them have returned.
    static SCOPE: ManuallyDrop<ThreadScope> = const {
        ManuallyDrop::new(ThreadScope {
            requester: RefCell::new(None),
            steps: Cell::new(0),
            failure: Cell::new(Failure::Unchecked),
            account: RefCell::new(None),
            charged_bytes: Cell::new(0),
            copies: RefCell::new(None),
            pipelines: Cell::new(None),
        })
    };
}

/// Calls `access` with this thread's scope.
#[inline]
pub(crate) fn with<T>(access: impl FnOnce(&ThreadScope) -> T) -> T {
    SCOPE.with(|scope| access(scope))
}
