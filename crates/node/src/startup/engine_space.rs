//! Passes the current engine's full-disk reports to the core.
//!
//! Installing a snapshot replaces the engine. The old engine may never flush again, and so would
//! never withdraw its report; this module withdraws it instead.

use std::sync::Arc;

use parking_lot::Mutex;
use storage_engine::OnFull;

/// The full-disk state of a member's successive engines.
pub(super) struct EngineSpace {
    /// Forwards a report to the core. Called with `current` locked, so that reports keep their
    /// order.
    report: OnFull,
    current: Mutex<CurrentEngine>,
}

#[derive(Default)]
struct CurrentEngine {
    generation: u64,
    is_full: bool,
}

impl EngineSpace {
    pub fn new(report: OnFull) -> Arc<Self> {
        Arc::new(EngineSpace {
            report,
            current: Mutex::default(),
        })
    }

    /// Returns the full-disk callback for a new engine. Withdraws the previous engine's report, and
    /// ignores its reports from now on.
    pub fn next_engine(self: &Arc<Self>) -> OnFull {
        let mut current = self.current.lock();
        current.generation += 1;
        if std::mem::take(&mut current.is_full) {
            (self.report)(None);
        }
        let (space, generation) = (self.clone(), current.generation);
        Box::new(move |what| {
            let mut current = space.current.lock();
            if current.generation == generation {
                current.is_full = what.is_some();
                (space.report)(what);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_engines_full_disk_reports_are_forwarded() {
        let reported = Arc::new(Mutex::new(None));
        let state = reported.clone();
        let space = EngineSpace::new(Box::new(move |what| {
            *state.lock() = what.map(str::to_owned)
        }));
        let old = space.next_engine();
        old(Some("old"));
        assert_eq!(reported.lock().as_deref(), Some("old"));
        let new = space.next_engine();
        assert_eq!(*reported.lock(), None);
        old(Some("old"));
        assert_eq!(*reported.lock(), None);
        new(Some("new"));
        old(None);
        assert_eq!(reported.lock().as_deref(), Some("new"));
        new(None);
        assert_eq!(*reported.lock(), None);
    }
}
