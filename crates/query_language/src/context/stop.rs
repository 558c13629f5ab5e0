//! Cooperative cancellation.

use std::fmt;
use std::sync::Arc;

/// A callback that reports whether the operation is cancelled.
#[derive(Clone)]
pub(crate) struct StopSignal(Arc<dyn Fn() -> bool + Send + Sync>);

impl StopSignal {
    /// Wraps `is_over`, which is called on every check.
    pub fn new(is_over: impl Fn() -> bool + Send + Sync + 'static) -> StopSignal {
        StopSignal(Arc::new(is_over))
    }

    /// Whether the operation is cancelled.
    pub fn is_cancelled(&self) -> bool {
        (self.0)()
    }
}

impl fmt::Debug for StopSignal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("StopSignal")
    }
}
