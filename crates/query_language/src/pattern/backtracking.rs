//! Runs patterns that need backtracking on `fancy-regex`, in bounded time that is charged to
//! `document::work`.
//!
//! The library counts only backtracks, fixes their limit when a pattern is compiled, and does not
//! report how many a search took. Two measures make up for that. [`super::rewrite`] makes every
//! iteration of a repetition backtrack once, so the size of the pattern bounds the work between two
//! backtracks. And a search is retried with growing limits, each charged in advance. The aborted
//! attempts together cost at most a third of the last attempt.

use std::sync::{Arc, OnceLock};

use document::{DocumentError, work};
use fancy_regex::{CompileError, Error, Regex, RegexBuilder, RuntimeError};

use super::cache::Cache;
use super::cost::Cost;
use super::groups::Groups;
use super::look_around::Automata;
use super::program::PROGRAM_BYTES_MAX;
use super::rewrite::Rewritten;
use crate::interruption;

/// The backtrack limit of each successive attempt.
const LIMITS: [usize; 8] = [
    1 << 7,
    1 << 10,
    1 << 12,
    1 << 14,
    1 << 16,
    1 << 18,
    1 << 20,
    1 << 22,
];
/// The maximum steps of one attempt. All attempts together stay below [`work::BASE_STEPS`].
const ATTEMPT_STEPS_MAX: usize = 1 << 23;
/// The bytes that a back-reference compares per step: case-sensitively, and (below) ignoring case.
const COMPARED_BYTES_PER_STEP: usize = 16 << 10;
const FOLDED_BYTES_PER_STEP: usize = 1 << 10;
/// A backtrack costs about as much as the passes of [`super::look_around`] over this many bytes.
const PASSED_BYTES_PER_BACKTRACK: usize = 3;
/// The library does not report its memory, so it is estimated from the steps for compiling.
const BYTES_PER_COMPILE_STEP: usize = 10;
/// The minimum size that a cache entry is counted as. A cached pattern also keeps the scratch space
/// of its searches, so the cache should hold only a few.
const CACHED_BYTES_MIN: usize = 128 << 10;

/// Compiled patterns, keyed by [`Backtracking::source`].
static CACHE: Cache<String, Arc<Backtracking>> = Cache::new(4 << 20);

/// A compiled pattern.
#[derive(Debug)]
pub(super) struct Backtracking {
    source: String,
    groups: usize,
    /// One program for each of the [`LIMITS`], compiled when it is first needed.
    programs: [OnceLock<Result<Regex, Error>>; LIMITS.len()],
    automata: OnceLock<Option<Automata>>,
    cost: Cost,
    back_references: usize,
}

impl Backtracking {
    /// Compiles a pattern, unless it is in the cache. `flags` are any of `i m s`. Fails with the
    /// reason why the pattern is invalid.
    pub fn of(rewritten: Rewritten, flags: &str, cost: Cost) -> Result<Arc<Backtracking>, String> {
        let source = match flags {
            "" => rewritten.text,
            _ => format!("(?{flags}){}", rewritten.text),
        };
        // Different patterns can be rewritten to the same source but have different costs. Reuse a
        // cached pattern only if its searches are charged the same.
        let is_same = |it: &Arc<Backtracking>| {
            it.cost == cost && it.back_references == rewritten.back_references
        };
        if let Some(cached) = CACHE.get(&source).filter(is_same) {
            return Ok(cached);
        }
        let mut pattern = Backtracking {
            source: source.clone(),
            groups: 0,
            programs: Default::default(),
            automata: OnceLock::new(),
            cost,
            back_references: rewritten.back_references,
        };
        pattern.groups = pattern.program(0).map_err(error_message)?.captures_len();
        let pattern = Arc::new(pattern);
        let bytes = LIMITS.len() * Backtracking::program_bytes(cost);
        CACHE.insert(source, Arc::clone(&pattern), bytes.max(CACHED_BYTES_MIN));
        Ok(pattern)
    }

    /// The estimated memory of one program.
    pub fn program_bytes(cost: Cost) -> usize {
        cost.compile_steps() * BYTES_PER_COMPILE_STEP
    }

