//! Opens the client and admin sockets. The node opens the peer socket.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;

use server::ClientListeners;
use socket2::{Domain, Socket, Type};

use super::settings::Settings;

/// Maximum connections waiting to be accepted.
const BACKLOG: i32 = 4_096;

/// The listening sockets of the process. They stay open when the server restarts within the
/// process, as it does to join a replica set.
#[derive(Debug, Default)]
pub(crate) struct Sockets {
    pub tcp: Vec<TcpListener>,
    pub unix: Vec<UnixListener>,
    admin: Option<TcpListener>,
}

/// A socket cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot listen for {whom} on {address}: {source}; if another process uses the port, choose a \
     different one with --{flag}{}", platform::taken_port_hint(.address.port())
)]
pub(crate) struct ListenError {
    whom: &'static str,
    flag: &'static str,
    address: SocketAddr,
    source: io::Error,
}

/// Opens the client socket, unless mongod mode has opened its own, and the admin socket if there is
/// one.
pub(super) fn open(settings: &mut Settings) -> Result<Sockets, ListenError> {
    let listen = |whom, flag, address| {
        bind_tcp(address, false).map_err(|source| ListenError {
            whom,
            flag,
            address,
            source,
        })
    };
    let mut sockets = std::mem::take(&mut settings.sockets);
    if sockets.tcp.is_empty() && sockets.unix.is_empty() {
        sockets
            .tcp
            .push(listen("clients", "listen", settings.server.listen)?);
    }
    if let Some(address) = settings.admin_listen {
        sockets.admin = Some(listen("health and metrics", "admin-listen", address)?);
    }
    Ok(sockets)
}

/// The startup line with the node's addresses, for operators and scripts.
pub(super) fn describe(settings: &Settings) -> String {
    let (version, server) = (env!("CARGO_PKG_VERSION"), &settings.server);
    let mut text = format!("cstore {version} serves clients on {}", server.advertise);
    if !settings.node.peer_listen.is_empty() {
        let (name, peers) = (&server.replica_set, &settings.node.peer_listen);
        text += &format!(" (replica set {name}), members on {peers}");
    }
    if let Some(address) = settings.admin_listen {
        let scheme = if server.admin_require_tls {
            "https"
        } else {
            "http"
        };
        text += &format!(", dashboard on {scheme}://{address}/");
    }
    text
}

/// A non-blocking listening socket. With `is_single_stack`, `::` does not include IPv4.
pub(crate) fn bind_tcp(address: SocketAddr, is_single_stack: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Allow binding while earlier connections are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    if is_single_stack && address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

impl Sockets {
    /// Duplicates the client and admin sockets as tokio listeners. Must be called within a tokio
    /// runtime.
    pub(super) fn for_server(
        &self,
    ) -> io::Result<(ClientListeners, Option<tokio::net::TcpListener>)> {
        let tcp = |listener: &TcpListener| tokio::net::TcpListener::from_std(listener.try_clone()?);
        let mut clients = ClientListeners::default();
        for listener in &self.tcp {
            clients.add_tcp(tcp(listener)?);
        }
        for listener in &self.unix {
            listener.set_nonblocking(true)?;
            clients.add_unix(tokio::net::UnixListener::from_std(listener.try_clone()?)?);
        }
        Ok((clients, self.admin.as_ref().map(tcp).transpose()?))
    }
}
