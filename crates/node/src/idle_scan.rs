//! Full scans that use the machine's idle cores.

use std::sync::LazyLock;

use platform::IdleCores;
use state_machine::FullScan;
use state_machine::limits::STACK_BYTES;

/// Shared, so that concurrent scans together start no more workers than one.
static CORES: LazyLock<IdleCores> = LazyLock::new(|| IdleCores::of_machine(STACK_BYTES));

/// See [`FullScan::new`].
pub fn scan_on_idle_cores(total_bytes: u64, report: &(dyn Fn(u64, u64) + Sync)) -> FullScan<'_> {
    FullScan::new(&|step| CORES.repeat(step), total_bytes, report)
}
