//! Joins consecutive tokens into shingles. A removed token appears as `_` in a shingle.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range, RangeInclusive};

use crate::budget::Budget;
use crate::token::{Sink, Token};

type Sizes = RangeInclusive<usize>;

/// The tokens whose shingles are not complete yet.
#[derive(Default)]
pub(super) struct Window {
    /// Terms and their sources. A removed token has no term.
    tokens: VecDeque<(Option<String>, Range<usize>)>,
    next_input_position: u32,
    next_output_position: u32,
    shingle: String,
}

impl Window {
    pub fn push(
        &mut self,
        token: Token<'_>,
        sizes: &Sizes,
        budget: &Budget,
        sink: Sink<'_>,
    ) -> ControlFlow<()> {
        self.fill_gap(token.position, token.source.start, sizes);
        self.tokens
            .push_back((Some(token.term.to_owned()), token.source));
        while self.tokens.len() >= *sizes.end() {
            self.emit_first(sizes, budget, sink)?;
        }
        ControlFlow::Continue(())
    }

    pub fn finish(
        &mut self,
        position: u32,
        offset: usize,
        sizes: &Sizes,
        budget: &Budget,
        sink: Sink<'_>,
    ) -> ControlFlow<()> {
        self.fill_gap(position, offset, sizes);
        while !self.tokens.is_empty() {
            self.emit_first(sizes, budget, sink)?;
        }
        ControlFlow::Continue(())
    }

    fn fill_gap(&mut self, position: u32, offset: usize, sizes: &Sizes) {
        let removed = (self.next_input_position..position).take(sizes.end() - 1);
        self.tokens.extend(removed.map(|_| (None, offset..offset)));
        self.next_input_position = position + 1;
    }

    /// Emits and removes the first token, with the shingles that start there.
    fn emit_first(&mut self, sizes: &Sizes, budget: &Budget, sink: Sink<'_>) -> ControlFlow<()> {
        let start = self.tokens[0].1.start;
        let position = self.next_output_position;
        let mut has_term = false;
        self.shingle.clear();
        for (size, (term, source)) in (1..=*sizes.end()).zip(&self.tokens) {
            has_term |= term.is_some();
            self.shingle.push_str(term.as_deref().unwrap_or("_"));
            if has_term && (size == 1 || sizes.contains(&size)) {
                self.next_output_position = position + 1;
                sink(Token {
                    term: &self.shingle,
                    position,
                    source: start..source.end.max(start),
                })?;
            }
            self.shingle.push(' ');
        }
        self.tokens.pop_front();
        budget.charge(self.shingle.len())
    }
}
