//! The state that all connections share.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Weak};

use bson::oid::ObjectId;
use database::topology::View;
use database::{Database, Runtime, TokioExecutor};
use document::raw::DocumentWriter;
use node::Node;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::budget::Budget;
use super::clients::Clients;
use super::concern_defaults::ConcernDefaults;
use super::connection_limit::ConnectionLimit;
use super::encryption::Refusals;
use super::fail_point::FailPoints;
use super::forwarded_jobs::ForwardedOutputs;
use super::ignored_tuning::IgnoredTuning;
use super::overload::Overload;
use crate::diagnostics::Diagnostics;
use crate::program_log::ProgramLog;
use crate::security::Security;
use crate::settings::Settings;

/// The wire protocol server of one process.
pub(crate) struct Server {
    pub database: Arc<Database>,
    pub settings: Settings,
    pub security: Security,
    pub diagnostics: Arc<Diagnostics>,
    /// Set to true by the `shutdown` command. The program that runs the server subscribes to it.
    pub shutdown: watch::Sender<bool>,
    pub(super) clients: Clients,
    pub(super) overload: Overload,
    pub(super) budget: Arc<Budget>,
    /// Present with `--enable-test-commands`.
    pub(super) fail_points: Option<FailPoints>,
    /// The defaults for commands that specify no read concern or write concern.
    pub(super) concern_defaults: ConcernDefaults,
    /// The `$out` and `$merge` stages that a secondary has handed to its leader.
    pub(super) forwarded_outputs: ForwardedOutputs,
    pub(super) ignored_tuning: IgnoredTuning,
    /// Logs rejected connections.
    pub(super) refusals: Refusals,
    pub(super) connections: Mutex<BTreeMap<i64, Weak<TcpStream>>>,
    pub(super) connection_limit: Mutex<ConnectionLimit>,
    pub(super) next_connection: AtomicI64,
    /// The `processId` of `topologyVersion`, which identifies the process that the counter belongs
    /// to.
    pub(super) process_id: ObjectId,
    /// Held while the replica set configuration is checked and changed.
    pub(super) reconfiguring: tokio::sync::Mutex<()>,
    /// Held while the files of a forced reconfiguration are read and changed.
    pub(super) succession: Mutex<()>,
    /// Set once an invitation or a forced reconfiguration is accepted: the node must be restarted.
    pub invited: tokio::sync::watch::Sender<bool>,
}

impl Server {
    /// Must be called within a multi-threaded tokio runtime.
    pub(crate) fn new(node: Node, settings: Settings, log: Arc<ProgramLog>) -> Arc<Self> {
        let notices = log.notices();
        log.started();
        let runtime = Runtime::new(TokioExecutor::current());
        let database = Database::new(node, settings.database(), runtime, notices);
        let budget = Arc::new(Budget::new(settings.memory.message_bytes()));
        let messages = budget.clone();
        let security = Security::new(database.clone(), &settings);
        let failed_logins = security.logins.failures.clone();
        Arc::new(Server {
            security,
            diagnostics: Diagnostics::new(
                database.clone(),
                settings.clone(),
                log,
                failed_logins,
                move || messages.taken(),
            ),
            shutdown: watch::Sender::new(false),
            clients: Clients::default(),
            overload: Overload::new(settings.overload_queue, settings.overload_delay),
            fail_points: settings.enable_test_commands.then(FailPoints::new),
            concern_defaults: ConcernDefaults::new(),
            forwarded_outputs: ForwardedOutputs::default(),
            ignored_tuning: IgnoredTuning::new(),
            refusals: Refusals::default(),
            connections: Mutex::new(BTreeMap::new()),
            connection_limit: Mutex::new(ConnectionLimit::new(settings.connections_max)),
            next_connection: AtomicI64::new(1),
            process_id: ObjectId::new(),
            reconfiguring: tokio::sync::Mutex::new(()),
            succession: Mutex::new(()),
            invited: tokio::sync::watch::Sender::new(false),
            budget,
            database,
            settings,
        })
    }

    /// Writes `topologyVersion`.
    pub(super) fn write_topology_version(&self, writer: &mut DocumentWriter, view: &View) {
        writer.open_document("topologyVersion");
        writer.object_id("processId", self.process_id);
        writer.i64("counter", view.counter);
        writer.close();
    }

    /// Makes every connection close after its current command.
    pub(crate) fn close_connections(&self) {
        let open: Vec<Arc<TcpStream>> = self
            .connections
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        for stream in open {
            // Fails only if the client has already closed the socket.
            let _ = socket2::SockRef::from(&*stream).shutdown(std::net::Shutdown::Read);
        }
    }
}
