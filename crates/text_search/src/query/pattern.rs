//! Lucene's wildcard patterns and regular expressions, which match whole terms in linear time.

use std::iter::Peekable;
use std::str::Chars;
use std::sync::Arc;

use regex_automata::meta::Regex;
use regex_syntax::hir::{
    Class, ClassUnicode, ClassUnicodeRange, Dot, Hir, HirKind, Look, Repetition,
};

use super::Budget;
use crate::index::ValueRange;
use crate::syntax::{Result, invalid};

/// The size limits for one pattern's text, one pattern's automaton, and all automata of a query. A
/// literal needs no automaton.
const PATTERN_BYTES_MAX: usize = 128 << 10;
const AUTOMATON_BYTES_MAX: usize = 256 << 10;
const QUERY_AUTOMATA_BYTES_MAX: usize = 16 << 20;
const NESTING_MAX: usize = 32;
/// The maximum total width of the numeric intervals, such as `<1-100>`, in one pattern.
const INTERVAL_MAX: u64 = 1000;

/// A compiled pattern. Clones share the automaton and its caches.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// The literal prefix that every matching term starts with.
    pub prefix: Arc<[u8]>,
    rest: Rest,
    source: Source,
}

/// The text of a pattern. Its syntax tree is not kept, because it can be fifty times as large.
#[derive(Debug, Clone)]
struct Source {
    text: Arc<str>,
    parser: fn(&str) -> Result<Hir>,
}

#[derive(Debug, Clone)]
enum Rest {
    Nothing,
    Anything,
    Matching { regex: Arc<Regex>, bytes: usize },
}

struct Parser<'a> {
    chars: Peekable<Chars<'a>>,
    /// The total width of the numeric intervals parsed so far.
    numbers: u64,
}

type Parsed<T> = std::result::Result<T, &'static str>;

impl Pattern {
    /// Compiles a wildcard pattern: `*` matches any string, `?` matches one character, and a
    /// backslash escapes the next character.
    pub(super) fn wildcard(text: &str, budget: &mut Budget) -> Result<Pattern> {
        Pattern::new(text, Pattern::parse_wildcard, budget)
    }

    pub(super) fn regex(text: &str, budget: &mut Budget) -> Result<Pattern> {
        Pattern::new(text, Pattern::parse_regex, budget)
    }

    fn new(text: &str, parser: fn(&str) -> Result<Hir>, budget: &mut Budget) -> Result<Pattern> {
        check_length(text)?;
        Pattern::compile(
            parser(text)?,
            Source {
                text: text.into(),
                parser,
            },
            budget,
        )
    }

    fn parse_wildcard(text: &str) -> Result<Hir> {
        let mut chars = text.chars();
        let mut parts = Vec::new();
        while let Some(c) = chars.next() {
            parts.push(match c {
                '*' => any_string(),
                '?' => Hir::dot(Dot::AnyChar),
                '\\' => literal(chars.next().unwrap_or(c)),
                _ => literal(c),
            });
        }
        Ok(Hir::concat(parts))
    }

    fn parse_regex(text: &str) -> Result<Hir> {
        let mut parser = Parser {
            chars: text.chars().peekable(),
            numbers: 0,
        };
        let parsed = parser
            .alternation(0)
            .and_then(|hir| match parser.chars.next() {
                None => Ok(hir),
                Some(_) => Err("unmatched ')'"),
            });
        let fail = |problem| {
            invalid(format!(
                "invalid regular expression: {problem} in \"{text}\""
            ))
        };
        parsed.map_err(fail)
    }

    /// The pattern with each literal part replaced; `None` if that gives `known`, or is too complex.
    pub fn rewritten(
        &self,
        rewrite: &dyn Fn(&str) -> String,
        known: &Pattern,
        budget: &mut Budget,
    ) -> Option<Pattern> {
        let parse = |it: &Source| (it.parser)(&it.text).ok();
        let hir = map_literals(&parse(&self.source)?, rewrite);
        if hir == parse(&known.source)? {
            return None;
        }
        let pattern = Pattern::compile(hir, self.source.clone(), budget).ok()?;
        budget.pattern_bytes += pattern.prefix.len();
        (budget.pattern_bytes <= QUERY_AUTOMATA_BYTES_MAX).then_some(pattern)
    }

    /// A key that is the same for clones, and differs for live patterns that match differently.
    pub fn identity(&self) -> [usize; 2] {
        let rest = match &self.rest {
            Rest::Nothing => 0,
            Rest::Anything => 1,
            Rest::Matching { regex, .. } => Arc::as_ptr(regex).addr(),
        };
        [self.prefix.as_ptr().addr(), rest]
    }

