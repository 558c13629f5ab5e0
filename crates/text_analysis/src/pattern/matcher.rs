//! Finds the matches of a pattern by backtracking, within a budget.

use std::ops::{ControlFlow, Range};

use fancy_regex::Assertion;
use regex_syntax::hir::ClassUnicode;

use super::compile::{Instruction, Pattern};
use crate::budget::Budget;

/// Bounds the memory for backtracking. It suffices for a repetition over the longest term.
const TRAIL_MAX: usize = 1 << 18;

pub(crate) struct Matcher<'a> {
    pattern: &'a Pattern,
    text: &'a str,
    budget: &'a Budget,
    /// The next match starts at this offset or later.
    start: usize,
    slots: Vec<Option<usize>>,
    trail: Vec<Undo>,
}

/// What to do when the current attempt fails.
enum Undo {
    Retry { address: usize, at: usize },
    Restore { slot: usize, value: Option<usize> },
}

impl<'a> Matcher<'a> {
    pub fn new(pattern: &'a Pattern, text: &'a str, budget: &'a Budget) -> Matcher<'a> {
        Matcher {
            pattern,
            text,
            budget,
            start: 0,
            slots: vec![None; pattern.slots],
            trail: Vec::new(),
        }
    }

    /// Breaks if a limit is exceeded.
    pub fn next_match(&mut self) -> ControlFlow<(), Option<Range<usize>>> {
        self.budget.charge(self.slots.len())?;
        self.slots.fill(None);
        self.trail.clear();
        for start in self.start..=self.text.len() {
            if self.text.is_char_boundary(start)
                && let Some(end) = self.run(0, start)?
            {
                self.slots[..2].copy_from_slice(&[Some(start), Some(end)]);
                self.start = end.max(start + 1);
                return ControlFlow::Continue(Some(start..end));
            }
        }
        ControlFlow::Continue(None)
    }

    /// A group of the last match; empty if it did not take part.
    pub fn group(&self, number: usize) -> Range<usize> {
        self.captured(number).unwrap_or_default()
    }

    fn captured(&self, group: usize) -> Option<Range<usize>> {
        let (start, end) = (self.slots[2 * group]?, self.slots[2 * group + 1]?);
        (start <= end).then_some(start..end)
    }

    /// Returns the offset at which `Accept` is reached. The parser limits the depth of recursion.
    fn run(&mut self, mut address: usize, mut at: usize) -> ControlFlow<(), Option<usize>> {
        let base = self.trail.len();
        loop {
            self.budget.charge(1)?;
            if self.trail.len() >= TRAIL_MAX {
                self.budget.note_exceeded();
                return ControlFlow::Break(());
            }
            if let Instruction::Accept = self.pattern.program[address] {
                self.budget.charge(self.trail.len() - base)?;
                self.trail
                    .extract_if(base.., |it| matches!(it, Undo::Retry { .. }))
                    .for_each(drop);
                return ControlFlow::Continue(Some(at));
            }
            match self.step(address, at)?.or_else(|| self.backtrack(base)) {
                Some(next) => (address, at) = next,
                None => return ControlFlow::Continue(None),
            }
        }
    }

    /// Returns the next address and offset, unless the instruction fails.
    fn step(&mut self, address: usize, at: usize) -> ControlFlow<(), Option<(usize, usize)>> {
        let (before, after) = self.text.split_at(at);
        let next = address + 1;
        ControlFlow::Continue(match self.pattern.program[address] {
            Instruction::Char {
                ref class,
                is_backward: false,
            } => width_in(class, after.chars().next()).map(|width| (next, at + width)),
            Instruction::Char { ref class, .. } => {
                width_in(class, before.chars().next_back()).map(|width| (next, at - width))
            }
            Instruction::Assert(assertion) => holds(assertion, before, after).then_some((next, at)),
            Instruction::Split(first, address) => {
                self.trail.push(Undo::Retry { address, at });
                Some((first, at))
            }
            Instruction::Jump(target) => Some((target, at)),
            Instruction::Save(slot) => {
                let value = self.slots[slot].replace(at);
                self.trail.push(Undo::Restore { slot, value });
                Some((next, at))
            }
            Instruction::Loop { slot, .. } if self.slots[slot] == Some(at) => Some((next, at)),
            Instruction::Loop { start, .. } => Some((start, at)),
            Instruction::BackReference {
                group,
                ignores_case,
            } => {
                self.budget.charge(self.group(group).len())?;
                self.captured(group).and_then(|range| {
                    let (found, wanted) = (after.get(..range.len())?, &self.text[range]);
                    let is_same =
                        found == wanted || (ignores_case && found.eq_ignore_ascii_case(wanted));
                    is_same.then_some((next, at + found.len()))
                })
            }
            Instruction::Atomic {
                end,
                consumes,
                is_negated,
            } => {
                let reached = self.run(next, at)?;
                (reached.is_some() != is_negated)
                    .then_some((end, reached.filter(|_| consumes).unwrap_or(at)))
            }
            Instruction::Accept => unreachable!("`run` stops before it"),
        })
    }

    fn backtrack(&mut self, base: usize) -> Option<(usize, usize)> {
        while self.trail.len() > base {
            match self.trail.pop()? {
                Undo::Retry { address, at } => return Some((address, at)),
                Undo::Restore { slot, value } => self.slots[slot] = value,
            }
        }
        None
    }
}

/// The length of `c`, if it is in `class`.
fn width_in(class: &ClassUnicode, c: Option<char>) -> Option<usize> {
    let (c, ranges) = (c?, class.ranges());
    let range = ranges.get(ranges.partition_point(|it| it.end() < c))?;
    (range.start() <= c).then_some(c.len_utf8())
}

fn holds(assertion: Assertion, before: &str, after: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let (follows_word, precedes_word) =
        (|| before.ends_with(is_word), || after.starts_with(is_word));
    match assertion {
        Assertion::StartText => before.is_empty(),
        Assertion::EndText => after.is_empty(),
        Assertion::EndTextIgnoreTrailingNewlines { .. } => matches!(after, "" | "\n" | "\r\n"),
        Assertion::StartLine { .. } | Assertion::StartLineOniguruma { .. } => {
            before.is_empty() || before.ends_with('\n')
        }
        Assertion::EndLine { .. } => after.is_empty() || after.starts_with(['\r', '\n']),
        Assertion::WordBoundary => follows_word() != precedes_word(),
        Assertion::NotWordBoundary => follows_word() == precedes_word(),
        Assertion::LeftWordBoundary => !follows_word() && precedes_word(),
        Assertion::RightWordBoundary => follows_word() && !precedes_word(),
        Assertion::LeftWordHalfBoundary => !follows_word(),
        Assertion::RightWordHalfBoundary => !precedes_word(),
    }
}
