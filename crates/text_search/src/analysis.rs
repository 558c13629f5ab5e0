//! The parts of the `text_analysis` crate that indexes and queries use.

pub(crate) use text_analysis::{
    Analyzer, Budget as AnalysisBudget, Grams, Sink, Token, Tokenization, first_chars, lowercase,
    push_lowercase,
};
