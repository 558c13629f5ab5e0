//! Translates the query of `queryString` into other operators.
//!
//! ```text
//! any    = all (["OR"] all)*
//! all    = clause ("AND" clause)*
//! clause = ["NOT" | "-" | "+"] [field ":"] value ["^" number]
//! value  = "(" any ")" | word ["~" [edits]] | '"' phrase '"' ["~" slop] | "/" regex "/"
//!        | ("[" | "{") bound "TO" bound ("]" | "}")
//! ```
//!
//! As in Lucene, a negated clause excludes documents from its whole group, and a clause with `+` is
//! required in it. Words and fields may contain wildcards; a backslash escapes.

use std::ops::Bound;

use super::Budget;
use super::operator::{CasedPattern, Compound, Fuzzy, Operator, OperatorKind, Path, TextMode};
use super::score::Function;
use crate::definition::PATH_BYTES_MAX;
use crate::syntax::{Result, Setting};

const NESTING_MAX: usize = 32;

struct Parser<'a> {
    rest: &'a str,
    setting: &'a Setting<'a>,
    budget: &'a mut Budget,
}

#[derive(Clone, Copy)]
enum Occurrence {
    Optional,
    Required,
    Excluded,
}

pub(super) fn parse(
    setting: &Setting<'_>,
    default_path: &str,
    budget: &mut Budget,
) -> Result<OperatorKind> {
    let query = setting.non_empty_string()?;
    let mut parser = Parser {
        rest: &query,
        setting,
        budget,
    };
    let kind = parser.any(&Path::plain(indexable(default_path)), 0)?;
    if !parser.rest.is_empty() {
        return parser.expected("the end");
    }
    Ok(kind)
}

/// Truncates a path to just above the indexable length, because each clause copies its path. The
/// result is unaffected: any path above the limit matches nothing.
fn indexable(path: &str) -> &str {
    &path[..path.ceil_char_boundary(PATH_BYTES_MAX + 1)]
}

fn unescape(text: &str) -> String {
    let mut chars = text.chars();
    std::iter::from_fn(|| match chars.next()? {
        '\\' => chars.next(),
        c => Some(c),
    })
    .collect()
}

/// The offset of the first unescaped character for which `is_end` holds.
fn find_unescaped(text: &str, is_end: impl Fn(char) -> bool) -> Option<usize> {
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (_, '\\') => drop(chars.next()),
            (offset, c) if is_end(c) => return Some(offset),
            _ => {}
        }
    }
}

fn has_wildcard(word: &str) -> bool {
    find_unescaped(word, |c| c == '*' || c == '?').is_some()
}

impl<'a> Parser<'a> {
    fn expected<T>(&self, what: &str) -> Result<T> {
        let rest = &self.rest[..self.rest.floor_char_boundary(40)];
        Err(self.setting.error(format_args!(
            "cannot be parsed: expected {what} at \"{rest}\""
        )))
    }

    fn eat(&mut self, symbol: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest
            .strip_prefix(symbol)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        let is_next = self.peek_word() == keyword;
        is_next && self.eat(keyword)
    }

    fn peek_word(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        let end = find_unescaped(self.rest, |c| {
            c.is_whitespace() || "()[]{}:\"^~".contains(c)
        });
        &self.rest[..end.unwrap_or(self.rest.len())]
    }

