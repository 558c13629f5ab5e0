//! Regular expressions with PCRE's syntax.
//!
//! The syntax is rewritten to that of the `regex` crate, which runs in linear time. Only syntax
//! that it does not support (look-around, back-references, atomic groups, possessive quantifiers,
//! conditionals) goes to [`backtracking`], which has a step limit. In the current edition,
//! [`look_around`] does most of that engine's work if only look-around needs it. Recursion and verbs
//! are rejected with an explicit error. Matching is on UTF-8 text: a dot is a character, `\d \w \s` and `\b`
//! match only ASCII unless the pattern starts with `(*UCP)`, as in MongoDB.

mod admission;
mod alphabet;
mod backtracking;
mod cache;
mod cost;
mod groups;
mod linear;
mod look_around;
mod prefix;
mod program;
mod rewrite;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::Arc;

use bson::Regex;
use bson::raw::{RawBson, RawBsonRef};
use document::error::DocumentError;
use document::{Edition, ErrorKind, work};

use crate::intervals::{self, IndexBounds, Interval};
use crate::{failure, interruption};
use admission::Admission;
use backtracking::Backtracking;
use cost::Cost;
pub(crate) use groups::Groups;
use linear::{Linear, Subject};
use look_around::LookAround;
use prefix::Prefix;
use program::{Program, Reduction, Source, invalid};

/// The bytes of searched text that count as one [`interruption`] step.
const BYTES_PER_STEP: usize = 64;
/// The maximum steps for parsing a client's pattern, which cannot be interrupted. It is eight times
/// the limit that holds when a log entry is applied.
const PARSE_STEPS_MAX: usize = 1 << 27;

/// The maximum length of a pattern that needs backtracking.
const BACKTRACKING_PATTERN_BYTES_MAX: usize = 32 << 10;
/// The maximum steps for one compilation of a pattern that needs backtracking.
const BACKTRACKING_COMPILE_STEPS_MAX: usize = 1 << 22;

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    source: Regex,
    engine: Engine,
    edition: Edition,
}

#[derive(Debug, Clone)]
enum Engine {
    Linear(Arc<Linear>, Cost),
    Backtracking {
        compiled: Arc<Backtracking>,
        look_around: Option<Arc<LookAround>>,
        _admission: Arc<Admission>,
    },
}

fn has_match_reset(pattern: &str) -> bool {
    pattern.split(r"\\").any(|part| part.contains(r"\K"))
}

impl Engine {
    fn linear(rewritten: String, options: &str, edition: Edition) -> Result<Engine, DocumentError> {
        let cost = Cost::of(&rewritten, options.contains('i'));
        work::charge_steps(cost.compile_steps())?;
        let mut admission = Admission::begin(cost.compile_steps())?;
        if admission.is_limited() && cost.parse_steps(&rewritten) > PARSE_STEPS_MAX {
            return Err(invalid(program::TOO_LARGE.to_owned()));
        }
        let is_for_client = interruption::is_for_client();
        let source = Source {
            rewritten,
            flags: flags_of(options),
            limits_groups: is_for_client,
            reduction: match edition {
                Edition::Fourth => Reduction::Allowed,
                Edition::Third if is_for_client && !work::is_metered() => Reduction::Unobservable,
                Edition::First | Edition::Second | Edition::Third => Reduction::Forbidden,
            },
        };
        let program = Program::of(source, &mut admission)?;
        let admission = admission.finish(program.bytes())?;
        Ok(Engine::Linear(
            Arc::new(Linear::new(program, admission)),
            cost,
        ))
    }

    fn backtracking(
        pattern: &str,
        options: &str,
        modes: rewrite::Modes,
        edition: Edition,
    ) -> Result<Engine, DocumentError> {
        let too_large = || invalid("regular expression is too large".to_owned());
        if pattern.len() > BACKTRACKING_PATTERN_BYTES_MAX {
            return Err(too_large());
        }
        let rewritten = rewrite::backtracking(pattern, modes).map_err(invalid)?;
        let cost = Cost::of_backtracking(&rewritten.text, options.contains('i'));
        // The library compiles each class as a separate program, so its size limit does not bound
        // their total.
        if cost.compile_steps() > BACKTRACKING_COMPILE_STEPS_MAX {
            return Err(too_large());
        }
        work::charge_steps(Backtracking::compile_steps(cost))?;
        let admission = Admission::begin(cost.compile_steps())?;
        let admission = Arc::new(admission.finish(Backtracking::program_bytes(cost))?);
        let compiled = Backtracking::of(rewritten, &flags_of(options), cost).map_err(invalid)?;
        // The frozen editions must keep their limits and charges.
        let look_around = (edition > Edition::LAST_FROZEN).then(|| {
            Arc::new(LookAround::new(
                Arc::clone(&compiled),
                Arc::clone(&admission),
            ))
        });
        Ok(Engine::Backtracking {
            compiled,
            look_around,
            _admission: admission,
        })
    }
}

