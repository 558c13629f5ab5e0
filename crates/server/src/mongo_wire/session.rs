//! The per-connection state that commands can access.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use database::ClientId;

use super::encryption::TlsClient;
use crate::diagnostics::operation::Operation;
use crate::limits::LARGE_MESSAGE_AWAIT_MAX;
use crate::security::Login;

/// The state of one client connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub id: i64,
    pub peer: SocketAddr,
    /// Whether the client sent `helloOk: true`, and so does not depend on "not master" in error
    /// messages.
    pub hello_ok: AtomicBool,
    /// Whether the client gives up if its first topology scan finds no primary.
    pub looks_once: AtomicBool,
    /// Whether the current message is large enough to count against the shared memory budget.
    pub has_large_message: AtomicBool,
    /// The connection's running command and identity.
    pub operation: Arc<Operation>,
    /// Present on an encrypted connection.
    pub tls: Option<TlsClient>,
}

impl Session {
    /// The authenticated user.
    pub(crate) fn login(&self) -> Option<Arc<Login>> {
        self.operation.identity.login()
    }

    /// How long the current command may wait for a change: `requested`, but capped for a large
    /// message, which holds shared memory during the wait.
    pub(crate) fn await_time(&self, requested: Duration) -> Duration {
        if self.has_large_message.load(Ordering::Relaxed) {
            requested.min(LARGE_MESSAGE_AWAIT_MAX)
        } else {
            requested
        }
    }

    /// The client that this connection's resources are charged to.
    pub(crate) fn client_id(&self) -> ClientId {
        self.operation.identity.client_id()
    }
}
