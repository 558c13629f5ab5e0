//! Runs a program on one segment, on any thread.

use std::sync::Arc;

use query_language::aggregation::Output;
use query_language::batch::{Declined, Vector};
use state_machine::keyspace;

use super::columns::Columns;
use super::job::Job;
use crate::scan::parallel::boundaries::Keys;
use crate::scan::parallel::read_ahead::RangeJob;

/// The result of a program for one segment.
pub(super) struct Evaluated {
    pub output: Output,
    /// The record id of each document, relative to the segment's first.
    ids: Arc<Vector>,
    /// Whether all documents had to be read.
    pub is_extracted: bool,
}

impl Evaluated {
    pub fn ids(&self) -> &[i32] {
        match &*self.ids {
            Vector::Int32(ids) => ids,
            _ => unreachable!("`Records::column` makes integers"),
        }
    }
}

impl Job {
    pub fn run(&self, first: u64, should_stop: &dyn Fn() -> bool) -> Result<Evaluated, Declined> {
        let columns = Columns::find(self, first);
        let is_extracted = columns.needs_scan();
        let mut columns = columns.complete(should_stop)?;
        let ids = columns.pop().expect("the record ids are a column");
        let Vector::Int32(documents) = &*ids else {
            unreachable!("`Records::column` makes integers");
        };
        let output = self
            .program
            .run(&columns, documents.len(), self.bytes_max)?;
        Ok(Evaluated {
            output,
            ids,
            is_extracted,
        })
    }
}

impl RangeJob for Job {
    type Outcome = Result<Evaluated, Declined>;

    fn evaluate(&self, keys: &Keys, should_stop: &dyn Fn() -> bool) -> Self::Outcome {
        let first = keyspace::record_id(&keys.from).expect("`Job::keys` made it");
        self.run(first, should_stop)
    }

    fn outcome_bytes_max(&self) -> usize {
        self.bytes_max
    }
}
