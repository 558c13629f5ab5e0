//! The MongoDB wire protocol as both of its ends see it: frames, compression and error codes.
//!
//! Knows nothing of what a command means.
#![forbid(unsafe_code)]

mod code;
pub mod compression;
pub mod frame;

pub use code::Code;
