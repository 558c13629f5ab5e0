//! Full scans and index builds that use the machine's idle cores.

use std::sync::LazyLock;

use platform::IdleCores;
use state_machine::FullScan;
use state_machine::limits::STACK_BYTES;

/// Shared by all scans, so that concurrent scans together start no more workers than a single scan
/// would.
static CORES: LazyLock<IdleCores> = LazyLock::new(|| IdleCores::of_machine(STACK_BYTES));

/// Creates a full scan whose workers run on idle cores; see [`FullScan::new`] for the arguments.
pub fn scan_on_idle_cores(total_bytes: u64, report: &(dyn Fn(u64, u64) + Sync)) -> FullScan<'_> {
    FullScan::new(&|step| CORES.repeat(step), total_bytes, report)
}

/// The workers of apply. They have its priority, because it waits for them.
static APPLY_CORES: LazyLock<IdleCores> =
    LazyLock::new(|| IdleCores::of_machine(STACK_BYTES).at_own_priority());

/// The [`state_machine::Workers`] of a member that has threads.
pub(crate) fn apply_on_idle_cores(step: &(dyn Fn() -> bool + Sync)) {
    APPLY_CORES.repeat(step);
}
