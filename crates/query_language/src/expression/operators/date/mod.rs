//! Date expressions. A date is an instant in milliseconds; a BSON timestamp or an ObjectId is
//! converted to the instant that it contains. The time zone database is built into the program, so
//! all members that run the same version agree.

pub(crate) mod arithmetic;
pub(crate) mod civil;
mod fields;
pub(crate) mod format;
mod free_form;
pub(crate) mod instant;
pub(crate) mod parse;
pub(crate) mod parts;
mod relative;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod zone;

pub(super) use arithmetic::{ADD, DIFF, TRUNC, add, difference, subtract, truncate};
pub(super) use parts::{FROM_PARTS, TO_PARTS, from_parts, to_parts};
pub(super) use text::{FROM_STRING, TO_STRING, from_string, to_string};
