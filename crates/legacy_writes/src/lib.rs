//! Plans writes below feature level 9, where the log carries statements and every member evaluates
//! them. This code is frozen; it serves rolling upgrades and clusters that are held at such a level.
//!
//! Inserts and statements that list their `_id`s share a command. A statement that needs a search has
//! a command to itself, and is searched once its predecessors are applied. So the statements of a
//! write are sequential without any prediction of their effects.
#![forbid(unsafe_code)]

mod planner;
mod restriction;
mod statement;

pub use planner::{LegacyPlanner, LegacyStep};
