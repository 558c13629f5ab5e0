//! Finds where the matches of a pattern with look-around start, in linear time.
//!
//! Whether an assertion holds depends only on the position. So one pass over the text finds all
//! positions at which a look-ahead holds, by running its reversed pattern from the end; a look-behind
//! runs forward. Inner assertions come first, and each pass reads their results. The whole pattern is
//! the last look-ahead. The automata are determinized lazily.
//!
//! This gives no groups. Back-references, conditionals, atomic groups and possessive quantifiers are
//! not supported. For those, and for automata that grow too large, the caller backtracks.

mod automata;
mod passes;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use document::DocumentError;
use regex_automata::util::pool::Pool;

use super::admission::Admission;
use crate::resources::MemoryShare;
pub(super) use automata::Automata;
use passes::{Passes, Stop};

/// The searches of one query with one pattern.
#[derive(Debug)]
pub(super) struct LookAround {
    automata: Arc<Automata>,
    admission: Arc<Admission>,
    /// One for each thread that is searching.
    scratch: Pool<Option<Box<(Passes, MemoryShare)>>>,
}

impl LookAround {
    pub fn new(automata: Arc<Automata>, admission: Arc<Admission>) -> LookAround {
        LookAround {
            automata,
            admission,
            scratch: Pool::new(|| None),
        }
    }

    /// False if `text` lacks a literal that every match needs. Much faster than a search.
    pub fn may_match(&self, text: &str) -> bool {
        self.automata.whole.may_match(text)
    }

    /// Whether `text` has a match; `None` if the automata grow too large.
    pub fn is_match(&self, text: &str) -> Result<Option<bool>, DocumentError> {
        let mut is_found = false;
        let has_ended = self.search(text, &mut |_| {
            is_found = true;
            false
        })?;
        Ok(has_ended.then_some(is_found))
    }

    /// For each offset, including the end, whether a match starts there.
    pub fn starts(&self, text: &str) -> Result<Option<Vec<bool>>, DocumentError> {
        let mut starts = vec![false; text.len() + 1];
        let has_ended = self.search(text, &mut |offset| {
            starts[offset] = true;
            true
        })?;
        Ok(has_ended.then_some(starts))
    }

    /// Calls `visit` with the start of each match, possibly twice, until it returns false. Returns
    /// false if the search was abandoned.
    fn search(
        &self,
        text: &str,
        visit: &mut dyn FnMut(usize) -> bool,
    ) -> Result<bool, DocumentError> {
        let mut slot = self.scratch.get();
        loop {
            let is_fresh = slot.is_none();
            let (passes, share) = &mut **slot.get_or_insert_with(|| {
                Box::new((Passes::new(&self.automata), self.admission.share()))
            });
            let outcome = passes.run(&self.automata, text, visit);
            // The states only save time, so if memory is short, drop them instead of waiting.
            let may_stay = !self.admission.is_limited() || share.try_require(passes.bytes());
            if outcome.is_err() || !may_stay {
                *slot = None;
            }
            match outcome {
                Ok(()) => return Ok(true),
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Full) if is_fresh => return Ok(false),
                // Earlier texts have used up the room.
                Err(Stop::Full) => {}
            }
        }
    }
}
