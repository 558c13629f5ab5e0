//! Batching, backpressure and the memory budget.

pub(crate) mod backlog;
pub(crate) mod memory;
pub(crate) mod rounds;
pub(crate) mod throttle;
