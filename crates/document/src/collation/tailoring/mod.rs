//! Sort keys for the collations that have a [supplement](super::supplement).
//!
//! ICU4X cannot compile rules at run time, and replacing letters in the text before it sees them
//! costs several times the time and space. So this module takes only the weights from ICU4X (`base`),
//! changes them (`rules`), finds those of a text (`table`) and writes its key (`key`), as the Unicode
//! Collation Algorithm describes (UTS #10).

mod base;
mod contractions;
mod element;
mod key;
mod rules;
mod table;
#[cfg(test)]
mod tests;

pub(super) use base::Base;
pub(super) use key::{CaseFirst, KeyOptions};
pub(super) use rules::{Changes, Rule, Rules};
pub(super) use table::Table;
