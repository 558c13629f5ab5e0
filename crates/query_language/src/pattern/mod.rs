//! Regular expressions with PCRE's syntax.
//!
//! The syntax is rewritten to that of the `regex` crate, which runs in linear time. Only what that
//! cannot run (look-around, back-references, atomic groups, possessive quantifiers, conditionals) goes
//! to [`backtracking`], which has a step limit. Recursion and verbs are rejected by name.
//! Matching is on UTF-8 text: a dot is a character, `\d \w \s` and `\b` are about ASCII only
//! unless the pattern starts with `(*UCP)`, as MongoDB has it.

mod backtracking;
mod cost;
mod prefix;
mod rewrite;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use bson::Regex;
use bson::raw::{RawBson, RawBsonRef};
use document::error::DocumentError;
use document::{Edition, work};

use crate::interruption;
use crate::intervals::{self, IndexBounds, Interval};
use backtracking::Backtracking;
use cost::Cost;
use prefix::Prefix;

/// Text that is searched in one step, in [`interruption`]'s sense.
const BYTES_PER_STEP: usize = 64;
/// Bytes that a compiled pattern may take. A search takes up to a step for each character and each
/// state of the program.
const PROGRAM_BYTES_MAX: usize = 10 << 20;
/// Groups that capture without a further limit.
const GROUPS_FREE: usize = 64;
/// The same bytes times the groups that capture: a search may keep the place of every group for
/// every state, 32 bytes each, and a state takes some 28 bytes of the program. This comes to 64
/// MiB, or some 700 plain groups. Updates that are applied are not held to it, only those that are
/// planned.
const PROGRAM_AND_GROUPS_MAX: usize = (64 << 20) / 32 * 28;

/// Bytes of a pattern that needs backtracking.
const BACKTRACKING_PATTERN_BYTES_MAX: usize = 32 << 10;
/// Steps for compiling it once.
const BACKTRACKING_COMPILE_STEPS_MAX: usize = 1 << 22;

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    source: Regex,
    engine: Engine,
    edition: Edition,
    prefix: Option<Prefix>,
}

/// The bytes that each group of a match covers, the whole match first.
pub(crate) type Groups = Vec<Option<Range<usize>>>;

#[derive(Debug, Clone)]
enum Engine {
    Linear(regex::bytes::Regex, Cost),
    Backtracking(Arc<Backtracking>),
}

thread_local! {
    /// The first search in [`checked`] that ended without an answer.
    static FAILURE: Cell<Option<DocumentError>> = const { Cell::new(None) };
}

/// Runs `evaluate`, and fails if a [`Pattern::matches`] in it gave up. The predicates of a filter
/// cannot return errors themselves.
pub(crate) fn checked<T>(
    evaluate: impl FnOnce() -> Result<T, DocumentError>,
) -> Result<T, DocumentError> {
    let outer = FAILURE.take();
    let outcome = evaluate();
    FAILURE.replace(outer).map_or(outcome, Err)
}

/// Fails the enclosing [`checked`].
pub(crate) fn give_up(error: DocumentError) {
    FAILURE.set(Some(error));
}

fn invalid(why: String) -> DocumentError {
    DocumentError::location(51091, format!("Regular expression is invalid: {why}"))
}

fn has_match_reset(pattern: &str) -> bool {
    pattern.split(r"\\").any(|part| part.contains(r"\K"))
}

impl Engine {
    fn linear(rewritten: &str, options: &str) -> Result<Engine, DocumentError> {
        let build = |program_bytes_max: usize| {
            regex::bytes::RegexBuilder::new(rewritten)
                .case_insensitive(options.contains('i'))
                .multi_line(options.contains('m'))
                .dot_matches_new_line(options.contains('s'))
                .size_limit(program_bytes_max)
                .build()
                .map_err(|error| invalid(explained(error)))
        };
        let cost = Cost::of(rewritten, options.contains('i'));
        work::charge_steps(cost.compile_steps())?;
        let compiled = build(PROGRAM_BYTES_MAX)?;
        let groups = compiled.captures_len();
        if groups > GROUPS_FREE && interruption::is_for_client() {
            build(PROGRAM_AND_GROUPS_MAX / groups)?;
        }
        Ok(Engine::Linear(compiled, cost))
    }

