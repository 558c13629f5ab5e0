//! Counters of the work that commands have done, for `serverStatus().metrics`.
//!
//! Each connection has its own counters, under the lock of its slot in the operation registry, so
//! concurrent commands do not contend for a cache line. A report sums the counters of all
//! connections.

use database::cursors::Control;
use query::CostlyStep;
use writes::{StatementOutcome, WriteOutcome};

/// The work counters of one connection, or their sum over several connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct WorkTotals {
    /// The number of documents that `find`, `aggregate` and `getMore` have returned.
    pub returned: u64,
    /// The number of inserted documents. As in MongoDB, this excludes upserts and includes the
    /// inserts of aborted transactions.
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
    pub keys_examined: u64,
    pub documents_examined: u64,
    steps: [u64; CostlyStep::COUNT],
    /// The totals by command name. A connection uses few different commands, so a linear search is
    /// faster than a map.
    commands: Vec<(&'static str, CommandTotals)>,
}

/// How often one command has run.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CommandTotals {
    pub total: u64,
    pub failed: u64,
}

impl WorkTotals {
    pub(crate) fn steps(&self, step: CostlyStep) -> u64 {
        self.steps[step as usize]
    }

    pub(crate) fn command(&self, name: &str) -> CommandTotals {
        let found = self.commands.iter().find(|(known, _)| *known == name);
        found.map(|(_, totals)| *totals).unwrap_or_default()
    }

    pub(super) fn command_mut(&mut self, name: &'static str) -> &mut CommandTotals {
        let found = self.commands.iter().position(|(known, _)| *known == name);
        let position = found.unwrap_or_else(|| {
            self.commands.push((name, CommandTotals::default()));
            self.commands.len() - 1
        });
        &mut self.commands[position].1
    }

    /// Adds the query statistics of the finished command `name`, such as keys and documents
    /// examined.
    pub(super) fn add_searches(&mut self, name: &str, control: &Control) {
        let (keys, documents) = control.examined();
        self.keys_examined += keys;
        self.documents_examined += documents;
        self.add_steps(control.steps());
        // Other commands with a cursor return catalog entries or write results, which do not count
        // as returned documents.
        if matches!(name, "find" | "aggregate" | "getMore") {
            self.returned += control.returned();
        }
    }

    pub(super) fn add_writes(&mut self, outcome: &WriteOutcome) {
        for statement in &outcome.statements {
            match statement {
                StatementOutcome::Inserted => self.inserted += 1,
                StatementOutcome::Updated { modified, .. } => self.updated += modified,
                StatementOutcome::Deleted { count } => self.deleted += count,
                StatementOutcome::Failed(_) => {}
            }
        }
    }

    pub(super) fn add(&mut self, other: &WorkTotals) {
        self.returned += other.returned;
        self.inserted += other.inserted;
        self.updated += other.updated;
        self.deleted += other.deleted;
        self.keys_examined += other.keys_examined;
        self.documents_examined += other.documents_examined;
        self.add_steps(other.steps);
        for (name, theirs) in &other.commands {
            let own = self.command_mut(name);
            own.total += theirs.total;
            own.failed += theirs.failed;
        }
    }

    fn add_steps(&mut self, steps: [u64; CostlyStep::COUNT]) {
        for (total, count) in self.steps.iter_mut().zip(steps) {
            *total += count;
        }
    }
}
