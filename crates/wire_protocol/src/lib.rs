//! The MongoDB wire protocol as both of its ends see it: frames, compression, error codes and
//! SCRAM.
//!
//! Knows nothing of what a command means.
#![forbid(unsafe_code)]

mod code;
pub mod compression;
pub mod frame;
pub mod scram;

pub use code::Code;
