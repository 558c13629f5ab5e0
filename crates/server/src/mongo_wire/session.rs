//! What a command may know of the connection it came on.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use database::ClientId;

use super::encryption::TlsClient;
use crate::diagnostics::operation::Operation;
use crate::security::Login;

/// The state of one client connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub id: i64,
    pub peer: SocketAddr,
    /// The client said `helloOk: true`: it knows a change of the primary by other words than "not
    /// master".
    pub hello_ok: AtomicBool,
    /// The client gives up when its first look at the members finds no primary.
    pub looks_once: AtomicBool,
    /// What it is doing, and for whom.
    pub operation: Arc<Operation>,
    /// Present on an encrypted connection.
    pub tls: Option<TlsClient>,
}

impl Session {
    /// The authenticated user.
    pub(crate) fn login(&self) -> Option<Arc<Login>> {
        self.operation.identity.login()
    }

    /// The client that this connection's resources are charged to.
    pub(crate) fn client_id(&self) -> ClientId {
        self.operation.identity.client_id()
    }
}
