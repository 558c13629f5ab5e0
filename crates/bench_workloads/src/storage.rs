//! The cost of a run in syncs, bytes and CPU time, computed from the members' counters (`space` in
//! `cstoreStatus`) and process statistics before and after the run.
//!
//! The leader's counters represent any member, since all write the same data. If the leader changed
//! or restarted during the run, the counters are not comparable and no cost is reported.

use bson::{RawDocument, rawdoc};
use client::{Access, Client, ClientError, integer};
use serde_json::{Value, json};

use super::BenchError;
use super::cpu_time;
use super::load::Outcome;
use super::server::COMMAND_NOT_FOUND;

/// A member's counters and sizes at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counters {
    member: i64,
    pid: i64,
    fsyncs: u64,
    log: u64,
    flushed: u64,
    compacted: u64,
    memtables: u64,
    tables: u64,
    /// The total CPU time of all members, if they run on this machine.
    processor_seconds: Option<f64>,
}

impl Counters {
    /// The leader's counters; `None` if the server is MongoDB or the user is not authorized.
    pub fn of_leader(access: &Access) -> Result<Option<Counters>, BenchError> {
        let member = Client::new(access).any_member();
        match member.and_then(|mut member| member.run("admin", rawdoc! { "cstoreStatus": 1 })) {
            Ok(status) => Ok(Self::read(&status)),
            Err(
                ClientError::Unauthorized { .. }
                | ClientError::Command {
                    code: COMMAND_NOT_FOUND,
                    ..
                },
            ) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn read(document: &RawDocument) -> Option<Counters> {
        let leader = integer(document, "leader")?;
        let members = document.get_array("members").ok()?.into_iter();
        let member = members
            .filter_map(|member| member.ok()?.as_document())
            .find(|member| integer(member, "id") == Some(leader))?;
        let space = member.get_document("space").ok()?;
        let number = |field| integer(space, field).and_then(|it| u64::try_from(it).ok());
        Some(Counters {
            member: leader,
            pid: integer(member, "pid")?,
            fsyncs: number("log_fsyncs")?,
            log: number("log_written_bytes")?,
            flushed: number("flushed_bytes")?,
            compacted: number("compacted_bytes")?,
            memtables: number("memtable_bytes")?,
            tables: number("engine_table_bytes")?,
            processor_seconds: cpu_time::seconds(document),
        })
    }
}

/// One member's resource usage during a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Cost {
    fsyncs_per_second: f64,
    operations_per_fsync: Option<f64>,
    /// The size of the documents written. An update counts as one whole document.
    user_bytes: u64,
    log_bytes: u64,
    flushed_bytes: u64,
    compacted_bytes: u64,
    /// Written bytes that are still in memory, and will be flushed.
    pending_bytes: u64,
    /// Growth of SSTables and memtables per inserted document.
    bytes_per_document: Option<f64>,
    /// CPU time per operation, summed over all members.
    processor_us_per_operation: Option<f64>,
}

impl Cost {
    /// Computes the cost from the counters before and after the run, including warm-up.
    pub fn between(
        before: Option<Counters>,
        after: Option<Counters>,
        outcome: &Outcome,
    ) -> Option<Cost> {
        let (before, after) = (before?, after?);
        if (before.member, before.pid) != (after.member, after.pid) {
            return None;
        }
        let grown = |value: fn(&Counters) -> u64| value(&after).checked_sub(value(&before));
        let fsyncs = grown(|it| it.fsyncs)?;
        let held = |it: &Counters| (it.tables + it.memtables) as f64;
        let load = &outcome.whole;
        Some(Cost {
            fsyncs_per_second: fsyncs as f64 / load.elapsed.as_secs_f64().max(1e-9),
            operations_per_fsync: (fsyncs > 0 && load.writes > 0)
                .then(|| load.writes as f64 / fsyncs as f64),
            user_bytes: load.user_bytes,
            log_bytes: grown(|it| it.log)?,
            flushed_bytes: grown(|it| it.flushed)?,
            compacted_bytes: grown(|it| it.compacted)?,
            pending_bytes: after.memtables.saturating_sub(before.memtables),
            bytes_per_document: (load.inserted > 0)
                .then(|| (held(&after) - held(&before)) / load.inserted as f64)
                .filter(|bytes| *bytes > 0.0),
            processor_us_per_operation: after
                .processor_seconds
                .zip(before.processor_seconds)
                .map(|(after, before)| (after - before) * 1e6 / load.operations.max(1) as f64),
        })
    }

