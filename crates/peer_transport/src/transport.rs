//! The public handle to the transport: its peers, its listener, and the state that its threads
//! share.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use consensus::{Envelope, GroupId, NodeId, SnapshotMeta};
use parking_lot::{Mutex, RwLock};

use crate::connection::{Channel, ConnectionError};
use crate::handshake::Identity;
use crate::outbound::Peer;
use crate::security::Security;
use crate::wire::Purpose;
use crate::{
    Compression, Config, Handler, Limits, PeerAddress, PeerHealth, SnapshotSource, TransportError,
    inbound, snapshot_stream,
};

/// The stack size of a transport thread. Message decoding nests only a few levels.
const STACK_BYTES: usize = 512 << 10;
/// The delay before a failed snapshot transfer is reported.
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(200);
/// The timeout of the connection that wakes the accept thread at shutdown.
const WAKE_TIMEOUT: Duration = Duration::from_millis(200);

/// Connections to and from the other members of the cluster. Cheap to share; stops when dropped.
pub struct Transport {
    shared: Arc<Shared>,
    address: Option<SocketAddr>,
    acceptor: Mutex<Option<Acceptor>>,
}

struct Acceptor {
    listener: Arc<TcpListener>,
    thread: JoinHandle<()>,
}

/// The state shared by all threads of one transport.
pub struct Shared {
    pub identity: Identity,
    pub security: Security,
    pub compression: Compression,
    pub limits: Limits,
    pub handler: Arc<dyn Handler>,
    pub entropy: Arc<dyn platform::Entropy + Send + Sync>,
    started: Instant,
    stopping: AtomicBool,
    peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    connections: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    next_id: u64,
    /// The inbound and snapshot connections by id, which `stop` shuts down to unblock their
    /// threads. Outbound message connections are not here; each `Peer` closes its own.
    open: BTreeMap<u64, TcpStream>,
    /// Connections that have passed keyfile authentication.
    proven: BTreeSet<u64>,
    /// Inbound connections that have not completed their handshake.
    handshaking: BTreeSet<u64>,
    /// The id of the newest inbound connection for each peer and purpose.
    latest: BTreeMap<(NodeId, Purpose), u64>,
}

/// A guard that unregisters its connection when dropped.
pub struct Registration<'a> {
    pub id: u64,
    shared: &'a Shared,
}

impl Transport {
    /// Starts accepting peers. No peer is dialed before [`Transport::set_peers`].
    pub fn start(config: Config, handler: Arc<dyn Handler>) -> Result<Transport, TransportError> {
        let address = config.listener.as_ref().map(|it| it.local_addr());
        let address = address.transpose().map_err(TransportError::Start)?;
        let shared = Arc::new(Shared {
            identity: Identity {
                cluster_id: config.cluster_id,
                node_id: config.node_id,
                feature_level: config.feature_level,
                address: Mutex::new(config.advertise),
            },
            security: config.security,
            compression: config.compression,
            limits: config.limits,
            handler,
            entropy: config.entropy,
            started: Instant::now(),
            stopping: AtomicBool::new(false),
            peers: RwLock::new(BTreeMap::new()),
            connections: Mutex::new(Connections::default()),
        });
        let for_acceptor = Arc::clone(&shared);
        let acceptor = config.listener.map(Arc::new).map(|listener| {
            let accepting = Arc::clone(&listener);
            spawn("peer-accept".to_owned(), move || {
                inbound::accept(&accepting, &for_acceptor)
            })
            .map(|thread| Acceptor { listener, thread })
        });
        let acceptor = acceptor.transpose().map_err(TransportError::Start)?;
        Ok(Transport {
            shared,
            address,
            acceptor: Mutex::new(acceptor),
        })
    }

    /// Where this transport accepts peers.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Sets the peers: dials new ones, redials changed addresses, and disconnects the rest. This
    /// node's own id is ignored. Does not block.
    pub fn set_peers(&self, addresses: BTreeMap<NodeId, PeerAddress>) {
        let mut peers = self.shared.peers.write();
        if self.shared.stopping() {
            return;
        }
        peers.retain(|id, peer| {
            let keep = addresses.get(id) == Some(&peer.address);
            if !keep {
                peer.remove();
            }
            keep
        });
        for (id, address) in addresses {
            if id == self.shared.identity.node_id || peers.contains_key(&id) {
                continue;
            }
            let peer = Peer::new(id, address, &self.shared.limits, self.shared.compression);
            // If its threads cannot start, the peer is not added; the next call retries.
            if peer.start(&self.shared).is_ok() {
                peers.insert(id, peer);
            }
        }
    }