    fn word(&mut self) -> Result<&'a str> {
        let word = self.peek_word();
        if matches!(word, "" | "AND" | "OR" | "NOT" | "&&" | "||") {
            return self.expected("a term");
        }
        self.rest = &self.rest[word.len()..];
        Ok(word)
    }

    fn until(&mut self, end: char) -> Result<&'a str> {
        let Some(length) = find_unescaped(self.rest, |c| c == end) else {
            return self.expected(&format!("a closing {end}"));
        };
        let text = &self.rest[..length];
        self.rest = &self.rest[length + 1..];
        Ok(text)
    }

    /// Parses the number that directly follows a `~` or `^`.
    fn number<T: std::str::FromStr>(&mut self) -> Option<T> {
        let rest = self
            .rest
            .trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let number = self.rest[..self.rest.len() - rest.len()].parse().ok()?;
        self.rest = rest;
        Some(number)
    }

    fn any(&mut self, path: &Path, depth: usize) -> Result<OperatorKind> {
        if depth > NESTING_MAX {
            return Err(self.setting.error(format_args!(
                "is nested more than {NESTING_MAX} levels deep"
            )));
        }
        let mut group = Compound::default();
        loop {
            match self.all(path, depth)? {
                (Occurrence::Optional, clause) => group.should.push(clause),
                (Occurrence::Required, clause) => group.must.push(clause),
                (Occurrence::Excluded, clause) => group.must_not.push(clause),
            }
            let continues = self.keyword("OR") || self.keyword("||");
            if !continues && (self.rest.is_empty() || self.rest.starts_with(')')) {
                return Ok(OperatorKind::Compound(group));
            }
        }
    }

    fn all(&mut self, path: &Path, depth: usize) -> Result<(Occurrence, Operator)> {
        let mut clauses = vec![self.clause(path, depth)?];
        while self.keyword("AND") || self.keyword("&&") {
            clauses.push(self.clause(path, depth)?);
        }
        if clauses.len() == 1 {
            return Ok(clauses.remove(0));
        }
        let mut group = Compound::default();
        for (occurrence, clause) in clauses {
            match occurrence {
                Occurrence::Excluded => group.must_not.push(clause),
                _ => group.must.push(clause),
            }
        }
        Ok((Occurrence::Optional, OperatorKind::Compound(group).into()))
    }

    fn clause(&mut self, path: &Path, depth: usize) -> Result<(Occurrence, Operator)> {
        let occurrence = if self.keyword("NOT") || self.eat("-") || self.eat("!") {
            Occurrence::Excluded
        } else if self.eat("+") {
            Occurrence::Required
        } else {
            Occurrence::Optional
        };
        let word = self.peek_word();
        let kind = match self.rest[word.len()..].strip_prefix(':') {
            Some(rest) if !word.is_empty() && !word.starts_with('/') => {
                self.rest = rest;
                if word == "*" && self.keyword("*") {
                    self.budget.spend_clauses(1)?;
                    OperatorKind::All
                } else if word.contains('*') {
                    let path = Path::wildcard(&unescape(indexable(word)), self.budget)?;
                    self.value(&path, depth)?
                } else {
                    self.value(&Path::plain(indexable(&unescape(word))), depth)?
                }
            }
            _ => self.value(path, depth)?,
        };
        let mut operator = Operator::from(kind);
        if self.eat("^") {
            let factor = self
                .number()
                .map_or_else(|| self.expected("a number"), Ok)?;
            operator.score = Some(Function::boost(factor));
        }
        Ok((occurrence, operator))
    }

    fn value(&mut self, path: &Path, depth: usize) -> Result<OperatorKind> {
        if self.eat("(") {
            let group = self.any(path, depth + 1)?;
            return if self.eat(")") {
                Ok(group)
            } else {
                self.expected("a closing )")
            };
        }
        self.budget.spend_clauses(1)?;
        let paths = || vec![path.clone()];
        let text = |query, mode| OperatorKind::Text {
            queries: vec![unescape(query)],
            synonyms: None,
            paths: paths(),
            mode,
        };
        let pattern = |pattern| OperatorKind::Patterns {
            patterns: vec![pattern],
            paths: paths(),
            allows_analyzed: true,
        };
        if self.eat("\"") {
            let phrase = self.until('"')?;
            let slop = if self.eat("~") {
                self.number()
            } else {
                Some(0)
            };
            let slop = slop.map_or_else(|| self.expected("an integer"), Ok)?;
            return Ok(text(phrase, TextMode::Phrase { slop }));
        }
        if self.eat("/") {
            return Ok(pattern(CasedPattern::regex(self.until('/')?, self.budget)?));
        }
        if self.rest.starts_with(['[', '{']) {
            return self.range(path);
        }
        let word = self.word()?;
        if has_wildcard(word) {
            return Ok(pattern(CasedPattern::wildcard(word, self.budget)?));
        }
        let edits_max = if self.eat("~") {
            self.number().unwrap_or(2)
        } else {
            0
        };
        // Reject an edit distance that `number` could not parse, such as `~0.8`. It would otherwise
        // be read as another search term.
        let has_unread_number = self
            .rest
            .starts_with(|c: char| c.is_ascii_digit() || c == '.');
        if edits_max > 2 || has_unread_number {
            return self.expected("0, 1 or 2 edits");
        }
        let fuzzy = (edits_max > 0).then_some(Fuzzy {
            edits_max,
            ..Fuzzy::DEFAULT
        });
        Ok(text(
            word,
            TextMode::Terms {
                fuzzy,
                needs_all: false,
            },
        ))
    }

    fn range(&mut self, path: &Path) -> Result<OperatorKind> {
        let has_lower = self.eat("[") || !self.eat("{");
        let lower = self.bound()?;
        if !self.keyword("TO") {
            return self.expected("TO");
        }
        let upper = self.bound()?;
        let has_upper = self.eat("]");
        if !has_upper && !self.eat("}") {
            return self.expected("] or }");
        }
        let bound = |term: Option<String>, is_inclusive| match term {
            None => Bound::Unbounded,
            Some(term) if is_inclusive => Bound::Included(term),
            Some(term) => Bound::Excluded(term),
        };
        Ok(OperatorKind::TermRange {
            path: path.clone(),
            lower: bound(lower, has_lower),
            upper: bound(upper, has_upper),
        })
    }

    fn bound(&mut self) -> Result<Option<String>> {
        if self.keyword("*") {
            return Ok(None);
        }
        let term = if self.eat("\"") {
            self.until('"')?
        } else {
            self.word()?
        };
        Ok(Some(unescape(term)))
    }
}
