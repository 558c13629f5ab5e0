//! Tells the planner how much of a scan would run on cached vectors.

use query_language::aggregation::Program;
use query_language::batch::Declined;
use query_language::resources::{MemoryShare, QueryResources};
use state_machine::{CollectionEntry, ReadableState};

use super::columns::Columns;
use super::job::{Job, VECTOR_BYTES_MAX};
use crate::interrupt::Interrupt;

/// The state of one program's columns in the cache.
pub(crate) struct Survey<'a> {
    job: Job,
    segments: u64,
    /// The number of segments that lack a column.
    uncached_segments: u64,
    /// An estimate of the values in the collection that the filter tests one at a time.
    pub single_tests: u64,
    share: MemoryShare,
    interrupt: &'a Interrupt,
}

impl<'a> Survey<'a> {
    /// `None` if the scan would read documents even with all its columns cached.
    pub fn of(
        state: &dyn ReadableState,
        collection: &CollectionEntry,
        program: Program,
        resources: &QueryResources,
        interrupt: &'a Interrupt,
    ) -> Option<Survey<'a>> {
        let (job, ids) = Job::new(state.pin(), collection, program)?;
        let (mut uncached_segments, mut cached) = (0, Vec::new());
        for first in ids.step_by(job.width as usize) {
            let columns = Columns::find(&job, first);
            if columns.has_irregular() {
                return None;
            }
            if columns.needs_scan() {
                uncached_segments += 1;
            } else {
                cached.push(first);
            }
        }
        let mut survey = Survey {
            job,
            segments: cached.len() as u64 + uncached_segments,
            uncached_segments,
            single_tests: 0,
            share: resources.optional_share(VECTOR_BYTES_MAX),
            interrupt,
        };
        if let Some(middle) = cached.get(cached.len() / 2) {
            survey.try_segment(*middle)?;
        }
        Some(survey)
    }

    /// The documents of the collection.
    pub fn documents(&self) -> u64 {
        self.job.collection_documents
    }

    /// The documents that a scan would read now.
    pub fn uncached_documents(&self) -> u64 {
        self.uncached_segments * self.documents().div_ceil(self.segments)
    }

    /// Runs the program, and discards its rows; `None` if it leaves the segment to the interpreter.
    fn try_segment(&mut self, first: u64) -> Option<()> {
        while self.share.hold(self.job.bytes_max) {
            match self.job.run(first, &|| self.interrupt.reason().is_some()) {
                Ok(evaluated) => {
                    self.single_tests = evaluated.output.filter_steps as u64 * self.segments;
                    return Some(());
                }
                Err(Declined::TooLarge) if self.job.bytes_max < VECTOR_BYTES_MAX => {
                    self.job.bytes_max *= 2
                }
                Err(_) => break,
            }
        }
        None
    }
}