    /// Sends each message to its receiver, in order. Never blocks, and drops messages that cannot
    /// be queued or are for an unknown peer.
    pub fn send(&self, group: GroupId, mut envelopes: Vec<Envelope>) {
        let peers = self.shared.peers.read();
        envelopes.sort_by_key(|envelope| envelope.to);
        let mut waiting = envelopes.into_iter().peekable();
        while let Some(first) = waiting.next() {
            let to = first.to;
            let mut run = vec![first];
            while let Some(next) = waiting.next_if(|next| next.to == to) {
                run.push(next);
            }
            if let Some(peer) = peers.get(&to) {
                peer.send(group, run);
            }
        }
    }

    /// Pings every peer now, so that it gets the handler's current payload. Never blocks.
    pub fn ping(&self) {
        for peer in self.shared.peers.read().values() {
            peer.ping();
        }
    }

    /// Sends an extra ping with a small payload for [`Handler::pinged`]. Never blocks; it replaces
    /// one that is still queued, and is dropped without a connection.
    pub fn send_report(&self, to: NodeId, payload: Vec<u8>) {
        if let Some(peer) = self.shared.peers.read().get(&to) {
            peer.send_report(payload);
        }
    }

    /// Like [`Transport::send_report`], with one ping on the control connection and one on the
    /// connection for appends. The echoes go to [`Handler::ping_returned`].
    pub fn send_probes(&self, to: NodeId, payloads: [Vec<u8>; 2]) {
        if let Some(peer) = self.shared.peers.read().get(&to) {
            peer.send_probes(payloads);
        }
    }

    /// The state of every peer's connection.
    pub fn health(&self) -> BTreeMap<NodeId, PeerHealth> {
        let peers = self.shared.peers.read();
        peers
            .iter()
            .map(|(id, peer)| (*id, peer.health(self.shared.started)))
            .collect()
    }

    /// Streams a snapshot to a peer on its own connection and thread, resuming a partial transfer.
    /// Calls `done` exactly once, normally from that thread: with `true` once the snapshot is
    /// durable on the receiver, and with `false` after any error or if another snapshot is being
    /// sent to that peer.
    pub fn send_snapshot(
        &self,
        group: GroupId,
        to: NodeId,
        meta: SnapshotMeta,
        source: SnapshotSource,
        done: Box<dyn FnOnce(bool) + Send>,
    ) {
        let shared = Arc::clone(&self.shared);
        let mut completion = Completion(Some(done));
        let task = move || {
            let Some(peer) = shared.peers.read().get(&to).cloned() else {
                return;
            };
            if peer.snapshot_in_flight.swap(true, Ordering::AcqRel) {
                return;
            }
            let sent = snapshot_stream::send(&shared, &peer, group, &meta, source);
            peer.snapshot_in_flight.store(false, Ordering::Release);
            match sent {
                Ok(()) => {
                    peer.note_snapshot(None);
                    completion.call(true);
                }
                Err(error) => {
                    peer.note_snapshot(Some(format!("sending a snapshot: {error}")));
                    // Delay the call of `done`, because the leader is likely to retry at once.
                    std::thread::sleep(SNAPSHOT_PAUSE);
                }
            }
        };
        // If the spawn fails, the closure is dropped and `Completion` reports `false`.
        let _ = spawn(format!("peer-{}-snapshot", to.0), task);
    }

    /// Replaces [`Config::advertise`] for connections that are dialled from now on.
    pub fn advertise(&self, address: PeerAddress) {
        *self.shared.identity.address.lock() = address;
    }

    /// Sets whether every other member has a key file. If so, keyfile authentication is enforced
    /// and unauthenticated connections are closed. Has no effect if this member has no key file.
    pub fn demand_proof(&self, all_have_key_files: bool) {
        let shared = &self.shared;
        let changed =
            shared.security.has_key_file() && shared.security.set_lenient(!all_have_key_files);
        if changed && all_have_key_files {
            let connections = shared.connections.lock();
            for (id, stream) in &connections.open {
                if !connections.proven.contains(id) {
                    let _ = stream.shutdown(Shutdown::Both);
                }
            }
            drop(connections);
            for peer in shared.peers.read().values() {
                peer.end_unproven();
            }
        }
    }

