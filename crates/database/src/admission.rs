//! The two ways in which an operation waits for a limited resource, both in arrival order.
//!
//! An operation that can be suspended waits for [`permits`]. A query cannot be suspended in the
//! middle of a stage, so it blocks its thread for one of the [`leases`].

pub(crate) mod leases;
pub(crate) mod permits;