fn modes_of(options: &str) -> rewrite::Modes {
    rewrite::Modes {
        multi_line: options.contains('m'),
        extended: options.contains('x'),
        unicode: false,
    }
}

/// The options that the engines need to know, in a fixed order.
fn flags_of(options: &str) -> String {
    "ims"
        .chars()
        .filter(|flag| options.contains(*flag))
        .collect()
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

    /// Like `compile`, for use with [`Pattern::captures`].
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
        let modes = modes_of(options);
        let may_backtrack = edition >= Edition::Third;
        let engine = match rewrite::linear(pattern, modes, captures, edition) {
            // The linear engine ignores `\K`, which moves the start of the reported match.
            Ok(_) if may_backtrack && captures && has_match_reset(pattern) => {
                Engine::backtracking(pattern, options, modes, edition)?
            }
            Ok(rewritten) => Engine::linear(rewritten, options, edition)?,
            Err(_) if may_backtrack => Engine::backtracking(pattern, options, modes, edition)?,
            Err(why) => return Err(invalid(why)),
        };
        Ok(Pattern {
            source,
            engine,
            edition,
        })
    }

    /// Matches strings and symbols that contain the pattern, and identical regular expressions. A
    /// search that exceeds its limit fails the enclosing [`failure::checked`] and metered scopes.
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
        let found = match &self.engine {
            Engine::Linear(compiled, cost) => {
                let steps = cost.search_steps(text.len());
                interruption::note(steps);
                let is_found = work::charge_steps(steps).is_ok() && compiled.is_match(text);
                if !is_found || !self.may_start_line_at_end(compiled, text) {
                    return is_found;
                }
                let found = self.find_linear(compiled, *cost, text, &compiled.subject(text), 0);
                found.map(|it| it.is_some())
            }
            Engine::Backtracking {
                look_around: Some(look_around),
                ..
            } => look_around.is_match(text),
            Engine::Backtracking { compiled, .. } => compiled.find(text, 0).map(|it| it.is_some()),
        };
        found.unwrap_or_else(|error| {
            // In the frozen editions, update operators and validators ignore the errors of
            // their filters. Exhaust the `document::work` limit too, because they cannot ignore
            // that error.
            work::charge_steps(u32::MAX as usize).ok();
            failure::give_up(error);
            false
        })
    }

    /// Whether the linear engine may match a multi-line `^` after the final newline of `text`,
    /// which PCRE does not. False in the frozen editions, which must keep the linear engine's
    /// answer.
    fn may_start_line_at_end(&self, compiled: &Linear, text: &str) -> bool {
        self.edition >= Edition::Fourth && compiled.has_line_start() && text.ends_with('\n')
    }

    /// [`first_match`], corrected for [`Pattern::may_start_line_at_end`]. Only a match that reaches
    /// the end of the text can be wrong, and such a search is repeated on the backtracking engine.
    fn find_linear(
        &self,
        compiled: &Linear,
        cost: Cost,
        text: &str,
        subject: &Subject<'_>,
        start: usize,
    ) -> Result<Option<Groups>, DocumentError> {
        let found = first_match(compiled, cost, text, subject, start)?;
        let whole = found.as_ref().and_then(|groups| groups[0].as_ref());
        let is_doubtful = |whole: &&Range<usize>| {
            whole.end == text.len() && self.may_start_line_at_end(compiled, text)
        };
        let Some(whole) = whole.filter(is_doubtful) else {
            return Ok(found);
        };
        let options = self.source.options.as_str();
        let repeated = Engine::backtracking(
            self.source.pattern.as_str(),
            options,
            modes_of(options),
            Edition::LAST_FROZEN,
        )
        .and_then(|engine| match engine {
            Engine::Backtracking { compiled, .. } => compiled.find(text, whole.start),
            Engine::Linear(..) => unreachable!("it was compiled for backtracking"),
        });
        match repeated {
            // The backtracking engine's limits must not fail a pattern that needs no backtracking.
            Err(error) if matches!(error.kind, ErrorKind::Location(_)) => Ok(found),
            repeated => repeated,
        }
    }

    /// The number of capture groups, including the whole match.
    pub fn groups(&self) -> usize {
        match &self.engine {
            Engine::Linear(compiled, _) => compiled.groups(),
            Engine::Backtracking { compiled, .. } => compiled.groups(),
        }
    }

    /// The successive non-overlapping matches in `text`.
    pub fn captures<'a>(
        &'a self,
        text: &'a str,
    ) -> Box<dyn Iterator<Item = Result<Groups, DocumentError>> + 'a> {
        self.all_matches(text, false)
    }

    /// Like [`Pattern::captures`], but also finds an empty match at the end that follows another.
    pub fn captures_to_end<'a>(
        &'a self,
        text: &'a str,
    ) -> Box<dyn Iterator<Item = Result<Groups, DocumentError>> + 'a> {
        self.all_matches(text, true)
    }

    fn all_matches<'a>(
        &'a self,
        text: &'a str,
        to_end: bool,
    ) -> Box<dyn Iterator<Item = Result<Groups, DocumentError>> + 'a> {
        match &self.engine {
            Engine::Linear(compiled, _) if self.edition < Edition::Third => {
                Box::new(compiled.captures_iter(text).map(Ok))
            }
            Engine::Linear(compiled, cost) => {
                let subject = compiled.subject(text);
                let find = move |start| self.find_linear(compiled, *cost, text, &subject, start);
                Box::new(successive(text, to_end, find))
            }
            Engine::Backtracking {
                compiled,
                look_around,
                ..
            } => {
                let starts = OnceCell::new();
                Box::new(successive(text, to_end, move |start| match look_around {
                    Some(look_around) => look_around.find(text, start, &starts),
                    None => compiled.find(text, start),
                }))
            }
        }
    }

    /// Index bounds that contain the strings that start with one of the pattern's literal prefixes
    /// (all strings if it has none), and the regular expression itself as a stored value.
    pub fn index_bounds(&self) -> IndexBounds {
        let prefixes = Prefix::all_of(self.source.pattern.as_str(), self.source.options.as_str());
        let exact = prefixes
            .as_ref()
            .is_some_and(|all| all.iter().all(|it| !it.is_partial));
        let prefixes = prefixes.unwrap_or_else(|| vec![Prefix::default()]);
        let strings = prefixes
            .iter()
            .map(|it| intervals::strings_with_prefix(&it.text));
        let itself = Interval::point(RawBson::RegularExpression(self.source.clone()));
        intervals::union(strings.chain([itself]).collect(), exact)
    }
}

