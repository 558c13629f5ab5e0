//! What all connections share: the node, the topology, cursors, limits and counters.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bson::Timestamp;
use node::{Node, Notices};
use parking_lot::Mutex;
use query_language::resources::MemoryPool;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};

use super::activity::Activity;
use super::backups::Backups;
use super::budget::Budget;
use super::change_streams::ChangeFeed;
use super::claim_queue::ClaimQueues;
use super::clients::Clients;
use super::concern_defaults::ConcernDefaults;
use super::connection;
use super::connection_limit::ConnectionLimit;
use super::cursors::Cursors;
use super::elections::Elections;
use super::encryption::Refusals;
use super::fail_point::FailPoints;
use super::fsync_lock::FsyncLock;
use super::latencies::Latencies;
use super::limits::DISCONNECT_CHECK_PERIOD;
use super::operation::Operations;
use super::profiler::Profiler;
use super::queue::Queue;
use super::security::Logins;
use super::security::audit::AuditLog;
use super::slow_log::SlowLog;
use super::spill::Spill;
use super::topology::Topology;
use super::transactions::{self, Transactions};
use super::ttl::TtlMonitor;
use super::write_path::Timestamps;
use crate::program_log::ProgramLog;
use crate::settings::Settings;

/// One server process's client side.
pub(crate) struct Server {
    pub node: Node,
    pub settings: Settings,
    pub topology: Topology,
    pub elections: Elections,
    pub cursors: Cursors,
    pub transactions: Transactions,
    pub changes: ChangeFeed,
    pub backups: Backups,
    pub logins: Logins,
    pub audit: AuditLog,
    pub clients: Clients,
    pub budget: Budget,
    /// Disk space for [`super::spool`].
    pub spool: Spill,
    /// What sorts and groups hold in memory.
    pub query_memory: Arc<MemoryPool>,
    /// Disk space for sorts and groups that do not fit in memory.
    pub spill: Arc<Spill>,
    /// Present with `--enable-test-commands`.
    pub fail_points: Option<FailPoints>,
    pub counters: Counters,
    pub timestamps: Timestamps,
    /// Deletes what has expired; see [`super::ttl::run`].
    pub ttl: TtlMonitor,
    pub slow_log: SlowLog,
    pub profiler: Profiler,
    /// What holds for commands that name no read concern or write concern.
    pub concern_defaults: ConcernDefaults,
    pub latencies: Latencies,
    /// What goes on, for those who look on.
    pub activity: Activity,
    /// What the member says while it runs.
    pub log: Arc<ProgramLog>,
    /// The way into it.
    pub notices: Notices,
    pub operations: Operations,
    /// Those of them that are held up.
    pub queue: Queue,
    pub fsync_lock: FsyncLock,
    /// Sorted writes in progress, by collection.
    pub claims: ClaimQueues,
    /// Clients that were refused for want of encryption.
    pub refusals: Refusals,
    pub started: Instant,
    connections: Mutex<BTreeMap<i64, Weak<TcpStream>>>,
    connection_limit: Mutex<ConnectionLimit>,
    next_connection: AtomicI64,
}

/// What `serverStatus` and `/metrics` show.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub connections: AtomicUsize,
    pub connections_created: AtomicU64,
    pub connections_refused: AtomicU64,
    pub protocol_errors: AtomicU64,
    pub requests: AtomicU64,
    pub failures: AtomicU64,
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
    pub inserts: AtomicU64,
    pub queries: AtomicU64,
    pub updates: AtomicU64,
    pub deletes: AtomicU64,
    pub get_mores: AtomicU64,
    pub commands: AtomicU64,
    /// Commands that a fault of the program has ended.
    pub faults: AtomicU64,
    /// How long writes waited because the engine was behind.
    pub throttled_micros: AtomicU64,
}

impl Counters {
    pub(crate) fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn read(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }
}

impl Server {
    /// What is to be told of operations goes to `log`.
    pub(crate) fn new(node: Node, settings: Settings, log: Arc<ProgramLog>) -> Arc<Self> {
        let notices = log.notices();
        log.started();
        let query_memory = MemoryPool::new(settings.memory.query_bytes());
        let server = Arc::new(Server {
            topology: Topology::new(settings.advertise.clone()),
            elections: Elections::default(),
            cursors: Cursors::new(settings.memory, query_memory.clone()),
            transactions: Transactions::new(),
            changes: ChangeFeed::new(),
            budget: Budget::new(settings.memory.message_bytes()),
            clients: Clients::default(),
            spool: Spill::new(settings.data_dir.join(node::SPILL_DIRECTORY).join("spool"))
                .unbuffered(),
            backups: Backups::default(),
            logins: Logins::new(),
            audit: AuditLog::new(settings.audit_log.clone(), notices.clone()),
            query_memory,
            spill: Arc::new(Spill::new(settings.data_dir.join(node::SPILL_DIRECTORY))),
            fail_points: settings.enable_test_commands.then(FailPoints::new),
            counters: Counters::default(),
            timestamps: Timestamps::default(),
            ttl: TtlMonitor::new(settings.ttl_period),
            slow_log: SlowLog::new(settings.slow_ms, log.clone()),
            profiler: Profiler::default(),
            concern_defaults: ConcernDefaults::new(),
            log,
            notices,
            latencies: Latencies::default(),
            activity: Activity::default(),
            operations: Operations::default(),
            queue: Queue::default(),
            fsync_lock: FsyncLock::default(),
            claims: ClaimQueues::default(),
            refusals: Refusals::default(),
            started: Instant::now(),
            connections: Mutex::new(BTreeMap::new()),
            connection_limit: Mutex::new(ConnectionLimit::new(settings.connections_max)),
            next_connection: AtomicI64::new(1),
            settings,
            node,
        });
        let feed = Arc::downgrade(&server);
        server.node.on_applied(Box::new(move |index| {
            if let Some(server) = feed.upgrade() {
                server.changes.applied(index);
            }
        }));
        let observer = Arc::downgrade(&server);
        server.node.on_change(Box::new(move |status| {
            if let Some(server) = observer.upgrade() {
                server.topology.update(status);
                if !status.writable {
                    transactions::end_all(&server);
                }
                server.elections.update(status);
            }
        }));
        server
    }

