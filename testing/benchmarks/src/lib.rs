//! What the programs of this crate share: the machine they measure on, its disk, and write probes.
#![cfg(feature = "bench")]
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod disk_watch;
pub mod machine;
pub mod probe;
