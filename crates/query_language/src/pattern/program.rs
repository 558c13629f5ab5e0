//! Compiles patterns for the linear engine, through a cache.
//!
//! The library is configured exactly as `regex::bytes` configures it, because the configuration
//! decides which log entries fail. Except when a log entry is applied, a large program is compiled
//! over a reduced [`Alphabet`], which finds the same matches.

use std::sync::Arc;

use document::DocumentError;
use regex_automata::util::syntax;
use regex_automata::{MatchKind, PatternID, meta};
use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look};
use regex_syntax::utf8::{Utf8Sequence, Utf8Sequences};

use super::admission::Admission;
use super::alphabet::Alphabet;
use super::cache::Cache;

/// The maximum size of a compiled pattern. A search takes up to a step for each character and each
/// state of the program.
pub(super) const PROGRAM_BYTES_MAX: usize = 10 << 20;
/// Patterns with up to this many capture groups are exempt from the group limit.
const GROUPS_FREE: usize = 64;
/// The limit on the program's size (at most [`PROGRAM_BYTES_MAX`]) times its number of capture
/// groups. A search may store the position of every group for every state, 32 bytes each, and a
/// state takes about 28 bytes of the program. The limit allows a search 64 MiB, or about 700 plain
/// groups. It is enforced for client operations, such as planning an update, but not when a log
/// entry is applied.
const PROGRAM_AND_GROUPS_MAX: usize = (64 << 20) / 32 * 28;
/// The maximum size of the lazy DFA of one search.
const DFA_BYTES_MAX: usize = 2 << 20;
/// The minimum program size for which the alphabet is reduced. A smaller program compiles in about
/// a millisecond, too little to justify encoding every searched text.
const REDUCED_BYTES_MIN: usize = 128 << 10;
/// The memory of a program, or of a cache entry, that the library does not report.
const OVERHEAD_BYTES: usize = 2 << 10;
/// The memory of the syntax trees, for each byte of a pattern and for each Unicode property.
const PARSED_BYTES_PER_BYTE: usize = 100;
const PARSED_BYTES_PER_PROPERTY: usize = 8 << 10;

/// The error message for a program that exceeds a size limit.
pub(super) const TOO_LARGE: &str =
    "regular expression is too large; use fewer or smaller repetitions and groups";

/// Compiled programs, and the error messages of invalid patterns.
static CACHE: Cache<Source, Result<Arc<Program>, String>> = Cache::new(16 << 20);

/// Everything that a program depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    /// The output of [`super::rewrite`].
    pub rewritten: String,
    /// The pattern's options: any of `i m s`.
    pub flags: String,
    /// Whether [`PROGRAM_AND_GROUPS_MAX`] applies.
    pub limits_groups: bool,
    pub reduction: Reduction,
}

/// Whether a program may use a reduced [`Alphabet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reduction {
    Forbidden,
    /// Reduction is allowed, but the size limits apply to the unreduced program, so that planning a
    /// write rejects the same patterns as applying its log entry would.
    Unobservable,
    /// Reduction is allowed, and the size limits apply to the reduced program.
    Allowed,
}

/// The immutable part of a compiled pattern.
#[derive(Debug)]
pub(super) struct Program {
    pub regex: meta::Regex,
    /// If set, `regex` runs on text in this encoding.
    pub alphabet: Option<Alphabet>,
    /// Whether the pattern has a `^` in multi-line mode.
    pub has_line_start: bool,
}

impl Program {
    /// Compiles `source`, unless it is in the cache.
    pub fn of(source: Source, admission: &mut Admission) -> Result<Arc<Program>, DocumentError> {
        if let Some(cached) = CACHE.get(&source) {
            return cached.map_err(invalid);
        }
        let compiled = match Program::compile(&source, admission) {
            Ok(program) => Ok(Arc::new(program)),
            Err(Failure::Invalid(why)) => Err(why),
            Err(Failure::NotAdmitted(error)) => return Err(error),
        };
        let bytes = compiled.as_ref().map_or_else(String::len, |it| it.bytes());
        let bytes = bytes + source.rewritten.len() + OVERHEAD_BYTES;
        CACHE.insert(source, compiled.clone(), bytes);
        compiled.map_err(invalid)
    }

    /// The number of capture groups, including the whole match. Unlike `captures_len`, this counts
    /// a group that is repeated zero times if another follows it.
    pub fn groups(&self) -> usize {
        self.regex.group_info().group_len(PatternID::ZERO)
    }

    /// The program's memory usage.
    pub fn bytes(&self) -> usize {
        let alphabet = self.alphabet.as_ref().map_or(0, Alphabet::bytes);
        self.regex.memory_usage() + alphabet + OVERHEAD_BYTES
    }

