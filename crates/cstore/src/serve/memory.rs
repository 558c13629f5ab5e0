//! Relates `--memory` to the memory of the machine or container.

use node::{MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN, MemoryBudget, Notices, Part};

/// The budget when `--memory` is not given, in MiB.
pub(super) fn default_mib() -> u64 {
    default_within(platform::memory_limit_bytes()) >> 20
}

/// Logs a default budget that was lowered, and warns of a budget that the process cannot get.
pub(super) fn report(budget: MemoryBudget, limit_bytes: Option<u64>, notices: &Notices) {
    let Some(limit_mib) = limit_bytes.map(|bytes| bytes >> 20) else {
        return;
    };
    let budget_mib = budget.bytes() >> 20;
    let figures = format!(
        "the memory budget (--memory) is {budget_mib} MiB, and this machine or container has \
         {limit_mib} MiB"
    );
    if budget_mib >= limit_mib {
        let warning = format!("{figures}; the kernel may kill the server under load");
        notices.warn(Part::Control, warning);
    } else if default_within(limit_bytes) < MEMORY_BYTES_DEFAULT {
        notices.say(Part::Control, figures);
    }
}

/// Half of the limit at most: the page cache and operations on very large documents need the rest.
fn default_within(limit_bytes: Option<u64>) -> u64 {
    let half = limit_bytes.map_or(u64::MAX, |bytes| bytes / 2);
    half.clamp(MEMORY_BYTES_MIN, MEMORY_BYTES_DEFAULT)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node::Severity;
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn the_default_is_half_of_a_small_limit() {
        for (limit, default) in [
            (100, 128),
            (256, 128),
            (600, 300),
            (2048, 1024),
            (9000, 1024),
        ] {
            assert_eq!(default_within(Some(limit << 20)), default << 20, "{limit}");
        }
        assert_eq!(default_within(None), MEMORY_BYTES_DEFAULT);
    }

    #[test]
    fn a_small_limit_is_logged_and_a_budget_that_fills_it_is_a_warning() {
        let logged = |budget_mib: u64, limit_mib: u64| {
            let severities = Arc::new(Mutex::new(Vec::new()));
            let sink = Arc::clone(&severities);
            let notices = Notices::new(move |notice| sink.lock().push(notice.severity));
            let budget = MemoryBudget::new(budget_mib << 20);
            report(budget, Some(limit_mib << 20), &notices);
            severities.lock().clone()
        };
        assert_eq!(logged(1024, 4096), []);
        assert_eq!(logged(256, 512), [Severity::Info]);
        assert_eq!(logged(1024, 512), [Severity::Warning]);
    }
}
