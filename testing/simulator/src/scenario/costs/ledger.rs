//! The limits on the cost of writes, and the counts of a run that are compared with them.
//!
//! A *unit* is a matched document, or a statement without a match. Each limit is a count for each unit,
//! so it fails when a write's cost grows faster than its work.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::operations::Work;
use crate::preemption::Usage;

/// Evaluations, wasted ones included.
const EVALUATIONS: Limit = Limit {
    name: "evaluations",
    per_unit: 8,
    fixed: 200,
};
/// Allocations stand for all the work of an operation: parsing, searching, evaluating and waiting.
/// The fixed part allows for a sorted write, which also ranks thousands of documents that others write.
const ALLOCATIONS: Limit = Limit {
    name: "allocations",
    per_unit: 1_500,
    fixed: 150_000,
};
/// The operations that the clients may finish on average during one operation.
const OVERTAKES: Limit = Limit {
    name: "operations of each other client",
    per_unit: 2,
    fixed: 100,
};
/// The whole log, where a unit changes about 30 bytes of a document of any size.
const LOG_BYTES: Limit = Limit {
    name: "log bytes",
    per_unit: 500,
    fixed: 5_000,
};

/// The allocated bytes, where a unit is a byte that the member has charged. An update also holds the
/// versions that it has read, and its entry. The fixed part is for the documents not yet charged.
const ALLOCATED_BYTES: Limit = Limit {
    name: "allocated bytes",
    per_unit: 3,
    fixed: 16 << 20,
};

struct Limit {
    name: &'static str,
    per_unit: u64,
    fixed: u64,
}

/// An operation in progress.
struct Running {
    name: &'static str,
    reach: u64,
    /// The number of operations that had finished when it began.
    finished_before: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub clients: u64,
    /// The number of clients that have large operations left.
    pub unfinished: u64,
    /// The number of clients that have stopped.
    pub ended: u64,
    /// The number of operations that have finished.
    pub finished: u64,
    pub total: Work,
    /// The most bytes that were charged at one time for pending writes, and in the query pool.
    pub pending_peak: u64,
    pub pool_peak: u64,
    pub finding: Option<String>,
    /// By limit, the highest count so far, in percent of what was allowed.
    pub highest: BTreeMap<&'static str, u64>,
    running: BTreeMap<i64, Running>,
    /// The changes in the bytes that operations hold.
    memory_changes: BTreeMap<Instant, i64>,
}

impl Ledger {
    pub fn begin(&mut self, client: i64, name: &'static str, reach: u64) {
        let running = Running {
            name,
            reach,
            finished_before: self.finished,
        };
        self.running.insert(client, running);
    }

    pub fn end(&mut self, client: i64, work: Work, usage: Usage) {
        let Running { name, .. } = self.running.remove(&client).expect("it has begun");
        self.finished += 1;
        self.total.units += work.units;
        self.total.increments += work.increments;
        self.check(name, &EVALUATIONS, usage.evaluations, work.units);
        self.check(name, &ALLOCATIONS, usage.allocations, work.units);
        for (period, bytes) in usage.held {
            *self.memory_changes.entry(period.start).or_default() += bytes;
            *self.memory_changes.entry(period.end).or_default() -= bytes;
        }
        let overtaken = self.running.values().map(|it| {
            let others = self.finished - it.finished_before;
            (it.name, others / self.clients, it.reach)
        });
        // An operation may wait for the largest one that runs beside it.
        let overtaken = Vec::from_iter(overtaken);
        let reach = overtaken.iter().map(|it| it.2).max().unwrap_or(0);
        for (name, count, _) in overtaken {
            self.check(name, &OVERTAKES, count, reach.max(work.units));
        }
    }

    pub fn check_log(&mut self, bytes: u64) {
        self.check("the run", &LOG_BYTES, bytes, self.total.units);
    }

    /// Checks the most bytes that all operations have held at one time, and compares them with the
    /// charged ones.
    pub fn check_memory(&mut self, bytes_max: u64, pending_bytes_max: u64) {
        let totals = self.memory_changes.values().scan(0, |total, change| {
            *total += change;
            Some(*total)
        });
        let peak = totals.max().unwrap_or(0).max(0).cast_unsigned();
        let limit = Limit {
            name: "bytes of memory",
            per_unit: 0,
            fixed: bytes_max,
        };
        self.check("the run", &limit, peak, 0);
        let limit = Limit {
            name: "charged bytes of pending writes",
            per_unit: 0,
            fixed: pending_bytes_max,
        };
        self.check("the run", &limit, self.pending_peak, 0);
        self.check(
            "the run",
            &ALLOCATED_BYTES,
            peak,
            self.pending_peak + self.pool_peak,
        );
    }

    fn check(&mut self, what: &str, limit: &Limit, count: u64, units: u64) {
        let allowed = limit.fixed + limit.per_unit * units;
        let highest = self.highest.entry(limit.name).or_default();
        *highest = (100 * count / allowed).max(*highest);
        if count > allowed {
            self.report(format!(
                "{what} of {units} units takes {count} {}",
                limit.name
            ));
        }
    }

    /// Keeps the first finding.
    pub fn report(&mut self, finding: String) {
        self.finding.get_or_insert(finding);
    }

    pub fn stalled(&self, time: Duration) -> String {
        let names = Vec::from_iter(self.running.values().map(|it| it.name));
        format!("no operation finishes within {time:?}: {names:?}")
    }
}