    fn compile(source: &Source, admission: &mut Admission) -> Result<Program, Failure> {
        let text = &source.rewritten;
        let parsed_bytes = text.len() * PARSED_BYTES_PER_BYTE
            + super::cost::properties(text) * PARSED_BYTES_PER_PROPERTY;
        admission.reserve(parsed_bytes)?;
        let parsed = parse(text, &source.flags)?;
        let bytes_bound = program_bytes_bound(&parsed);
        let mut build_within = |pattern: &Hir, bytes_max: usize| {
            // There is a forward and a reverse automaton.
            admission.reserve(parsed_bytes + 2 * program_bytes_bound(pattern).min(bytes_max))?;
            build(pattern, bytes_max)
        };
        let reduces = source.reduction != Reduction::Forbidden && bytes_bound >= REDUCED_BYTES_MIN;
        let reduced = reduces.then(|| Alphabet::reduce(&parsed)).flatten();
        let is_smaller =
            |(_, reduced): &(Alphabet, Hir)| program_bytes_bound(reduced) < bytes_bound;
        let (alphabet, reduced) = reduced.filter(is_smaller).unzip();
        let searched = reduced.as_ref().unwrap_or(&parsed);
        let program = Program::new(
            build_within(searched, PROGRAM_BYTES_MAX)?,
            alphabet,
            &parsed,
        );
        let limited = match source.reduction {
            Reduction::Unobservable if reduced.is_some() => {
                if bytes_bound > PROGRAM_BYTES_MAX {
                    build_within(&parsed, PROGRAM_BYTES_MAX)?;
                }
                &parsed
            }
            _ => searched,
        };
        let groups = program.groups();
        if groups > GROUPS_FREE && source.limits_groups {
            build_within(limited, PROGRAM_AND_GROUPS_MAX / groups)?;
        }
        Ok(program)
    }

    pub(super) fn new(regex: meta::Regex, alphabet: Option<Alphabet>, parsed: &Hir) -> Program {
        Program {
            regex,
            alphabet,
            has_line_start: parsed.properties().look_set().contains(Look::StartLF),
        }
    }
}

/// A compilation failure.
#[derive(Debug)]
pub(super) enum Failure {
    /// The pattern is invalid; this result is cached.
    Invalid(String),
    /// The operation lacks memory or time.
    NotAdmitted(DocumentError),
}

impl From<DocumentError> for Failure {
    fn from(error: DocumentError) -> Failure {
        Failure::NotAdmitted(error)
    }
}

pub(super) fn invalid(why: String) -> DocumentError {
    DocumentError::location(51091, format!("Regular expression is invalid: {why}"))
}

pub(super) fn parse(rewritten: &str, flags: &str) -> Result<Hir, Failure> {
    let config = syntax::Config::new()
        .utf8(false)
        .case_insensitive(flags.contains('i'))
        .multi_line(flags.contains('m'))
        .dot_matches_new_line(flags.contains('s'));
    syntax::parse_with(rewritten, &config).map_err(|error| Failure::Invalid(error.to_string()))
}

pub(super) fn build(parsed: &Hir, bytes_max: usize) -> Result<meta::Regex, Failure> {
    let config = meta::Config::new()
        .match_kind(MatchKind::LeftmostFirst)
        .utf8_empty(false)
        .nfa_size_limit(Some(bytes_max))
        .hybrid_cache_capacity(DFA_BYTES_MAX);
    let built = meta::Builder::new()
        .configure(config)
        .build_from_hir(parsed);
    built.map_err(|error| match error.size_limit() {
        Some(_) => Failure::Invalid(TOO_LARGE.to_owned()),
        None => Failure::Invalid(error.to_string()),
    })
}

/// An upper bound on the size that the library compares with its limit. A state takes 32 bytes and
/// a transition 8.
pub(super) fn program_bytes_bound(pattern: &Hir) -> usize {
    const NODE_BYTES: usize = 128;
    const EDGE_BYTES: usize = 40;
    let own = match pattern.kind() {
        HirKind::Literal(literal) => 2 * EDGE_BYTES * literal.0.len(),
        HirKind::Class(Class::Bytes(class)) => EDGE_BYTES * class.ranges().len(),
        HirKind::Class(Class::Unicode(class)) => EDGE_BYTES * trie_edges(class),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            (program_bytes_bound(&repetition.sub).saturating_add(2 * EDGE_BYTES))
                .saturating_mul(copies as usize)
        }
        other => (other.subs().iter().map(program_bytes_bound)).fold(0, usize::saturating_add),
    };
    own.saturating_add(NODE_BYTES)
}

/// The edges of the trie of the class's UTF-8 byte ranges.
fn trie_edges(class: &ClassUnicode) -> usize {
    let ranges = class.ranges().iter();
    let (mut edges, mut previous) = (0, None::<Utf8Sequence>);
    for sequence in ranges.flat_map(|range| Utf8Sequences::new(range.start(), range.end())) {
        let before = previous.as_ref().map_or(&[][..], Utf8Sequence::as_slice);
        let pairs = sequence.as_slice().iter().zip(before);
        edges += sequence.len() - pairs.take_while(|(left, right)| left == right).count();
        previous = Some(sequence);
    }
    edges
}
