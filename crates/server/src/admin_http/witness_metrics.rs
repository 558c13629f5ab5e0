//! Metrics of a witness's log, on the witness itself.

use super::metric;
use crate::diagnostics::Diagnostics;
use crate::diagnostics::cluster_status::witness_log;

pub(super) fn write(text: &mut String, diagnostics: &Diagnostics) {
    let node = &diagnostics.node;
    let Some(log) = node.witnesses().get(&node.status().id).map(witness_log) else {
        return;
    };
    for (name, help, value) in [
        (
            "cstore_witness_retained_bytes",
            "Size of the log entries that this witness keeps because a data voter may lack them.",
            Some(log.retained_bytes),
        ),
        (
            "cstore_witness_room_bytes",
            "Size of the log entries that this witness can still add.",
            Some(log.room_bytes),
        ),
        (
            "cstore_witness_seconds_left",
            "Time until this witness is full at the recent write rate, while a data voter is absent; no sample if nothing is written.",
            log.seconds_left,
        ),
        (
            "cstore_witness_absent_members",
            "Data voters that this witness cannot reach.",
            Some(log.waits_for.len() as u64),
        ),
        (
            "cstore_witness_full",
            "1 while this witness is full, and acknowledges no writes.",
            Some(u64::from(log.is_full)),
        ),
    ] {
        if let Some(value) = value {
            metric(text, name, help, "gauge", value);
        }
    }
}
