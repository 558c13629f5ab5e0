//! Capped collections: tailable cursors and conversion. Eviction is done by the state machine.

mod conversion;
mod full_disk;
mod tail;

pub use conversion::{clone_as_capped, convert_to_capped};
pub(crate) use full_disk::evict_if_disk_is_full;
pub use tail::CappedTail;
