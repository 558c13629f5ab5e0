//! Searches with a pattern that has look-around, in linear time.
//!
//! Whether an assertion holds depends only on the position. So one pass over the text finds all
//! positions at which a look-ahead holds, by running its reversed pattern from the end; a look-behind
//! runs forward. Inner assertions come first, and each pass reads their results. The whole pattern is
//! the last look-ahead, which gives the starts of the matches. The automata are determinized lazily.
//!
//! The backtracking engine still finds the groups, and decides the searches for which it needs few
//! steps. It also takes the patterns whose automata have many states, and those with
//! back-references, conditionals, atomic groups or possessive quantifiers.

mod automata;
mod passes;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use document::DocumentError;
use regex_automata::util::pool::Pool;

use super::admission::Admission;
use super::backtracking::{Backtracking, limit_exceeded};
use super::groups::Groups;
use crate::resources::MemoryShare;
pub(super) use automata::Automata;
use passes::{Passes, Stop};

/// The memory of the states that are kept between searches. Building more costs more than
/// backtracking usually does.
const KEPT_STATES_BYTES_MAX: usize = 192 << 10;
/// The memory of the states of one search that has exceeded the limit of backtracking.
const STATES_BYTES_MAX: usize = 2 << 20;
/// A longer text is searched only if there is memory for two bytes for each of its bytes.
const UNCHARGED_TEXT_BYTES_MAX: usize = 64 << 10;
/// From this many searches on, it pays to compile the automata only to rule texts out.
const FREQUENT_SEARCHES_MIN: u32 = 16;
/// After this many texts in a row for which a few steps of backtracking were not enough, they are
/// tried only for every [`RETRY_INTERVAL`]th text.
const SLOW_SEARCHES_MAX: u32 = 8;
const RETRY_INTERVAL: u32 = 64;

/// The searches of one query with one pattern. Its counters affect only speed.
#[derive(Debug)]
pub(super) struct LookAround {
    compiled: Arc<Backtracking>,
    admission: Arc<Admission>,
    /// One for each thread that is searching.
    scratch: Pool<Option<Box<(Passes, MemoryShare)>>>,
    searches: AtomicU32,
    slow_searches: AtomicU32,
    has_many_states: AtomicBool,
}

/// The engine that has answered a search.
enum Answer {
    /// They have visited the starts of the matches.
    Automata,
    Backtracking(Option<Groups>),
}

impl LookAround {
    pub fn new(compiled: Arc<Backtracking>, admission: Arc<Admission>) -> LookAround {
        LookAround {
            compiled,
            admission,
            scratch: Pool::new(|| None),
            searches: AtomicU32::new(0),
            slow_searches: AtomicU32::new(0),
            has_many_states: AtomicBool::new(false),
        }
    }

    pub fn is_match(&self, text: &str) -> Result<bool, DocumentError> {
        let mut is_found = false;
        let answer = self.search(text, 0, &mut |_| {
            is_found = true;
            false
        })?;
        Ok(match answer {
            Answer::Automata => is_found,
            Answer::Backtracking(found) => found.is_some(),
        })
    }

    /// The first match at or after `start`. `starts` keeps the offsets at which matches start for the
    /// later calls with the same text.
    pub fn find(
        &self,
        text: &str,
        start: usize,
        starts: &OnceCell<Vec<bool>>,
    ) -> Result<Option<Groups>, DocumentError> {
        if starts.get().is_none() {
            let mut found = Vec::new();
            let answer = self.search(text, start, &mut |offset| {
                found.resize(found.len().max(offset + 1), false);
                found[offset] = true;
                true
            })?;
            if let Answer::Backtracking(found) = answer {
                return Ok(found);
            }
            starts.get_or_init(|| found);
        }
        let mut later = starts
            .get()
            .and_then(|it| it.get(start..))
            .unwrap_or_default()
            .iter();
        let skipped = later.position(|is_start| *is_start);
        skipped.map_or(Ok(None), |it| self.compiled.find(text, start + it))
    }

    /// Either backtracks from `start`, or calls `visit` with the start of each match in `text`,
    /// possibly twice, until it returns false.
    fn search(
        &self,
        text: &str,
        start: usize,
        visit: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Answer, DocumentError> {
        let backtrack = || self.compiled.find(text, start).map(Answer::Backtracking);
        let is_frequent = self.searches.load(Relaxed) >= FREQUENT_SEARCHES_MIN;
        if !is_frequent {
            self.searches.fetch_add(1, Relaxed);
        } else if start == 0 {
            match self.compiled.automata() {
                None => return backtrack(),
                Some(automata) if !automata.whole.may_match(text) => return Ok(Answer::Automata),
                Some(_) => {}
            }
        }
        if !self.has_many_states.load(Relaxed)
            && let Some(found) = self.find_quickly(text, start)?
        {
            return Ok(Answer::Backtracking(found));
        }
        let mut share = self.admission.share();
        let has_memory = text.len() <= UNCHARGED_TEXT_BYTES_MAX
            || !self.admission.is_limited()
            || share.try_require(2 * text.len());
        let Some(automata) = self.compiled.automata().filter(|_| has_memory) else {
            return backtrack();
        };
        if start == 0 && !automata.whole.may_match(text) {
            return Ok(Answer::Automata);
        }
        if !self.has_many_states.load(Relaxed) {
            match self.run_with_kept_states(automata, text, visit) {
                Ok(()) => return Ok(Answer::Automata),
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Full) => self.has_many_states.store(true, Relaxed),
            }
        }
        if let Some(found) = self.compiled.find_within_limit(text, start)? {
            return Ok(Answer::Backtracking(found));
        }
        match Passes::new(automata, STATES_BYTES_MAX).run(automata, text, visit) {
            Ok(()) => Ok(Answer::Automata),
            Err(Stop::Failed(error)) => Err(error),
            Err(Stop::Full) => Err(limit_exceeded()),
        }
    }

    fn find_quickly(
        &self,
        text: &str,
        start: usize,
    ) -> Result<Option<Option<Groups>>, DocumentError> {
        let slow = self.slow_searches.load(Relaxed);
        let is_due = slow < SLOW_SEARCHES_MAX || slow.is_multiple_of(RETRY_INTERVAL);
        let found = is_due.then(|| self.compiled.find_quickly(text, start));
        let found = found.transpose()?.flatten();
        // Threads that all succeed must not write the counter.
        if found.is_none() || slow > 0 {
            let slow = if found.is_none() {
                slow.wrapping_add(1)
            } else {
                0
            };
            self.slow_searches.store(slow, Relaxed);
        }
        Ok(found)
    }

    fn run_with_kept_states(
        &self,
        automata: &Automata,
        text: &str,
        visit: &mut dyn FnMut(usize) -> bool,
    ) -> Result<(), Stop> {
        let mut slot = self.scratch.get();
        let (passes, share) = &mut **slot.get_or_insert_with(|| {
            let passes = Passes::new(automata, KEPT_STATES_BYTES_MAX);
            Box::new((passes, self.admission.share()))
        });
        let outcome = passes.run(automata, text, visit);
        // The states only save time, so if memory is short, drop them instead of waiting.
        if outcome.is_err() || self.admission.is_limited() && !share.try_require(passes.bytes()) {
            *slot = None;
        }
        outcome
    }
}
