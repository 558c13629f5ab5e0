//! The MongoDB wire protocol for clients and servers: frames, compression, error codes and SCRAM.
//!
//! Command semantics are out of scope.
#![forbid(unsafe_code)]

pub mod compression;
pub mod frame;
pub mod scram;

pub use error_codes::Code;
