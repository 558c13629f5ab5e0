//! Tells the planner how much of a scan would run on cached vectors, and adds to them.

use std::sync::Arc;

use query_language::aggregation::Program;
use query_language::batch::{Declined, Vector};
use query_language::resources::{MemoryShare, QueryResources};
use state_machine::{CollectionEntry, ReadableState};

use super::cache::LastUse;
use super::job::{Job, VECTOR_BYTES_MAX};
use crate::interrupt::Interrupt;

/// The state of one program's columns in the cache.
pub(crate) struct Survey<'a> {
    job: Job,
    segments: u64,
    /// The first record id of each segment that lacks a column.
    uncached: Vec<u64>,
    /// Whether the program has been seen to leave a segment to the interpreter.
    pub is_declined: bool,
    /// An estimate of the values in the collection that the filter tests one at a time.
    pub single_tests: u64,
    last_use: Option<Arc<LastUse>>,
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
        let (mut uncached, mut cached) = (Vec::new(), Vec::new());
        for first in ids.step_by(job.width as usize) {
            let columns = job.cached_columns(job.segment(first));
            if columns
                .iter()
                .flatten()
                .any(|it| matches!(**it, Vector::Irregular))
            {
                return None;
            }
            if columns.iter().all(Option::is_some) {
                cached.push(first);
            } else {
                uncached.push(first);
            }
        }
        let mut survey = Survey {
            job,
            segments: (cached.len() + uncached.len()) as u64,
            uncached,
            is_declined: false,
            single_tests: 0,
            last_use: None,
            share: resources.optional_share(VECTOR_BYTES_MAX),
            interrupt,
        };
        if let Some(middle) = cached.get(cached.len() / 2) {
            survey.try_segment(*middle);
        }
        (!survey.is_declined).then_some(survey)
    }

    /// The documents of the collection.
    pub fn documents(&self) -> u64 {
        self.job.collection_documents
    }

    /// The documents that a scan would read now.
    pub fn uncached_documents(&self) -> u64 {
        self.documents_in(self.uncached.len())
    }

    /// The part of those whose segments were written since the previous query, and so will probably
    /// be written before the next. Call [`Survey::note_use`] first.
    pub fn changing_documents(&self) -> u64 {
        let changing = self.uncached.iter().filter(|it| self.is_changing(**it));
        self.documents_in(changing.count())
    }

    /// Records the query. Returns whether extracting its columns may pay: an earlier query had the
    /// same ones.
    pub fn note_use(&mut self) -> bool {
        let job = &mut self.job;
        let cache = job.state.derived_cache();
        let columns = (job.collection_id, job.program.columns());
        let previous = cache.and_then(|it| LastUse::exchange(it, columns, job.state.as_of()));
        (self.last_use, job.stable_since) = previous.unzip();
        self.last_use.is_some()
    }

    /// Caches the columns of about `documents` more documents. Call [`Survey::note_use`] first.
    pub fn extract(&mut self, documents: u64) {
        let mut extracted = 0;
        for first in std::mem::take(&mut self.uncached) {
            if self.is_declined
                || self.documents_in(extracted) >= documents
                || self.is_changing(first)
            {
                self.uncached.push(first);
            } else {
                self.try_segment(first);
                extracted += 1;
            }
        }
        let is_useless = self.is_declined && self.interrupt.reason().is_none();
        if let Some(last_use) = self.last_use.as_ref().filter(|_| is_useless) {
            last_use.was_useless();
        }
    }

    fn documents_in(&self, segments: usize) -> u64 {
        segments as u64 * self.documents().div_ceil(self.segments)
    }

    fn is_changing(&self, first: u64) -> bool {
        self.job.is_changing(self.job.segment(first))
    }

    /// Runs the program, and discards its rows.
    fn try_segment(&mut self, first: u64) {
        while self.share.hold(self.job.bytes_max) {
            match self.job.run(first, &|| self.interrupt.reason().is_some()) {
                Ok(evaluated) => {
                    let tests = evaluated.output.filter_steps as u64 * self.segments;
                    self.single_tests = self.single_tests.max(tests);
                    return;
                }
                Err(Declined::TooLarge) if self.job.bytes_max < VECTOR_BYTES_MAX => {
                    self.job.bytes_max *= 2
                }
                Err(_) => break,
            }
        }
        self.is_declined = true;
    }
}
