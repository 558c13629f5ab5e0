//! The lifecycle of a server's tasks, from startup to graceful shutdown.
//!
//! Shutdown transfers leadership, announces the change to clients, and then drains running
//! commands.

use std::sync::Arc;
use std::time::Duration;

use node::Node;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use crate::admin_http;
use crate::client_listeners::ClientListeners;
use crate::diagnostics::checkup::disk_trend;
use crate::diagnostics::{activity, space_stall};
use crate::mongo_wire::replica_set::{forced, maintenance, peer_requests};
use crate::mongo_wire::{Server, listener};
use crate::mongod::announce_when_ready;
use crate::program_log::ProgramLog;
use crate::settings::Settings;

/// How long a graceful shutdown waits for the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for clients to discover the new leader before their connections are closed.
const ANNOUNCE_TIME: Duration = Duration::from_millis(100);
/// How long a graceful shutdown waits for running commands.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_PERIOD: Duration = Duration::from_millis(5);

/// A server that handles requests from clients, operators and other members.
pub struct RunningServer {
    server: Arc<Server>,
    accepting: JoinHandle<()>,
    shutdown: watch::Receiver<bool>,
    /// The background tasks. They are aborted when the server is dropped, so that the process can
    /// start another server.
    _background: JoinSet<()>,
}

impl RunningServer {
    /// Serves MongoDB clients on `clients`, and HTTP requests for health and metrics on `admins`.
    /// Diagnostics, including slow operations, are written to `log`. Must be called within a tokio
    /// runtime.
    pub fn start(
        node: Node,
        settings: Settings,
        log: Arc<ProgramLog>,
        clients: ClientListeners,
        admins: Option<TcpListener>,
    ) -> Self {
        let server = Server::new(node, settings, log);
        let diagnostics = &server.diagnostics;
        peer_requests::answer_members(&server);
        maintenance::warn_of_overridden_flags(&server);
        let mut background = JoinSet::new();
        if let Some(mongod) = &server.settings.mongod {
            let database = &server.database;
            database
                .ttl()
                .set_pace(|pace| pace.enabled = mongod.is_ttl_enabled);
            database.runtime().require_indexes(mongod.requires_indexes);
            if let Some(lifetime) = mongod.transaction_lifetime {
                database.transactions().set_lifetime(lifetime);
            }
            if let Some(timeout_ms) = mongod.lock_timeout_ms {
                database.transactions().set_lock_timeout_ms(timeout_ms);
            }
            if let Some(timeout_ms) = mongod.cursor_timeout_ms {
                database.cursors().set_timeout_ms(timeout_ms);
            }
            diagnostics
                .slow_log
                .set_sample_rate(mongod.slow_sample_rate);
            let log = diagnostics.log.clone();
            tokio::spawn(announce_when_ready(
                mongod.clone(),
                server.database.node().clone(),
                log,
            ));
        }
        for task in server.database.background_tasks() {
            background.spawn(task);
        }
        // A witness has no operations to sample, and compares no strings.
        if !server.database.node().is_witness() {
            background.spawn(activity::run(diagnostics.clone()));
            background.spawn_blocking(document::collation::prepare);
        }
        background.spawn(maintenance::find_members(server.clone()));
        background.spawn(forced::watch_for_successor(server.clone()));
        background.spawn(maintenance::log_transitions(server.clone()));
        if let Some(admins) = admins {
            background.spawn(admin_http::serve(diagnostics.clone(), admins));
        }
        background.spawn(disk_trend::run(diagnostics.clone()));
        let shutdown = server.shutdown.subscribe();
        let accepting = tokio::spawn(listener::accept(server.clone(), clients));
        RunningServer {
            server,
            accepting,
            shutdown,
            _background: background,
        }
    }

    /// Returns once this member has accepted an invitation to a replica set, or its part in a
    /// forced reconfiguration. To carry it out, stop the server and the node, and start both again.
    pub async fn invited(&self) {
        let mut invited = self.server.invited.subscribe();
        // Waiting cannot fail, because the sender lives as long as `self`.
        let _ = invited.wait_for(|invited| *invited).await;
    }

    /// Returns once this member can catch up only by deleting its data. The caller then calls
    /// [`node::request_resync`], and restarts the server and the node.
    pub async fn needs_resync(&self, earlier_resyncs: u32) {
        space_stall::wait(&self.server.diagnostics, earlier_resyncs).await;
    }

    /// Completes once a client has run `shutdown`. The caller then calls [`RunningServer::stop`].
    pub async fn shutdown_requested(&self) {
        // Waiting cannot fail, because the sender is part of the server, which outlives this call.
        let _ = self.shutdown.clone().wait_for(|requested| *requested).await;
    }

    /// Transfers leadership, notifies clients, and drains running commands. The caller stops the
    /// node afterwards.
    pub async fn stop(self) {
        let server = &self.server;
        server.database.fsync_lock().release();
        let others = server.database.status().membership.data_voters().len() > 1;
        let mut views = server.database.topology().subscribe();
        if others && views.borrow_and_update().is_primary() {
            server.database.node().transfer_leadership();
            let handed_over = views.wait_for(|view| !view.is_primary() && view.primary.is_some());
            // If the transfer times out, the other members elect a leader after this member exits.
            let _ = timeout(TRANSFER_TIMEOUT, handed_over).await;
        }
        server.database.topology().announce_stop();
        self.accepting.abort();
        if others {
            sleep(ANNOUNCE_TIME).await;
        }
        server.close_connections();
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while server.diagnostics.connections_open() > 0 && Instant::now() < deadline {
            sleep(DRAIN_PERIOD).await;
        }
    }
}
