//! The identity and authentication state of one connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use database::{ClientId, Principal};
use parking_lot::Mutex;

use super::privileges::Grants;
use super::restrictions::Endpoints;
use super::users::UserName;
use requests::accounts::scram::Exchange;

/// The authentication state of one connection.
#[derive(Debug)]
pub(crate) struct Identity {
    pub peer: SocketAddr,
    /// The client and server IP addresses, for `authenticationRestrictions`; `None` for a Unix
    /// domain socket.
    pub(super) endpoints: Option<Endpoints>,
    login: Mutex<Option<Arc<Login>>>,
    /// Whether the connection counts against the limits on unauthenticated connections.
    pub(super) is_stranger: AtomicBool,
    pub(super) login_state: Mutex<LoginState>,
    /// The user's cached privileges. The number validates the cache: it is the log index of the
    /// last change of users and roles when the privileges were resolved.
    pub(super) grants: Mutex<Option<(u64, Arc<Grants>)>>,
    pub(super) user_roles: Mutex<Option<UserRoles>>,
}

/// The cached value of `$$USER_ROLES`.
#[derive(Debug)]
pub(super) struct UserRoles {
    /// The cache key: the user's id, and the log index of the last change of users and roles.
    /// `None` if the connection is unauthenticated.
    pub version: Option<([u8; 16], u64)>,
    pub roles: Arc<bson::RawArrayBuf>,
}

/// The authenticated user of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Login {
    pub name: UserName,
    /// The user's id at login, so that a recreated user of the same name must authenticate again.
    pub id: [u8; 16],
}

/// The state of a connection's SASL conversation.
#[derive(Debug, Default)]
pub(super) struct LoginState {
    pub(super) exchange: Option<PendingExchange>,
    pub(super) next_conversation: i32,
}

#[derive(Debug)]
pub(super) struct PendingExchange {
    pub stage: Stage,
    pub database: String,
    pub conversation: i32,
    /// `skipEmptyExchange`: the conversation ends without a final empty message.
    pub skips_empty: bool,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// Waiting for the client's proof.
    Challenged(Exchange),
    /// The proof was verified; waiting for the final empty message.
    Proved(Arc<Login>),
}

impl Identity {
    /// `local` is the server IP address that the client connected to; `None` for a Unix domain
    /// socket.
    pub(crate) fn new(peer: SocketAddr, local: Option<IpAddr>, is_stranger: bool) -> Self {
        let client = peer.ip();
        Identity {
            peer,
            endpoints: local.map(|server| Endpoints { client, server }),
            login: Mutex::default(),
            is_stranger: AtomicBool::new(is_stranger),
            login_state: Mutex::default(),
            grants: Mutex::default(),
            user_roles: Mutex::default(),
        }
    }

    /// The authenticated user.
    pub(crate) fn login(&self) -> Option<Arc<Login>> {
        self.login.lock().clone()
    }

    /// The client that this connection's resources are charged to.
    pub(crate) fn client_id(&self) -> ClientId {
        ClientId {
            address: self.peer.ip(),
            user: self.login.lock().as_ref().map(|login| login.id),
        }
    }

    pub(super) fn log_in(&self, login: Arc<Login>) {
        *self.grants.lock() = None;
        *self.login.lock() = Some(login);
    }

    pub(crate) fn log_out(&self) {
        *self.login_state.lock() = LoginState::default();
        *self.grants.lock() = None;
        *self.login.lock() = None;
    }
}

impl Login {
    /// The user who began a transaction.
    pub(crate) fn of(owner: Option<&Principal>) -> Option<&Login> {
        owner?.downcast_ref()
    }
}
