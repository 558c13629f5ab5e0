//! mongod mode, in which the process is started with mongod's command line. Defines the options
//! that exist only in this mode, and the startup log lines that tools wait for, with mongod's ids
//! and texts.

use std::sync::{Arc, Once};
use std::time::Duration;

use bson::RawDocumentBuf;
use node::{Node, NodeStatus, Notice, Part, Severity};

use crate::program_log::ProgramLog;

const LISTENING_ON: i32 = 23015;
const WAITING_FOR_CONNECTIONS: i32 = 23016;
const STARTUP_COMPLETE: i32 = 8423403;

/// The settings of mongod mode that `cstore serve` does not have.
#[derive(Debug)]
pub struct MongodSettings {
    /// `argv` of `getCmdLineOpts`, without secrets.
    pub argv: Vec<String>,
    /// `parsed` of `getCmdLineOpts`, without secrets.
    pub parsed: RawDocumentBuf,
    /// Whether TLS clients must present a certificate.
    pub requires_client_certificate: bool,
    /// `enableLocalhostAuthBypass`: whether a local client may create the first user.
    pub has_localhost_exception: bool,
    /// `ttlMonitorEnabled`.
    pub is_ttl_enabled: bool,
    /// `--notablescan`.
    pub requires_indexes: bool,
    /// `transactionLifetimeLimitSeconds`, if given.
    pub transaction_lifetime: Option<Duration>,
    /// `maxTransactionLockRequestTimeoutMillis`, if given.
    pub lock_timeout_ms: Option<i32>,
    /// `cursorTimeoutMillis`, if given.
    pub cursor_timeout_ms: Option<i64>,
    /// `--slowOpSampleRate`, from 0 to 1.
    pub slow_sample_rate: f64,
    /// The announcement to log once the server accepts commands.
    pub readiness: Readiness,
}

/// The announcement that the process accepts commands.
#[derive(Debug)]
pub struct Readiness {
    /// The addresses and socket paths that the server listens on.
    pub addresses: Vec<String>,
    /// The client port.
    pub port: u16,
    /// Whether TLS is offered.
    pub has_tls: bool,
    /// Called after the announcement has been logged.
    pub then: fn(),
    /// Ensures that the announcement is made only once per process.
    pub once: Once,
}

impl Readiness {
    /// Logs "Listening on", "Waiting for connections" and "mongod startup complete", on the first
    /// call only.
    fn announce(&self, log: &ProgramLog) {
        self.once.call_once(|| {
            let line = |text| Notice::new(Severity::Info, Part::Network, text);
            for address in &self.addresses {
                let listening = line("Listening on").with("address", address.as_str());
                log.write_event(LISTENING_ON, &listening);
            }
            let waiting = line("Waiting for connections")
                .with("port", u64::from(self.port))
                .with("ssl", if self.has_tls { "on" } else { "off" });
            log.write_event(WAITING_FOR_CONNECTIONS, &waiting);
            let complete = Notice::new(Severity::Info, Part::Control, "mongod startup complete");
            log.write_event(STARTUP_COMPLETE, &complete);
            (self.then)();
        });
    }
}

/// Announces readiness as soon as the node is ready.
pub(crate) async fn announce_when_ready(
    settings: Arc<MongodSettings>,
    node: Node,
    log: Arc<ProgramLog>,
) {
    let (ready, mut is_now_ready) = tokio::sync::watch::channel(false);
    // The topology registered its status callback before this one, so `hello` already reflects the
    // status when readiness is announced.
    node.on_change(Box::new(move |status| {
        if is_ready(status) {
            ready.send_replace(true);
        }
    }));
    if is_now_ready.wait_for(|is_ready| *is_ready).await.is_ok() {
        settings.readiness.announce(&log);
    }
}

/// The member of a one-member cluster is ready once it accepts writes. A member of a larger set is
/// ready immediately, as in mongod. It cannot wait for an election, because scripts start the next
/// member only after this one is ready.
fn is_ready(status: &NodeStatus) -> bool {
    if !status.membership.members.keys().eq([&status.id]) {
        return true;
    }
    // Wait for the first membership change, which records the initial member's addresses and
    // feature level.
    let own = status.member(status.id).unwrap_or_default();
    let is_recorded = status.settled && !own.addresses.client.is_empty();
    // A member with a full disk counts as ready, because an operator has to connect to free space.
    (is_recorded && status.writable) || status.disk_full.is_some()
}