    /// The steps for compiling all programs. All are charged, so that the charge does not depend on
    /// which programs earlier searches have compiled.
    pub fn compile_steps(cost: Cost) -> usize {
        LIMITS.len() * cost.compile_steps()
    }

    /// The number of capture groups, including the whole match.
    pub fn groups(&self) -> usize {
        self.groups
    }

    /// The same pattern for [`super::look_around`], if it is supported there.
    pub fn automata(&self) -> Option<&Automata> {
        self.automata
            .get_or_init(|| Automata::of(&self.source))
            .as_ref()
    }

    /// The first match that starts at byte `start` or later.
    pub fn find(&self, text: &str, start: usize) -> Result<Option<Groups>, DocumentError> {
        self.find_within_limit(text, start)?
            .ok_or_else(limit_exceeded)
    }

    /// The result of [`Backtracking::find`], unless that exceeds the limit.
    pub fn find_within_limit(
        &self,
        text: &str,
        start: usize,
    ) -> Result<Option<Option<Groups>>, DocumentError> {
        self.attempt(LIMITS.len(), text, start)
    }

    /// The result of [`Backtracking::find`], if that costs less than a few passes over the text.
    pub fn find_quickly(
        &self,
        text: &str,
        start: usize,
    ) -> Result<Option<Option<Groups>>, DocumentError> {
        let is_cheap = |limit: &&usize| **limit * PASSED_BYTES_PER_BACKTRACK <= text.len();
        self.attempt(LIMITS.iter().filter(is_cheap).count().max(1), text, start)
    }

    /// `None` if all `attempts` exceed their limits.
    fn attempt(
        &self,
        attempts: usize,
        text: &str,
        start: usize,
    ) -> Result<Option<Option<Groups>>, DocumentError> {
        let steps_per_backtrack = self.steps_per_backtrack(text.len());
        for (attempt, limit) in LIMITS.into_iter().enumerate().take(attempts) {
            let steps = limit.saturating_mul(steps_per_backtrack);
            if steps > ATTEMPT_STEPS_MAX {
                break;
            }
            work::charge_steps(steps)?;
            interruption::count(steps)?;
            let program = self
                .program(attempt)
                .expect("it compiled with another limit");
            match program.captures_from_pos(text, start) {
                Ok(found) => {
                    let groups =
                        found.map(|it| it.iter().map(|group| Some(group?.range())).collect());
                    return Ok(Some(groups));
                }
                Err(Error::RuntimeError(RuntimeError::BacktrackLimitExceeded)) => {}
                // The backtracking stack overflowed, so a higher limit would not help.
                Err(_) => break,
            }
        }
        Ok(None)
    }

    fn steps_per_backtrack(&self, text_bytes: usize) -> usize {
        let compared_bytes = if self.cost.ignores_case() {
            FOLDED_BYTES_PER_STEP
        } else {
            COMPARED_BYTES_PER_STEP
        };
        self.cost.backtrack_steps() + self.back_references * text_bytes / compared_bytes
    }

    fn program(&self, attempt: usize) -> Result<&Regex, &Error> {
        let compile = || {
            RegexBuilder::new(&self.source)
                .backtrack_limit(LIMITS[attempt])
                .delegate_size_limit(PROGRAM_BYTES_MAX)
                .build()
        };
        self.programs[attempt].get_or_init(compile).as_ref()
    }
}

/// MongoDB's error for a search that exceeds PCRE's match limit.
pub(super) fn limit_exceeded() -> DocumentError {
    DocumentError::location(
        51156,
        "Error occurred while executing the regular expression: match limit exceeded; simplify the pattern, \
         or avoid look-around, back-references, atomic groups and possessive quantifiers on long strings",
    )
}

fn error_message(error: &Error) -> String {
    match error {
        // Omit the error's position, which refers to the rewritten pattern.
        Error::ParseError(_, error) => error.to_string(),
        Error::CompileError(error) => match **error {
            CompileError::LookBehindNotConst | CompileError::VariableLookBehindRequiresFeature => {
                "lookbehind assertion is not fixed length".to_owned()
            }
            _ => error.to_string(),
        },
        other => other.to_string(),
    }
}