    /// A range of terms that contains every matching term.
    pub fn candidates(&self) -> ValueRange {
        // The byte 0xff never occurs in UTF-8, so appending it bounds all terms with the prefix.
        let last = if matches!(self.rest, Rest::Nothing) {
            0
        } else {
            0xff
        };
        ValueRange {
            start: self.prefix.to_vec(),
            end: Some([&self.prefix[..], &[last]].concat()),
        }
    }

    /// The worst-case work of [`Pattern::matches`], in which every byte visits every state.
    pub fn work(&self, term: &[u8]) -> usize {
        match self.rest {
            Rest::Matching { bytes, .. } if term.starts_with(&self.prefix) => {
                (1 + term.len()) * (1 + bytes / 512)
            }
            _ => 1 + term.len() / 64,
        }
    }

    pub fn matches(&self, term: &[u8]) -> bool {
        term.strip_prefix(&self.prefix[..])
            .is_some_and(|rest| match &self.rest {
                Rest::Nothing => rest.is_empty(),
                Rest::Anything => true,
                Rest::Matching { regex, .. } => regex.is_match(rest),
            })
    }

    fn compile(hir: Hir, source: Source, budget: &mut Budget) -> Result<Pattern> {
        let mut parts = match hir.kind() {
            HirKind::Concat(parts) => parts.clone(),
            _ => vec![hir],
        };
        let mut prefix = Arc::default();
        if let HirKind::Literal(literal) = parts[0].kind() {
            prefix = Arc::from(&*literal.0);
            parts.remove(0);
        }
        if parts.is_empty() || parts == [any_string()] {
            let rest = if parts.is_empty() {
                Rest::Nothing
            } else {
                Rest::Anything
            };
            return Ok(Pattern {
                prefix,
                rest,
                source,
            });
        }
        parts.insert(0, Hir::look(Look::Start));
        parts.push(Hir::look(Look::End));
        let config = Regex::config()
            .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
            .hybrid_cache_capacity(AUTOMATON_BYTES_MAX)
            .onepass(false)
            .backtrack(false);
        let regex = Regex::builder()
            .configure(config)
            .build_from_hir(&Hir::concat(parts));
        let regex =
            regex.map_err(|_| invalid("the wildcard or regular expression is too complex"))?;
        let bytes = regex.memory_usage();
        budget.pattern_bytes += bytes;
        if budget.pattern_bytes > QUERY_AUTOMATA_BYTES_MAX {
            return Err(invalid(
                "the query's wildcards and regular expressions are too complex",
            ));
        }
        Ok(Pattern {
            source,
            prefix,
            rest: Rest::Matching {
                regex: Arc::new(regex),
                bytes,
            },
        })
    }
}

fn map_literals(hir: &Hir, rewrite: &dyn Fn(&str) -> String) -> Hir {
    let map = |it| map_literals(it, rewrite);
    match hir.kind() {
        HirKind::Literal(it) => Hir::literal(rewrite(&String::from_utf8_lossy(&it.0)).into_bytes()),
        HirKind::Repetition(it) => Hir::repetition(it.with(map(&it.sub))),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(map).collect()),
        HirKind::Alternation(branches) => Hir::alternation(branches.iter().map(map).collect()),
        _ => hir.clone(),
    }
}

