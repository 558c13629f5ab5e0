//! Applies the writes of command formats 1 to 6, which carry statements instead of results.
//!
//! **Frozen.** Earlier releases have written such entries, and a cluster below feature level 9
//! still does. The entries must replay to the same bytes and errors, known bugs and work limits
//! included. This is the only part of apply that evaluates a filter, an update or a validator.

mod claim;
mod measurements;
mod rules;
mod write;

pub(super) use claim::record_writes;
pub(super) use write::run;
