//! Runs a chain of character filters, a tokenizer and token filters.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use crate::budget::Budget;
use crate::built_in::BuiltIn;
use crate::char_filter::{CharFilter, Filtered};
use crate::filter::{Edit, Filter, Stage, finish, push};
use crate::token::{Sink, Token};
use crate::tokenizer::Tokenizer;
use crate::{folding, normalization};

/// Turns text into tokens. Cloning is cheap. The default is `lucene.standard`.
#[derive(Debug, Clone)]
pub struct Analyzer(Kind);

#[derive(Debug, Clone)]
enum Kind {
    BuiltIn(&'static BuiltIn),
    Custom(Arc<Custom>),
}

#[derive(Debug)]
struct Custom {
    char_filters: Vec<CharFilter>,
    tokenizer: Tokenizer,
    filters: Vec<Filter>,
}

impl Default for Analyzer {
    fn default() -> Analyzer {
        Analyzer::named("lucene.standard").expect("it is built in")
    }
}

impl Analyzer {
    /// A built-in analyzer, such as `lucene.french`.
    pub fn named(name: &str) -> Option<Analyzer> {
        BuiltIn::named(name.strip_prefix("lucene.")?).map(|it| Analyzer(Kind::BuiltIn(it)))
    }

    /// A custom analyzer. Analysis recurses once for each token filter, so the caller limits their
    /// number.
    pub fn custom(
        char_filters: Vec<CharFilter>,
        tokenizer: Tokenizer,
        filters: Vec<Filter>,
    ) -> Analyzer {
        Analyzer(Kind::Custom(Arc::new(Custom {
            char_filters,
            tokenizer,
            filters,
        })))
    }

    /// Whether the tokenizer makes one token of the whole text. Filters can still change it.
    pub fn is_keyword(&self) -> bool {
        let tokenizer = match &self.0 {
            Kind::BuiltIn(chain) => &chain.tokenizer,
            Kind::Custom(chain) => &chain.tokenizer,
        };
        matches!(tokenizer, Tokenizer::Keyword)
    }

    /// Whether terms are converted to lower case.
    pub fn lowercases(&self) -> bool {
        match &self.0 {
            Kind::BuiltIn(chain) => chain.lowercases(),
            Kind::Custom(chain) => {
                let lowercases =
                    |it: &Filter| matches!(it, Filter::Edit(Edit::Lowercase | Edit::IcuFolding));
                chain.filters.iter().any(lowercases)
                    || chain
                        .char_filters
                        .iter()
                        .any(|it| matches!(it, CharFilter::IcuNormalize))
            }
        }
    }

    /// A key that is the same for clones, and differs for other live analyzers.
    pub fn identity(&self) -> usize {
        match &self.0 {
            Kind::BuiltIn(chain) => std::ptr::from_ref(*chain).addr(),
            Kind::Custom(chain) => Arc::as_ptr(chain).addr(),
        }
    }

    /// Applies the character filters, and the token filters that only replace letters, to a part of a
    /// term. The result is empty if the budget is exceeded.
    pub fn normalize(&self, text: &str, budget: &Budget) -> String {
        match &self.0 {
            Kind::BuiltIn(chain) => normalization::built_in(&chain.name, text),
            Kind::Custom(chain) => budget
                .for_text(text, || chain.normalize(text, budget))
                .continue_value()
                .unwrap_or_default(),
        }
    }

    /// Whether the output has overlapping alternatives, such as n-grams, instead of a sequence of
    /// words. Atlas Search allows no such analyzer for autocomplete and synonyms.
    pub fn is_graph(&self) -> bool {
        let Kind::Custom(chain) = &self.0 else {
            return false;
        };
        let overlaps = |it: &Filter| {
            matches!(
                it,
                Filter::Grams { .. } | Filter::Shingle(_) | Filter::Soundex { .. }
            )
        };
        matches!(chain.tokenizer, Tokenizer::Grams(_)) || chain.filters.iter().any(overlaps)
    }

    /// Whether a token that contains others is their concatenation.
    pub fn concatenates(&self) -> bool {
        let splits = |it: &Filter| matches!(it, Filter::WordDelimiter(_));
        matches!(&self.0, Kind::Custom(chain) if chain.filters.iter().any(splits))
            && !self.is_graph()
    }

    /// Like [`Self::analyze_within`], with a budget for this text alone.
    #[inline]
    pub fn analyze(&self, text: &str, sink: Sink<'_>) {
        self.analyze_within(text, &Budget::default(), sink);
    }

    /// Passes the tokens of `text` to `sink`. A custom analyzer skips the rest of the text once it
    /// has used the text's share of `budget`.
    #[inline]
    pub fn analyze_within(&self, text: &str, budget: &Budget, sink: Sink<'_>) {
        let _ = match &self.0 {
            Kind::BuiltIn(chain) => chain.analyze(text, sink),
            Kind::Custom(chain) => budget.for_text(text, || chain.analyze(text, budget, sink)),
        };
    }
}

impl Custom {
    fn normalize(&self, text: &str, budget: &Budget) -> ControlFlow<(), String> {
        let mut term = Filtered::new(text, &self.char_filters, budget)?
            .text
            .into_owned();
        for filter in &self.filters {
            budget.charge_term(&term, 4)?;
            match filter {
                Filter::Edit(edit @ (Edit::Lowercase | Edit::IcuFolding | Edit::Normalize(_))) => {
                    edit.apply(&mut term);
                }
                Filter::AsciiFolding { .. } => {
                    folding::push_ascii(&std::mem::take(&mut term), &mut term)
                }
                _ => {}
            }
        }
        ControlFlow::Continue(term)
    }

    fn analyze(&self, text: &str, budget: &Budget, sink: Sink<'_>) -> ControlFlow<()> {
        budget.charge(text.len() + 8 * (self.char_filters.len() + self.filters.len()))?;
        let filtered = Filtered::new(text, &self.char_filters, budget)?;
        let sink: Sink<'_> = &mut |token| {
            sink(Token {
                source: filtered.source(token.source),
                ..token
            })
        };
        let mut stages: Vec<_> = self.filters.iter().map(Stage::new).collect();
        let mut count = 0;
        let emit: &mut dyn FnMut(Range<usize>) -> _ = &mut |source| {
            let token = Token {
                term: &filtered.text[source.clone()],
                position: count,
                source,
            };
            count += 1;
            push(&mut stages, token, false, budget, sink)
        };
        self.tokenizer.split(&filtered.text, budget, emit)?;
        finish(&mut stages, count, filtered.text.len(), budget, sink)
    }
}
