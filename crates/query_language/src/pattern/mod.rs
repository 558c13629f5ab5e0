//! Regular expressions with PCRE's syntax on an engine that runs in linear time.
//!
//! PCRE's syntax is rewritten to that of the `regex` crate; what needs backtracking (look-around,
//! back-references, atomic groups, recursion) is refused by name. Matching is on UTF-8 text: a dot
//! is a character, `\d \w \s` and `\b` are about ASCII only, as MongoDB has it.

mod cost;
mod prefix;
mod rewrite;
#[cfg(test)]
mod tests;

use bson::Regex;
use bson::raw::{RawBson, RawBsonRef};
use document::error::DocumentError;
use document::work;

use crate::interruption;
use crate::intervals::{self, IndexBounds, Interval};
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

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    source: Regex,
    compiled: regex::bytes::Regex,
    cost: Cost,
    prefix: Option<Prefix>,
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
    /// Compiles `pattern` with MongoDB's `options`: any of `i m s x u`.
    pub fn compile(pattern: &str, options: &str) -> Result<Pattern, DocumentError> {
        Pattern::compile_as(pattern, options, false)
    }

    /// The same for [`Pattern::captures`].
    pub fn compile_capturing(pattern: &str, options: &str) -> Result<Pattern, DocumentError> {
        Pattern::compile_as(pattern, options, true)
    }

    fn compile_as(pattern: &str, options: &str, captures: bool) -> Result<Pattern, DocumentError> {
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
        let invalid = |why: String| {
            DocumentError::location(51091, format!("Regular expression is invalid: {why}"))
        };
        let modes = rewrite::Modes {
            multi_line: options.contains('m'),
            extended: options.contains('x'),
        };
        let rewritten = rewrite::rewrite(pattern, modes, captures).map_err(invalid)?;
        let build = |program_bytes_max: usize| {
            regex::bytes::RegexBuilder::new(&rewritten)
                .case_insensitive(options.contains('i'))
                .multi_line(modes.multi_line)
                .dot_matches_new_line(options.contains('s'))
                .size_limit(program_bytes_max)
                .build()
                .map_err(|error| invalid(explained(error)))
        };
        let cost = Cost::of(&rewritten, options.contains('i'));
        work::charge_steps(cost.compile_steps())?;
        let compiled = build(PROGRAM_BYTES_MAX)?;
        let groups = compiled.captures_len();
        if groups > GROUPS_FREE && interruption::is_for_client() {
            build(PROGRAM_AND_GROUPS_MAX / groups)?;
        }
        let prefix = if options.contains(['i', 'm', 'x']) {
            None
        } else {
            Prefix::of(pattern)
        };
        Ok(Pattern {
            source,
            compiled,
            cost,
            prefix,
        })
    }

    /// Strings and symbols that the pattern is found in, and regular expressions that are this one.
    pub fn matches(&self, value: RawBsonRef<'_>) -> bool {
        match value {
            RawBsonRef::String(text) | RawBsonRef::Symbol(text) => {
                interruption::note(text.len() / BYTES_PER_STEP);
                work::charge(text.len()).is_ok()
                    && self.charge_search(text.len())
                    && self.compiled.is_match(text.as_bytes())
            }
            RawBsonRef::RegularExpression(regex) => {
                regex.pattern.as_str() == self.source.pattern.as_str()
                    && regex.options.as_str() == self.source.options.as_str()
            }
            _ => false,
        }
    }

    /// How many groups capture, the whole match included.
    pub fn groups(&self) -> usize {
        self.compiled.captures_len()
    }

    /// The places in `text` where the pattern is found, one behind the other.
    pub fn captures<'t>(&self, text: &'t str) -> impl Iterator<Item = regex::bytes::Captures<'t>> {
        let mut matches = self.compiled.captures_iter(text.as_bytes());
        let mut previous_end = None;
        std::iter::from_fn(move || {
            let may_search = match previous_end {
                None => self.charge_search(text.len()),
                Some(end) if self.cost.may_rescan() => {
                    let rest = text.len() - end;
                    work::charge(rest).is_ok() && self.charge_search(rest)
                }
                Some(_) => true,
            };
            let found = may_search.then(|| matches.next())??;
            previous_end = Some(found.get(0)?.end());
            Some(found)
        })
    }

    /// False if the search would exceed the work limit; the metered scope then fails.
    fn charge_search(&self, text_bytes: usize) -> bool {
        work::charge_steps(self.cost.search_steps(text_bytes)).is_ok()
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
