//! The node's workers, their inboxes, and the two ways to run them: on threads or stepped.

pub(crate) mod applied_waiters;
pub(crate) mod apply_worker;
pub(crate) mod background;
pub(crate) mod core_worker;
pub(crate) mod housekeeping;
pub(crate) mod log_worker;
pub(crate) mod mailbox;
pub(crate) mod prefetch;
mod session_horizon;
pub(crate) mod shared_core;
pub(crate) mod stepped;
pub(crate) mod threads;
pub(crate) mod waiter;
