//! Token filters. Each pushes its output through the rest of the chain at once, so memory does not
//! grow with the number of tokens.

mod delimiters;
mod edit;
mod shingle;
mod soundex;

use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};

use crate::budget::Budget;
use crate::chars::GramSizes;
use crate::folding;
use crate::pattern::Replacement;
use crate::token::{Sink, TERM_BYTES_MAX, Token};
pub use delimiters::Delimiters;
pub use edit::Edit;
use shingle::Window;

/// Bounds the memory with which [`Filter::RemoveDuplicates`] remembers the terms of a position.
const SEEN_BYTES_MAX: usize = 256 << 10;

/// A step after the tokenizer.
#[derive(Debug)]
pub enum Filter {
    /// Changes or removes each term.
    Edit(Edit),
    /// Replaces characters by their ASCII equivalents.
    AsciiFolding {
        /// Whether a changed token is also emitted as it was.
        keeps_original: bool,
    },
    /// Emits the Daitch-Mokotoff Soundex codes of each token.
    Soundex {
        /// Whether the token is emitted too.
        keeps_original: bool,
    },
    /// Emits the n-grams of each token, at its position.
    Grams {
        /// The n-grams to emit.
        sizes: GramSizes,
        /// Whether a token that is too short or too long to be an n-gram is emitted too.
        keeps_original: bool,
    },
    /// Replaces the matches of a regular expression.
    Replace(Replacement),
    /// Adds the sequences of this many tokens; at least 2.
    Shingle(RangeInclusive<usize>),
    /// Splits tokens into their parts.
    WordDelimiter(Delimiters),
    /// Emits each token twice: first as a keyword, which stemmers do not change.
    KeywordRepeat,
    /// Removes repeated terms at one position.
    RemoveDuplicates,
}

/// A filter with its state during the analysis of one text.
pub(crate) struct Stage<'a> {
    filter: &'a Filter,
    term: String,
    /// The number of positions that the filter has inserted.
    inserted: u32,
    window: Window,
    seen: Seen,
}

/// The terms at the current position.
#[derive(Default)]
struct Seen {
    position: u32,
    terms: BTreeSet<String>,
    bytes: usize,
}

impl Stage<'_> {
    pub fn new(filter: &Filter) -> Stage<'_> {
        Stage {
            filter,
            term: String::new(),
            inserted: 0,
            window: Window::default(),
            seen: Seen::default(),
        }
    }
}

/// Passes a token through `stages` to `sink`.
pub(crate) fn push(
    stages: &mut [Stage<'_>],
    token: Token<'_>,
    is_keyword: bool,
    budget: &Budget,
    sink: Sink<'_>,
) -> ControlFlow<()> {
    budget.charge_term(
        token.term,
        stages.first().map_or(1, |it| it.filter.steps_per_byte()),
    )?;
    if token.term.len() > TERM_BYTES_MAX {
        return ControlFlow::Continue(());
    }
    let Some((stage, rest)) = stages.split_first_mut() else {
        return sink(token);
    };
    let mut next = |token: Token<'_>| push(rest, token, is_keyword, budget, sink);
    let term = &mut stage.term;
    term.clear();
    match stage.filter {
        Filter::Edit(Edit::Stem(_)) if is_keyword => next(token)?,
        Filter::Edit(edit) => {
            term.push_str(token.term);
            if edit.apply(term) {
                next(token.with_term(term))?;
            }
        }
        Filter::AsciiFolding { .. } if token.term.is_ascii() => next(token)?,
        Filter::AsciiFolding { keeps_original } => {
            folding::push_ascii(token.term, term);
            next(token.with_term(term))?;
            if *keeps_original && term != token.term {
                next(token)?;
            }
        }
        Filter::Soundex { keeps_original } => {
            if *keeps_original {
                next(token.clone())?;
            }
            for code in soundex::codes(token.term, budget)? {
                next(token.with_term(&code))?;
            }
        }
        Filter::Grams {
            sizes,
            keeps_original,
        } => {
            sizes.each(token.term, |gram| next(token.with_term(&token.term[gram])))?;
            if *keeps_original
                && !(sizes.chars_min..=sizes.chars_max).contains(&token.term.chars().count())
            {
                next(token)?;
            }
        }
        Filter::Replace(replacement) => {
            replacement.apply(token.term, term, budget)?;
            next(token.with_term(term))?;
        }
        Filter::Shingle(sizes) => stage.window.push(token, sizes, budget, &mut next)?,
        Filter::WordDelimiter(delimiters) => {
            let position = token.position + stage.inserted;
            stage.inserted +=
                delimiters.split(Token { position, ..token }, is_keyword, &mut next)?;
        }
        Filter::KeywordRepeat => {
            push(rest, token.clone(), true, budget, sink)?;
            push(rest, token, false, budget, sink)?;
        }
        Filter::RemoveDuplicates if stage.seen.insert(&token) => next(token)?,
        Filter::RemoveDuplicates => {}
    }
    ControlFlow::Continue(())
}

/// Emits the tokens that filters still hold at the end of a text with `positions` and `bytes`.
pub(crate) fn finish(
    mut stages: &mut [Stage<'_>],
    mut positions: u32,
    bytes: usize,
    budget: &Budget,
    sink: Sink<'_>,
) -> ControlFlow<()> {
    while let Some((stage, rest)) = stages.split_first_mut() {
        if let Filter::Shingle(sizes) = stage.filter {
            let mut next = |token: Token<'_>| push(rest, token, false, budget, sink);
            stage
                .window
                .finish(positions, bytes, sizes, budget, &mut next)?;
        }
        positions += stage.inserted;
        stages = rest;
    }
    ControlFlow::Continue(())
}

impl Filter {
    fn steps_per_byte(&self) -> usize {
        match self {
            Filter::Edit(Edit::Stem(_) | Edit::IcuFolding | Edit::Normalize(_))
            | Filter::WordDelimiter(_) => 4,
            _ => 1,
        }
    }
}

impl Seen {
    /// Returns whether the term is new at its position.
    fn insert(&mut self, token: &Token<'_>) -> bool {
        if token.position != self.position || self.bytes > SEEN_BYTES_MAX {
            *self = Seen {
                position: token.position,
                ..Seen::default()
            };
        }
        self.bytes += size_of::<String>() + token.term.len();
        self.terms.insert(token.term.to_owned())
    }
}
