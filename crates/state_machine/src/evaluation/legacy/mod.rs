//! What the leader can tell about statements without evaluating them, as it must below feature level 9.

pub(super) mod effects;
pub mod field_changes;
