//! What a server is told when it starts. Checked by who makes it; the server takes it as it is.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use node::MemoryBudget;

use crate::program_log::LogFile;

/// What the server tells clients of this member, and how much it may take.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The node's directory: what sorts and groups spill goes there, and its free disk space is
    /// shown.
    pub data_dir: PathBuf,
    /// The address that clients' connections are accepted on.
    pub listen: SocketAddr,
    /// The client address that drivers are told, `host:port`.
    pub advertise: String,
    /// The peer address that operators are shown, `host:port`.
    pub peer_advertise: String,
    /// The address of health and metrics that operators are shown, `host:port`.
    pub admin_advertise: String,
    /// How clients' connections are encrypted; `None`: none is.
    pub encryption: Option<tls::Encryption>,
    /// The replica-set name that drivers see.
    pub replica_set: String,
    /// Whether the fail points of drivers' test suites are offered.
    pub enable_test_commands: bool,
    /// Client connections open at once; further ones are closed.
    pub connections_max: usize,
    /// The node's shortest election timeout, as clients are told.
    pub election_timeout_ms: u64,
    /// The node's time between heartbeats, as clients are told.
    pub heartbeat_ms: u64,
    /// The node's memory; messages, queries and cursors have their shares of it.
    pub memory: MemoryBudget,
    /// Whether all transactions are as if they had run one after the other, not only those that ask
    /// for it.
    pub strict_transactions: bool,
    /// Whether clients must log in, and may do only what their roles say.
    pub auth: bool,
    /// Where logins, refusals, and changes of users, roles and members are noted, a line of JSON each.
    pub audit_log: Option<Arc<LogFile>>,
    /// What whoever asks the admin port for more than the member's health has to show.
    pub admin_token: Option<String>,
    /// Whether the admin port serves only the health routes without TLS.
    pub admin_require_tls: bool,
    /// Milliseconds beyond which an operation is logged as slow; negative: every one.
    pub slow_ms: i32,
    /// Time between two looks for documents that expire.
    pub ttl_period: Duration,
    /// Present if the process was started as mongod.
    pub mongod: Option<Arc<crate::MongodSettings>>,
}