    /// Closes every connection and frees the port; the threads exit soon after. Does not wait for
    /// running handler calls, so it is safe to call from any thread.
    pub fn stop(&self) {
        self.shared.stopping.store(true, Ordering::Release);
        for peer in std::mem::take(&mut *self.shared.peers.write()).into_values() {
            peer.remove();
        }
        for stream in self.shared.connections.lock().open.values() {
            let _ = stream.shutdown(Shutdown::Both);
        }
        if let Some((acceptor, address)) = self.acceptor.lock().take().zip(self.address) {
            // On Linux, a shutdown wakes the thread from `accept`. On macOS that takes a connection,
            // which needs a file descriptor and a route. If both fail, the thread is left behind.
            let is_woken = socket2::SockRef::from(&*acceptor.listener)
                .shutdown(Shutdown::Both)
                .is_ok()
                || TcpStream::connect_timeout(&reachable(address), WAKE_TIMEOUT).is_ok();
            if is_woken {
                let _ = acceptor.thread.join();
            }
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    pub fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Whether there is room for another inbound connection. At the limit, the oldest incomplete
    /// handshake is evicted, so that idle connections cannot lock members out.
    pub fn make_room(&self) -> bool {
        let mut connections = self.connections.lock();
        if connections.open.len() < self.limits.inbound_connections_max {
            return true;
        }
        let oldest = connections.handshaking.pop_first();
        let Some(stream) = oldest.and_then(|id| connections.open.remove(&id)) else {
            return false;
        };
        let _ = stream.shutdown(Shutdown::Both);
        true
    }

    /// Marks the connection as still in its handshake, which lets `make_room` evict it until
    /// [`Shared::check_proof`].
    pub fn begin_handshake(&self, registered: &Registration<'_>) {
        self.connections.lock().handshaking.insert(registered.id);
    }

    /// Registers the connection, so that `stop` closes it. `None` if the transport is stopping.
    pub fn register(&self, stream: &TcpStream) -> Option<Registration<'_>> {
        let clone = stream.try_clone().ok()?;
        let mut connections = self.connections.lock();
        if self.stopping() {
            return None;
        }
        let id = connections.next_id;
        connections.next_id += 1;
        connections.open.insert(id, clone);
        Some(Registration { id, shared: self })
    }

    /// Records whether the connection is authenticated. Fails for an unauthenticated connection if
    /// keyfile authentication is enforced, which may have started after the connection was opened.
    pub fn check_proof(
        &self,
        registered: &Registration<'_>,
        channel: &Channel,
    ) -> Result<(), ConnectionError> {
        let mut connections = self.connections.lock();
        connections.handshaking.remove(&registered.id);
        if channel.is_proven() {
            connections.proven.insert(registered.id);
        } else if self.security.demands_proof() {
            return Err(ConnectionError::Closed);
        }
        Ok(())
    }

    /// Records the peer's newest connection for this purpose and closes the previous one, which is
    /// not reported as a disconnection.
    pub fn supersede(&self, peer: NodeId, purpose: Purpose, connection: u64) {
        let mut connections = self.connections.lock();
        if let Some(old) = connections.latest.insert((peer, purpose), connection)
            && let Some(stream) = connections.open.get(&old)
        {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Removes an ended connection, and returns whether it was still the peer's newest.
    pub fn forget(&self, peer: NodeId, purpose: Purpose, connection: u64) -> bool {
        let mut connections = self.connections.lock();
        let newest = connections.latest.get(&(peer, purpose)) == Some(&connection);
        if newest {
            connections.latest.remove(&(peer, purpose));
        }
        newest
    }

    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn heard(&self, peer: NodeId) {
        if let Some(peer) = self.peers.read().get(&peer) {
            peer.heard(self.uptime());
        }
    }
}

impl Registration<'_> {
    /// Shuts the socket down, including all clones.
    pub fn shut_down(&self) {
        if let Some(stream) = self.shared.connections.lock().open.get(&self.id) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut connections = self.shared.connections.lock();
        connections.open.remove(&self.id);
        connections.proven.remove(&self.id);
        connections.handshaking.remove(&self.id);
    }
}

/// Calls `done` exactly once; with `false` if it is dropped first.
struct Completion(Option<Box<dyn FnOnce(bool) + Send>>);

impl Completion {
    fn call(&mut self, delivered: bool) {
        if let Some(done) = self.0.take() {
            done(delivered);
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        self.call(false);
    }
}

/// Starts a named thread with a small stack.
pub fn spawn(name: String, task: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new()
        .name(name)
        .stack_size(STACK_BYTES)
        .spawn(task)
}

fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        let loopback = if address.is_ipv4() {
            std::net::Ipv4Addr::LOCALHOST.into()
        } else {
            std::net::Ipv6Addr::LOCALHOST.into()
        };
        address.set_ip(loopback);
    }
    address
}
