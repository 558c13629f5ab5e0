//! Regular expressions in Java's syntax.
//!
//! `fancy-regex` parses them, but they run on a small backtracking machine that charges each step
//! to the budget. The libraries do not report their work, and even without backtracking they can
//! take quadratic time to find all matches.

mod compile;
mod matcher;

use std::ops::ControlFlow;

use crate::budget::Budget;
use crate::token::TERM_BYTES_MAX;
pub use compile::{Pattern, PatternError};
pub(crate) use matcher::Matcher;

/// A pattern, and the text that replaces its matches.
#[derive(Debug)]
pub struct Replacement {
    pattern: Pattern,
    pieces: Vec<Piece>,
    replaces_all: bool,
}

#[derive(Debug)]
enum Piece {
    Char(char),
    Group(usize),
}

impl Replacement {
    /// In `template`, `$1` stands for a group, and a backslash escapes the next character.
    pub fn new(
        pattern: Pattern,
        template: &str,
        replaces_all: bool,
    ) -> Result<Replacement, PatternError> {
        if template.len() > compile::SOURCE_BYTES_MAX {
            return Err(PatternError::TooLarge);
        }
        let mut pieces = Vec::new();
        let mut chars = template.chars().peekable();
        while let Some(c) = chars.next() {
            pieces.push(match c {
                '\\' => Piece::Char(chars.next().unwrap_or(c)),
                '$' => {
                    // The number is the longest one that names a group.
                    let mut group = None;
                    while let Some(digit) = chars.peek().and_then(|it| it.to_digit(10))
                        && let longer = 10 * group.unwrap_or(0) + digit as usize
                        && longer <= pattern.groups()
                    {
                        group = Some(longer);
                        chars.next();
                    }
                    Piece::Group(group.ok_or(PatternError::UnknownGroup)?)
                }
                _ => Piece::Char(c),
            });
        }
        Ok(Replacement {
            pattern,
            pieces,
            replaces_all,
        })
    }

    /// Appends the result to `out`. Stops early if it is too long for a term.
    pub(crate) fn apply(&self, text: &str, out: &mut String, budget: &Budget) -> ControlFlow<()> {
        let mut matcher = Matcher::new(&self.pattern, text, budget);
        let mut copied = 0;
        while let Some(found) = matcher.next_match()? {
            budget.charge(self.pieces.len())?;
            out.push_str(&text[copied..found.start]);
            copied = found.end;
            for piece in &self.pieces {
                match piece {
                    _ if out.len() > TERM_BYTES_MAX => return ControlFlow::Continue(()),
                    Piece::Char(c) => out.push(*c),
                    Piece::Group(group) => out.push_str(&text[matcher.group(*group)]),
                }
            }
            if !self.replaces_all {
                break;
            }
        }
        out.push_str(&text[copied..]);
        ControlFlow::Continue(())
    }
}
