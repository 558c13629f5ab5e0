//! Communication with other members: messages, announcements and snapshot transfer.

pub(crate) mod announce;
pub(crate) mod configured;
pub(crate) mod divergence;
pub(crate) mod inbound;
pub(crate) mod member_context;
pub(crate) mod peers;
pub(crate) mod pins;
pub(crate) mod staging;
pub(crate) mod tags;