    /// Write amplification, including bytes that are not yet flushed.
    fn amplification(&self) -> Option<f64> {
        let written =
            self.log_bytes + self.flushed_bytes + self.compacted_bytes + self.pending_bytes;
        (self.user_bytes > 0).then(|| written as f64 / self.user_bytes as f64)
    }

    pub fn as_json(&self) -> Value {
        json!({
            "fsyncs_per_second": round(self.fsyncs_per_second),
            "writes_per_fsync": self.operations_per_fsync.map(round),
            "write_amplification": self.amplification().map(round),
            "user_bytes": self.user_bytes,
            "log_bytes": self.log_bytes,
            "flushed_bytes": self.flushed_bytes,
            "compacted_bytes": self.compacted_bytes,
            "pending_bytes": self.pending_bytes,
            "bytes_per_document": self.bytes_per_document.map(round),
            "processor_us_per_operation": self.processor_us_per_operation.map(round),
        })
    }

    pub fn as_text(&self) -> String {
        let mut text = format!("  one member: {:.0} fsyncs/s", self.fsyncs_per_second);
        if let Some(writes) = self.operations_per_fsync {
            text.push_str(&format!(" ({writes:.1} writes each)"));
        }
        if let Some(amplification) = self.amplification() {
            let part = |bytes: u64| bytes as f64 / self.user_bytes as f64;
            text.push_str(&format!(
                ", write amplification {amplification:.2} (WAL {:.2}, flush {:.2}, \
                 compaction {:.2}, not yet flushed {:.2})",
                part(self.log_bytes),
                part(self.flushed_bytes),
                part(self.compacted_bytes),
                part(self.pending_bytes),
            ));
        }
        if let Some(bytes) = self.bytes_per_document {
            text.push_str(&format!(
                ", about {bytes:.0} bytes per document in the engine"
            ));
        }
        text.push('\n');
        if let Some(us) = self.processor_us_per_operation {
            text.push_str(&format!(
                "  all members: {us:.1} µs of CPU time per operation\n"
            ));
        }
        text
    }
}

fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::load::Whole;
    use super::*;

    fn status(pid: i64, factor: i64) -> bson::RawDocumentBuf {
        rawdoc! {
            "leader": 2_i64, "members": [
                { "id": 1_i64, "pid": 5 },
                { "id": 2_i64, "pid": pid, "space": {
                    "log_fsyncs": 10 * factor, "log_written_bytes": 1_000 * factor, "flushed_bytes": 500 * factor,
                    "compacted_bytes": 250 * factor, "memtable_bytes": 100 * factor, "engine_table_bytes": 400 * factor,
                } },
            ],
        }
    }

    fn outcome() -> Outcome {
        Outcome {
            whole: Whole {
                elapsed: Duration::from_secs(2),
                operations: 40,
                writes: 40,
                inserted: 10,
                user_bytes: 1_000,
            },
            ..Outcome::empty()
        }
    }

    #[test]
    fn the_leaders_counters_are_compared() {
        let (before, after) = (Counters::read(&status(9, 1)), Counters::read(&status(9, 2)));
        let cost = Cost::between(before, after, &outcome()).expect("both say");
        let json = cost.as_json();
        let number = |field: &str| json[field].as_f64().expect("a number");
        assert_eq!(number("fsyncs_per_second"), 5.0);
        assert_eq!(number("writes_per_fsync"), 4.0);
        assert_eq!(number("write_amplification"), 1.85);
        assert_eq!(number("bytes_per_document"), 50.0);
        assert!(
            cost.as_text()
                .contains("5 fsyncs/s (4.0 writes each), write amplification 1.85")
        );
    }

    #[test]
    fn counters_of_another_process_are_not_compared() {
        let (before, after) = (Counters::read(&status(9, 1)), Counters::read(&status(8, 2)));
        assert_eq!(Cost::between(before, after, &outcome()), None);
        assert_eq!(
            Counters::read(&rawdoc! { "leader": 1_i64, "members": [{ "id": 1_i64 }] }),
            None
        );
    }
}
