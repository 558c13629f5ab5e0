//! Decides whether this member is *unhealthy*: clearly and persistently slower than other voters
//! that form a quorum without it. It has no I/O, clock or randomness; `workers/health_check.rs`
//! calls [`Monitor::tick`] on the core thread, which waits for no disk.
//!
//! 1. `signals` times the waits for work that is the same on all members: ticks, WAL writes, apply
//!    and a read probe. An unfinished wait counts with its age, so a hang needs no rule of its own.
//! 2. A member that sees long waits is *suspicious*. Only then do members exchange a `report` and
//!    probe each `link`, so a healthy cluster sends nothing.
//! 3. `comparison` looks for *fast voters*, which wait far less. A member without a recent
//!    report is never one. Each member judges only itself.
//! 4. `monitor` adds the hysteresis, and `handover` moves the leadership.
//!
//! Safety does not depend on any of this. A wrong verdict costs an election, and every rule prefers
//! missing a fault to that. A constant link delay, a saturated link and a single bad link are not
//! detected, because distance or load would look the same.

mod comparison;
mod handover;
mod link;
mod losses;
mod monitor;
mod probe;
mod report;
mod signals;
mod window;

#[cfg(test)]
mod tests;

pub(crate) use handover::Step;
pub(crate) use monitor::{Action, Inbox, Monitor};
pub use report::HealthCause;
pub(crate) use signals::{Follower, Leadership, Observation};
pub(crate) use window::Progress;
