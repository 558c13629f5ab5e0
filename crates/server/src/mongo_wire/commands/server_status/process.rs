//! The process resource usage sections of `serverStatus`.

use platform::{process_memory, process_usage};

use super::{DocumentWriter, Source, number};
use crate::mongo_wire::commands::count::write_count;

/// Writes `mem`, with sizes in MiB.
pub(super) fn write_memory(_: &Source<'_>, fields: &mut DocumentWriter) {
    let memory = process_memory();
    fields.i32("bits", 64);
    if let Some(memory) = memory {
        write_count(fields, "resident", memory.resident_bytes >> 20);
        write_count(fields, "virtual", memory.virtual_bytes >> 20);
    }
    fields.bool("supported", memory.is_some());
}

pub(super) fn write_extra_info(_: &Source<'_>, fields: &mut DocumentWriter) {
    fields.string("note", "fields vary by platform");
    let Some(usage) = process_usage() else {
        return;
    };
    for (name, value) in [
        ("user_time_us", number(usage.user_time.as_micros())),
        ("system_time_us", number(usage.system_time.as_micros())),
        ("maximum_resident_set_kb", number(usage.resident_kib_max)),
        ("input_blocks", number(usage.blocks_read)),
        ("output_blocks", number(usage.blocks_written)),
        ("page_reclaims", number(usage.page_reclaims)),
        ("page_faults", number(usage.page_faults)),
        (
            "voluntary_context_switches",
            number(usage.voluntary_switches),
        ),
        (
            "involuntary_context_switches",
            number(usage.involuntary_switches),
        ),
    ] {
        fields.i64(name, value);
    }
}
