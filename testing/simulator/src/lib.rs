//! Whole clusters of production nodes on simulated time, network and disks, in one thread, repeatable bit for bit from a
//! seed; workloads that use them, and checkers that judge what they did.
//!
//! [`history`], [`linearizability`], [`isolation`] and [`replay`] know nothing of the simulation: tests of real processes
//! judge their clients' histories with them too.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod checkers;
pub mod clock;
mod configuration;
pub mod engine;
mod executor;
pub mod faults;
pub mod history;
pub mod isolation;
pub mod linearizability;
pub mod machine;
pub mod network;
pub mod planted;
mod preemption;
pub mod prove;
mod random;
pub mod replay;
pub mod scenario;
pub mod search_model;
pub mod slowness;
mod switches;
pub mod view;
pub mod workload;
pub mod world;

pub use random::Random;