    fn backtracking(
        pattern: &str,
        options: &str,
        modes: rewrite::Modes,
    ) -> Result<Engine, DocumentError> {
        let too_large = || invalid("regular expression is too large".to_owned());
        if pattern.len() > BACKTRACKING_PATTERN_BYTES_MAX {
            return Err(too_large());
        }
        let rewritten = rewrite::backtracking(pattern, modes).map_err(invalid)?;
        let cost = Cost::of_backtracking(&rewritten.text, options.contains('i'));
        // Each class is a program of its own, so the library's size limit does not bound them all.
        if cost.compile_steps() > BACKTRACKING_COMPILE_STEPS_MAX {
            return Err(too_large());
        }
        work::charge_steps(Backtracking::compile_steps(cost))?;
        let flags: String = "ims"
            .chars()
            .filter(|flag| options.contains(*flag))
            .collect();
        let compiled = Backtracking::new(rewritten, &flags, cost).map_err(invalid)?;
        Ok(Engine::Backtracking(Arc::new(compiled)))
    }
}

fn explained(error: regex::Error) -> String {
    match error {
        regex::Error::CompiledTooBig(_) => {
            "regular expression is too large; use fewer or smaller repetitions and groups"
                .to_owned()
        }
        other => other.to_string(),
    }
}

impl Pattern {
    /// Compiles `pattern` with MongoDB's `options`: any of `i m s x u`. Editions before the third
    /// reject what needs backtracking.
    pub fn compile(
        pattern: &str,
        options: &str,
        edition: Edition,
    ) -> Result<Pattern, DocumentError> {
        Pattern::compile_as(pattern, options, edition, false)
    }

    /// The same for [`Pattern::captures`].
    pub fn compile_capturing(
        pattern: &str,
        options: &str,
        edition: Edition,
    ) -> Result<Pattern, DocumentError> {
        Pattern::compile_as(pattern, options, edition, true)
    }

    fn compile_as(
        pattern: &str,
        options: &str,
        edition: Edition,
        captures: bool,
    ) -> Result<Pattern, DocumentError> {
        work::charge_steps(pattern.len())?;
        let with_nul = |part: &str| {
            DocumentError::location(
                51109,
                format!("Regular expression {part} cannot contain an embedded null byte"),
            )
        };
        let source = Regex {
            pattern: pattern.try_into().map_err(|_| with_nul("pattern"))?,
            options: options.try_into().map_err(|_| with_nul("options string"))?,
        };
        if let Some(unknown) = options.chars().find(|option| !"imsxu".contains(*option)) {
            return Err(DocumentError::location(
                51108,
                format!("invalid flag in regex options: {unknown}"),
            ));
        }
        let modes = rewrite::Modes {
            multi_line: options.contains('m'),
            extended: options.contains('x'),
            unicode: false,
        };
        let may_backtrack = edition >= Edition::Third;
        let engine = match rewrite::linear(pattern, modes, captures, edition) {
            // The linear engine ignores `\K`, which moves the start of the reported match.
            Ok(_) if may_backtrack && captures && has_match_reset(pattern) => {
                Engine::backtracking(pattern, options, modes)?
            }
            Ok(rewritten) => Engine::linear(&rewritten, options)?,
            Err(_) if may_backtrack => Engine::backtracking(pattern, options, modes)?,
            Err(why) => return Err(invalid(why)),
        };
        let prefix = if options.contains(['i', 'm', 'x']) {
            None
        } else {
            Prefix::of(pattern)
        };
        Ok(Pattern {
            source,
            engine,
            edition,
            prefix,
        })
    }

    /// Strings and symbols that the pattern is found in, and regular expressions that are this one.
    /// A search that exceeds its limit fails the enclosing [`checked`] and metered scopes.
    pub fn matches(&self, value: RawBsonRef<'_>) -> bool {
        match value {
            RawBsonRef::String(text) | RawBsonRef::Symbol(text) => {
                interruption::note(text.len() / BYTES_PER_STEP);
                work::charge(text.len()).is_ok() && self.is_found_in(text)
            }
            RawBsonRef::RegularExpression(regex) => {
                regex.pattern.as_str() == self.source.pattern.as_str()
                    && regex.options.as_str() == self.source.options.as_str()
            }
            _ => false,
        }
    }