/// Iterates over all matches; `find` returns the first match at or after a byte offset. As in
/// MongoDB, the search resumes one character after an empty match, and restarts at the end of the
/// text only with `to_end`.
fn successive(
    text: &str,
    to_end: bool,
    find: impl Fn(usize) -> Result<Option<Groups>, DocumentError>,
) -> impl Iterator<Item = Result<Groups, DocumentError>> {
    let mut next = Some(0);
    std::iter::from_fn(move || {
        let found = find(next.take()?).transpose()?;
        if let Ok(groups) = &found
            && let Some(whole) = &groups[0]
        {
            let end = text.ceil_char_boundary(whole.end + usize::from(whole.is_empty()));
            next = (end < text.len() || to_end && whole.start < text.len()).then_some(end);
        }
        Some(found)
    })
}

/// The first match that starts at byte `start` or later.
fn first_match(
    compiled: &Linear,
    cost: Cost,
    text: &str,
    subject: &Subject<'_>,
    mut start: usize,
) -> Result<Option<Groups>, DocumentError> {
    if start == 0 {
        work::charge_steps(cost.search_steps(text.len()))?;
    } else if cost.may_rescan() {
        work::charge(text.len() - start)?;
        work::charge_steps(cost.search_steps(text.len() - start))?;
    }
    while let Some(groups) = compiled.captures_at(subject, start) {
        // The engine works on bytes, so an empty match may lie inside a character.
        match &groups[0] {
            Some(whole) if !text.is_char_boundary(whole.start) => {
                start = text.ceil_char_boundary(whole.start);
            }
            _ => return Ok(Some(groups)),
        }
    }
    Ok(None)
}
