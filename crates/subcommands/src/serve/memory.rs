//! Reads the memory and CPU limits of the machine or container, for the defaults of `--memory` and
//! `--worker-threads`.

use node::{MEMORY_BYTES_DEFAULT, MemoryBudget, Notices, Part};

/// The budget when `--memory` is not given, in MiB.
pub(crate) fn default_mib() -> u64 {
    MemoryBudget::for_machine(platform::memory_limit_bytes()).bytes() >> 20
}

/// The number of CPUs that the process may use, given its affinity mask and its cgroup quota (v1 or
/// v2).
pub(super) fn cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Warns if the budget reaches the memory limit. Otherwise logs both figures if the limit is small
/// enough to lower the default budget.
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
    } else if MemoryBudget::for_machine(limit_bytes).bytes() < MEMORY_BYTES_DEFAULT {
        notices.say(Part::Control, figures);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node::Severity;
    use parking_lot::Mutex;

    use super::*;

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