    /// Accepts clients, and interrupts the reads of those that disconnect, until the task is
    /// dropped. Drop it before [`Server::close_connections`], which looks like a disconnect.
    pub(crate) async fn accept(self: Arc<Self>, listener: TcpListener) {
        tokio::join!(self.accept_connections(listener), self.watch_disconnects());
    }

    /// A connection's own task cannot do this, because a long read blocks it.
    async fn watch_disconnects(&self) {
        loop {
            tokio::time::sleep(DISCONNECT_CHECK_PERIOD).await;
            self.operations
                .kill_abandoned_reads(DISCONNECT_CHECK_PERIOD, |connection| {
                    let stream = self
                        .connections
                        .lock()
                        .get(&connection)
                        .and_then(Weak::upgrade);
                    stream.is_some_and(|stream| is_closed_by_peer(&stream))
                });
        }
    }

    async fn accept_connections(self: &Arc<Self>, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => self.clone().admit(stream, peer),
                // Out of descriptors or memory: let connections end before asking again.
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(20)).await,
            }
        }
    }

    fn admit(self: Arc<Self>, stream: TcpStream, peer: SocketAddr) {
        if !self.connection_limit.lock().admits(peer.ip()) {
            let reason = "too many open connections; close unused ones, or raise --connections-max";
            self.refusals.tell(&self.notices, peer, reason);
            Counters::add(&self.counters.connections_refused, 1);
            return;
        }
        let connections_max = self.settings.connections_max;
        if self.settings.auth && !self.logins.admit(peer.ip(), connections_max) {
            Counters::add(&self.counters.connections_refused, 1);
            return;
        }
        self.connection_limit.lock().opened(peer.ip());
        let id = self.next_connection.fetch_add(1, Ordering::Relaxed);
        let stream = Arc::new(stream);
        self.connections.lock().insert(id, Arc::downgrade(&stream));
        self.counters.connections.fetch_add(1, Ordering::Relaxed);
        Counters::add(&self.counters.connections_created, 1);
        tokio::spawn(async move {
            connection::serve(&self, &stream, peer, id).await;
            self.connections.lock().remove(&id);
            self.connection_limit.lock().closed(peer.ip());
            self.counters.connections.fetch_sub(1, Ordering::Relaxed);
        });
    }

    /// Lets every connection end after the command it is running.
    pub(crate) fn close_connections(&self) {
        let open: Vec<Arc<TcpStream>> = self
            .connections
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        for stream in open {
            // Already closed by the client: nothing left to do.
            let _ = socket2::SockRef::from(&*stream).shutdown(std::net::Shutdown::Read);
        }
    }

    /// Connections that are open.
    pub(crate) fn connections_open(&self) -> usize {
        self.counters.connections.load(Ordering::Relaxed)
    }
}

/// Uses the readiness that the reactor has recorded: this needs no system call, and works when
/// unread bytes, such as a TLS close alert, precede the end of the stream.
fn is_closed_by_peer(stream: &TcpStream) -> bool {
    let ready = pin!(stream.ready(Interest::READABLE));
    let ready = ready.poll(&mut Context::from_waker(Waker::noop()));
    matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
}

/// A log index as the timestamp drivers compare. `time` is never 0, which drivers read as "none".
pub(crate) fn timestamp_of(index: u64) -> Timestamp {
    Timestamp {
        time: u32::try_from(index >> 32).unwrap_or(u32::MAX - 1) + 1,
        increment: index as u32,
    }
}

/// The log index a timestamp from [`timestamp_of`] stands for.
pub(crate) fn index_of(timestamp: Timestamp) -> u64 {
    (u64::from(timestamp.time.saturating_sub(1)) << 32) | u64::from(timestamp.increment)
}

/// Milliseconds since 1970.
pub(crate) fn wall_ms() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_follows_the_log_index() {
        for index in [0, 1, u64::from(u32::MAX), 1 << 32, (7 << 32) + 5] {
            assert_eq!(index_of(timestamp_of(index)), index);
            assert!(timestamp_of(index).time > 0);
        }
        let (low, high) = (timestamp_of(u64::from(u32::MAX)), timestamp_of(1 << 32));
        assert!((low.time, low.increment) < (high.time, high.increment));
    }
}