fn check_length(text: &str) -> Result<()> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(invalid(format!(
            "a pattern cannot be longer than {PATTERN_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

fn literal(c: char) -> Hir {
    Hir::literal(c.encode_utf8(&mut [0; 4]).as_bytes())
}

fn repeat(hir: Hir, min: u32, max: Option<u32>) -> Hir {
    Hir::repetition(Repetition {
        min,
        max,
        greedy: true,
        sub: Box::new(hir),
    })
}

fn any_string() -> Hir {
    repeat(Hir::dot(Dot::AnyChar), 0, None)
}

fn class(ranges: &[(char, char)]) -> ClassUnicode {
    ClassUnicode::new(
        ranges
            .iter()
            .map(|(first, last)| ClassUnicodeRange::new(*first, *last)),
    )
}

/// The class that `\d`, `\s`, `\w` or their upper-case negations stand for.
fn escaped_class(letter: char) -> Option<ClassUnicode> {
    let mut class = match letter.to_ascii_lowercase() {
        'd' => class(&[('0', '9')]),
        's' => class(&[(' ', ' '), ('\t', '\n'), ('\r', '\r')]),
        'w' => class(&[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')]),
        _ => return None,
    };
    if letter.is_ascii_uppercase() {
        class.negate();
    }
    Some(class)
}

impl Parser<'_> {
    fn eat(&mut self, c: char) -> bool {
        self.chars.next_if_eq(&c).is_some()
    }

    fn next(&mut self) -> Parsed<char> {
        self.chars.next().ok_or("unexpected end")
    }

    fn until(&mut self, end: char) -> Parsed<String> {
        let mut text = String::new();
        while !self.eat(end) {
            text.push(self.next()?);
        }
        Ok(text)
    }

    fn alternation(&mut self, depth: usize) -> Parsed<Hir> {
        if depth > NESTING_MAX {
            return Err("too deep nesting");
        }
        let mut branches = Vec::new();
        loop {
            let mut parts = Vec::new();
            while let Some(c) = self.chars.next_if(|c| !matches!(c, '|' | ')')) {
                let atom = self.atom(c, depth)?;
                parts.push(self.repetitions(atom)?);
            }
            branches.push(Hir::concat(parts));
            if !self.eat('|') {
                return Ok(Hir::alternation(branches));
            }
        }
    }

    fn repetitions(&mut self, mut hir: Hir) -> Parsed<Hir> {
        // Each repetition operator adds a level of nesting, so only a few may follow each other.
        for _ in 0..4 {
            let (min, max) = match self.chars.next_if(|c| matches!(c, '?' | '*' | '+' | '{')) {
                None => return Ok(hir),
                Some('?') => (0, Some(1)),
                Some('*') => (0, None),
                Some('+') => (1, None),
                Some(_) => {
                    let bounds = self.until('}')?;
                    let (min, max) = bounds.split_once(',').unwrap_or((&bounds, &bounds));
                    let number = |text: &str| text.parse::<u32>().map_err(|_| "invalid repetition");
                    (
                        number(min)?,
                        (!max.is_empty()).then(|| number(max)).transpose()?,
                    )
                }
            };
            if max.is_some_and(|max| max < min) {
                return Err("invalid repetition");
            }
            hir = repeat(hir, min, max);
        }
        Err("too many consecutive repetitions")
    }

    fn atom(&mut self, first: char, depth: usize) -> Parsed<Hir> {
        Ok(match first {
            '.' => Hir::dot(Dot::AnyChar),
            '@' => any_string(),
            '#' => Hir::fail(),
            '"' => Hir::literal(self.until('"')?.into_bytes()),
            '[' => Hir::class(Class::Unicode(self.class()?)),
            '<' => self.interval()?,
            '~' => return Err("the complement operator '~' is not supported"),
            '&' => return Err("the intersection operator '&' is not supported"),
            '(' => {
                let inner = self.alternation(depth + 1)?;
                self.eat(')').then_some(inner).ok_or("missing ')'")?
            }
            '\\' => {
                let c = self.next()?;
                escaped_class(c)
                    .map_or_else(|| literal(c), |class| Hir::class(Class::Unicode(class)))
            }
            _ => literal(first),
        })
    }

    fn class(&mut self) -> Parsed<ClassUnicode> {
        let is_negated = self.eat('^');
        let mut ranges = Vec::new();
        while ranges.is_empty() || !self.eat(']') {
            let is_escaped = self.eat('\\');
            let first = self.next()?;
            if is_escaped && let Some(class) = escaped_class(first) {
                ranges.extend(class.iter().map(|range| (range.start(), range.end())));
                continue;
            }
            let mut last = first;
            if self.eat('-') {
                self.eat('\\');
                last = self.next()?;
            }
            if last < first {
                return Err("invalid range");
            }
            ranges.push((first, last));
        }
        let mut class = class(&ranges);
        if is_negated {
            class.negate();
        }
        Ok(class)
    }

    /// Parses a numeric interval such as `<1-100>`. If both bounds have the same number of digits,
    /// a match must have that width; otherwise any number of leading zeros is accepted.
    fn interval(&mut self) -> Parsed<Hir> {
        let text = self.until('>')?;
        let (first, last) = text.split_once('-').ok_or("invalid interval")?;
        let number = |text: &str| text.parse::<u32>().map_err(|_| "invalid interval");
        let (a, b) = (number(first)?, number(last)?);
        self.numbers += u64::from(a.abs_diff(b));
        if self.numbers > INTERVAL_MAX || text.len() > 32 {
            return Err("too large intervals");
        }
        let width = if first.len() == last.len() {
            first.len()
        } else {
            0
        };
        let numbers =
            (a.min(b)..=a.max(b)).map(|it| Hir::literal(format!("{it:0width$}").into_bytes()));
        let zeros = repeat(literal('0'), 0, (width > 0).then_some(0));
        Ok(Hir::concat(vec![
            zeros,
            Hir::alternation(numbers.collect()),
        ]))
    }
}
