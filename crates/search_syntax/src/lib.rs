//! What the definitions and queries of text and vector search have in common: the reader of their
//! options, their error codes, and `storedSource`.
#![forbid(unsafe_code)]

mod options;
mod stored_source;
#[cfg(test)]
mod tests;

pub use options::{
    NESTING_MAX, NON_NEGATIVE, Options, POSITIVE, Result, Setting, invalid, type_name, unsupported,
};
pub use stored_source::StoredSource;