    fn is_found_in(&self, text: &str) -> bool {
        let compiled = match &self.engine {
            Engine::Linear(compiled, cost) => {
                return work::charge_steps(cost.search_steps(text.len())).is_ok()
                    && compiled.is_match(text.as_bytes());
            }
            Engine::Backtracking(compiled) => compiled,
        };
        compiled.find(text, 0).map_or_else(
            |error| {
                // Update operators and validators drop the errors of their filters, but cannot
                // drop that of the meter.
                work::charge_steps(u32::MAX as usize).ok();
                give_up(error);
                false
            },
            |found| found.is_some(),
        )
    }

    /// How many groups capture, the whole match included.
    pub fn groups(&self) -> usize {
        match &self.engine {
            Engine::Linear(compiled, _) => compiled.captures_len(),
            Engine::Backtracking(compiled) => compiled.groups(),
        }
    }

    /// The places in `text` where the pattern is found, one behind the other.
    pub fn captures<'a>(
        &'a self,
        text: &'a str,
    ) -> Box<dyn Iterator<Item = Result<Groups, DocumentError>> + 'a> {
        if let Engine::Linear(compiled, _) = &self.engine
            && self.edition < Edition::Third
        {
            let matches = compiled.captures_iter(text.as_bytes());
            return Box::new(matches.map(|found| Ok(groups_of(compiled, &found))));
        }
        // As in MongoDB, the search goes on one character after an empty match, and never starts
        // again at the end of the text.
        let mut next = Some(0);
        Box::new(std::iter::from_fn(move || {
            let found = self.find(text, next.take()?).transpose()?;
            if let Ok(groups) = &found
                && let Some(whole) = &groups[0]
            {
                let end = text.ceil_char_boundary(whole.end + usize::from(whole.is_empty()));
                next = (end < text.len()).then_some(end);
            }
            Some(found)
        }))
    }

    /// The first match that starts at byte `start` or later.
    fn find(&self, text: &str, mut start: usize) -> Result<Option<Groups>, DocumentError> {
        let (compiled, cost) = match &self.engine {
            Engine::Linear(compiled, cost) => (compiled, cost),
            Engine::Backtracking(compiled) => return compiled.find(text, start),
        };
        if start == 0 {
            work::charge_steps(cost.search_steps(text.len()))?;
        } else if cost.may_rescan() {
            work::charge(text.len() - start)?;
            work::charge_steps(cost.search_steps(text.len() - start))?;
        }
        while let Some(found) = compiled.captures_at(text.as_bytes(), start) {
            // The engine works on bytes, so an empty match may lie inside a character.
            let at = found.get_match().start();
            if text.is_char_boundary(at) {
                return Ok(Some(groups_of(compiled, &found)));
            }
            start = text.ceil_char_boundary(at);
        }
        Ok(None)
    }

    /// The strings with the pattern's literal prefix, or all; and the pattern as a value.
    pub fn index_bounds(&self) -> IndexBounds {
        let (prefix, exact) = match &self.prefix {
            Some(prefix) => (prefix.text.as_str(), prefix.is_whole_pattern),
            None => ("", false),
        };
        let itself = Interval::point(RawBson::RegularExpression(self.source.clone()));
        intervals::union(vec![intervals::strings_with_prefix(prefix), itself], exact)
    }
}

/// The groups of a match of the linear engine. The only named ones hold a last line break that `$`
/// had to consume, which is no part of the match.
fn groups_of(compiled: &regex::bytes::Regex, found: &regex::bytes::Captures<'_>) -> Groups {
    let groups = || compiled.capture_names().zip(found.iter());
    let line_break = groups().find_map(|(name, group)| name.and(group));
    let end = line_break.map_or(usize::MAX, |it| it.start());
    let own = groups().filter(|(name, _)| name.is_none());
    own.map(|(_, group)| group.map(|it| it.start().min(end)..it.end().min(end)))
        .collect()
}
