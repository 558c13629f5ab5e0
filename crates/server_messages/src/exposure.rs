//! The ways in which a member's ports are open to other machines. The startup warnings and
//! `cstore doctor` both report them.

use serde::{Deserialize, Serialize};

/// A port that listens beyond loopback and lacks a protection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposure {
    /// The consequence, with the port's address.
    pub problem: String,
    /// The settings that add the protection.
    pub remedy: String,
    /// Whether the port gives access to the data without any credentials.
    pub is_critical: bool,
}
