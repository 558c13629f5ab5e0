//! Accepts client connections up to the connection limits, and detects clients that disconnect.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use tokio::io::Interest;
use tokio::net::TcpStream;

use super::connection;
use super::rejection::Rejections;
use super::server::Server;
use crate::client_listeners::ClientListeners;
use crate::diagnostics::Counters;
use crate::failure::{Code, Failure};
use crate::limits::DISCONNECT_CHECK_PERIOD;

/// Accepts clients, and interrupts the reads of those that disconnect, until the task is dropped.
/// Drop the task before calling [`Server::close_connections`], or it would mistake the closed
/// connections for disconnected clients.
pub(crate) async fn accept(server: Arc<Server>, listener: ClientListeners) {
    tokio::join!(
        accept_connections(&server, listener),
        watch_disconnects(&server)
    );
}

/// Periodically kills the reads of clients that have disconnected. A connection's own task cannot
/// do this, because a long read blocks that task. The timer also measures the runtime's lag.
async fn watch_disconnects(server: &Server) {
    loop {
        let due = tokio::time::Instant::now() + DISCONNECT_CHECK_PERIOD;
        tokio::time::sleep_until(due).await;
        server.overload.observe_lag(due.elapsed());
        server
            .diagnostics
            .operations
            .kill_abandoned_reads(DISCONNECT_CHECK_PERIOD, |connection| {
                let stream = server
                    .connections
                    .lock()
                    .get(&connection)
                    .and_then(Weak::upgrade);
                stream.is_some_and(|stream| is_closed_by_peer(&stream))
            });
    }
}

async fn accept_connections(server: &Arc<Server>, mut listener: ClientListeners) {
    let rejections = Rejections::new();
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => match server.settings.sources.check(peer.ip()) {
                Ok(()) => admit(server.clone(), stream, peer),
                Err(rejected) => {
                    let reason = rejected.to_string();
                    record_refusal(server, peer, &reason);
                    rejections.answer(stream, Failure::new(Code::Unauthorized, reason));
                }
            },
            // Out of file descriptors or memory: let connections close before retrying.
            Err(_) => tokio::time::sleep(std::time::Duration::from_millis(20)).await,
        }
    }
}

fn record_refusal(server: &Server, peer: SocketAddr, reason: &str) {
    let diagnostics = &server.diagnostics;
    server.refusals.tell(&diagnostics.notices, peer, reason);
    Counters::add(&diagnostics.counters.connections_refused, 1);
}

fn admit(server: Arc<Server>, stream: TcpStream, peer: SocketAddr) {
    let descriptor = server.database.spill().reserve_descriptor();
    if descriptor.is_none() || !server.connection_limit.lock().admits(peer.ip()) {
        let reason = "too many open connections; close unused ones, or raise --connections-max \
                      and the open-files limit";
        record_refusal(&server, peer, reason);
        return;
    }
    let connections_max = server.settings.connections_max;
    if server.settings.auth && !server.security.logins.admit(peer.ip(), connections_max) {
        Counters::add(&server.diagnostics.counters.connections_refused, 1);
        return;
    }
    server.connection_limit.lock().opened(peer.ip());
    let id = server.next_connection.fetch_add(1, Ordering::Relaxed);
    let stream = Arc::new(stream);
    server
        .connections
        .lock()
        .insert(id, Arc::downgrade(&stream));
    server
        .diagnostics
        .counters
        .connections
        .fetch_add(1, Ordering::Relaxed);
    Counters::add(&server.diagnostics.counters.connections_created, 1);
    tokio::spawn(async move {
        connection::serve(&server, &stream, peer, id).await;
        drop(descriptor);
        server.connections.lock().remove(&id);
        server.connection_limit.lock().closed(peer.ip());
        server
            .diagnostics
            .counters
            .connections
            .fetch_sub(1, Ordering::Relaxed);
    });
}

/// Whether the client has closed the connection. Uses the readiness that tokio's reactor has
/// recorded: this needs no system call, and works when unread bytes, such as a TLS close alert,
/// precede the end of the stream.
fn is_closed_by_peer(stream: &TcpStream) -> bool {
    let ready = pin!(stream.ready(Interest::READABLE));
    let ready = ready.poll(&mut Context::from_waker(Waker::noop()));
    matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
}
