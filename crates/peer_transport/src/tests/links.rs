//! Tests of transports behind a proxy that can stall or corrupt the connection.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use super::*;

/// A TCP proxy from `address` to `target`, with fault injection.
pub(super) struct Link {
    pub address: PeerAddress,
    state: Arc<LinkState>,
}

struct LinkState {
    /// The bytes that one connection may carry from the dialer before it stalls.
    allowed: AtomicUsize,
    /// Whether the return direction is stalled.
    mute: AtomicBool,
    /// The offset of the byte to corrupt in each connection.
    damaged: AtomicU64,
    changed: (Mutex<()>, Condvar),
    /// The latency that the proxy adds in each direction.
    delay: Duration,
    accepted: Mutex<Vec<TcpStream>>,
}

impl Link {
    fn to(target: &PeerAddress) -> Link {
        Link::with_delay(target, Duration::ZERO)
    }

    pub fn with_delay(target: &PeerAddress, delay: Duration) -> Link {
        let listener = bind("127.0.0.1:0").expect("a free port");
        let address = PeerAddress(listener.local_addr().expect("bound").to_string());
        let state = Arc::new(LinkState {
            allowed: AtomicUsize::new(usize::MAX),
            mute: AtomicBool::new(false),
            damaged: AtomicU64::new(u64::MAX),
            changed: Default::default(),
            delay,
            accepted: Mutex::default(),
        });
        let (target, shared) = (target.clone(), Arc::clone(&state));
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let from = stream.expect("accepts");
                shared
                    .accepted
                    .lock()
                    .push(from.try_clone().expect("clones"));
                let to = TcpStream::connect(&target.0).expect("the target listens");
                let back = (
                    to.try_clone().expect("clones"),
                    from.try_clone().expect("clones"),
                );
                let (forward, backward) = (Arc::clone(&shared), Arc::clone(&shared));
                std::thread::spawn(move || forward.pass_on(from, to, true));
                std::thread::spawn(move || backward.pass_on(back.0, back.1, false));
            }
        });
        Link { address, state }
    }

    pub fn reset_connections(&self) {
        for stream in self.state.accepted.lock().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    fn set(&self, change: impl FnOnce(&LinkState)) {
        let _held = self.state.changed.0.lock();
        change(&self.state);
        self.state.changed.1.notify_all();
    }
}

impl LinkState {
    fn pass_on(&self, mut from: TcpStream, mut to: TcpStream, forward: bool) {
        let mut passed = 0;
        let mut bytes = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            let mut held = self.changed.0.lock();
            while if forward {
                passed >= self.allowed.load(Ordering::Acquire)
            } else {
                self.mute.load(Ordering::Acquire)
            } {
                self.changed.1.wait(&mut held);
            }
            drop(held);
            std::thread::sleep(self.delay);
            let damaged = self.damaged.load(Ordering::Acquire) as usize;
            if forward && (passed..passed + count).contains(&damaged) {
                bytes[damaged - passed] ^= 1;
            }
            if to.write_all(&bytes[..count]).is_err() {
                break;
            }
            passed += count;
        }
        let _ = to.shutdown(Shutdown::Both);
        let _ = from.shutdown(Shutdown::Both);
    }
}

fn long_timeout_limits() -> Limits {
    Limits {
        unacknowledged_timeout: Duration::from_secs(60),
        ..Limits::default()
    }
}

/// The proxy stalls in the middle of the large message, so a heartbeat that arrives during the
/// stall cannot have been queued behind that message.
#[test]
fn heartbeats_overtake_an_append_of_48_mib() {
    let (a, b) = (
        node_at("127.0.0.1:0", 1, 1, long_timeout_limits()),
        node(1, 2),
    );
    let link = Link::to(&b.address);
    link.set(|state| state.allowed.store(1 << 20, Ordering::Release));
    a.set_peer(2, &link.address);
    a.wait_for_health(2, "connected", |health| health.connected);
    a.transport.send(GROUP, vec![append(1, 2, 48 << 20)]);
    b.recorder
        .wait_for("its beginning", |seen| seen.heard.first().copied());
    for round in 1..=100 {
        a.transport.send(GROUP, vec![heartbeat(1, 2, round)]);
        b.recorder.wait_for("a heartbeat", |seen| {
            (rounds(seen).last() == Some(&round)).then_some(())
        });
    }
    assert_eq!(b.recorder.seen.lock().envelopes.len(), 100);
    link.set(|state| state.allowed.store(usize::MAX, Ordering::Release));
    b.recorder.wait_for("the large message", |seen| {
        (seen.envelopes.len() == 101).then_some(())
    });
    assert!(b.recorder.seen.lock().disconnected.is_empty());
}

#[test]
fn an_unresponsive_peer_is_reported_as_silent() {
    let (a, b) = (
        node_at("127.0.0.1:0", 1, 1, long_timeout_limits()),
        node(1, 2),
    );
    let link = Link::to(&b.address);
    a.set_peer(2, &link.address);
    a.wait_for_health(2, "both connections and an answer", |health| {
        let answered = health.round_trip.is_some() && health.last_heard.is_some();
        answered && health.state == PeerState::Connected
    });
    a.recorder.wait_for("a round trip", |seen| {
        seen.measured.contains(&NodeId(2)).then_some(())
    });
    link.set(|state| state.mute.store(true, Ordering::Release));
    let health = a.wait_for_health(2, "silence", |health| health.state == PeerState::Silent);
    assert!(health.connected);
    link.set(|state| state.mute.store(false, Ordering::Release));
    a.wait_for_health(2, "answers", |health| health.state == PeerState::Connected);
}

#[test]
fn a_ping_carries_the_payload_of_the_senders_handler() {
    let (a, b) = (node(1, 1), node(1, 2));
    a.set_peer(2, &b.address);
    let ping = b
        .recorder
        .wait_for("a ping", |seen| seen.pings.first().cloned());
    assert_eq!(ping, (NodeId(1), b"payload".to_vec()));
}

#[test]
fn a_report_and_both_probes_are_delivered_and_echoed() {
    let (a, b) = (node(1, 1), node(1, 2));
    a.set_peer(2, &b.address);
    a.wait_for_health(2, "connected", |health| health.connected);
    a.transport.send_report(NodeId(2), b"report".to_vec());
    a.transport
        .send_probes(NodeId(2), [vec![7; 10], vec![7; 1_600]]);
    for payload in [b"report".to_vec(), vec![7; 10], vec![7; 1_600]] {
        let ping = (NodeId(1), payload.clone());
        b.recorder
            .wait_for("the ping", |seen| seen.pings.contains(&ping).then_some(()));
        let echo = (NodeId(2), payload);
        a.recorder
            .wait_for("the echo", |seen| seen.echoes.contains(&echo).then_some(()));
    }
}

#[test]
fn a_peer_that_is_gone_is_unreachable() {
    let (a, b) = (node(1, 1), node(1, 2));
    a.set_peer(2, &b.address);
    a.wait_for_health(2, "connected", |health| health.connected);
    drop(b);
    let health = a.wait_for_health(2, "gone", |health| health.state == PeerState::Unreachable);
    assert!(health.last_error.is_some());
}

fn stream_snapshot(from: &Node, chunks: SnapshotChunks) -> std::sync::mpsc::Receiver<bool> {
    let (tell, told) = std::sync::mpsc::channel();
    from.transport.send_snapshot(
        GROUP,
        NodeId(2),
        snapshot_meta(),
        Box::new(|_| Ok(chunks)),
        Box::new(move |delivered| tell.send(delivered).expect("awaited")),
    );
    told
}

#[test]
fn a_corrupt_chunk_is_refused_with_a_checksum_error() {
    let (a, b) = (node(1, 1), node(1, 2));
    let link = Link::to(&b.address);
    a.set_peer(2, &link.address);
    a.wait_for_health(2, "connected", |health| health.connected);
    link.set(|state| state.damaged.store(700_000, Ordering::Release));
    let chunks = std::iter::repeat_n(Ok(vec![5; 100_000]), 20);
    let told = stream_snapshot(&a, Box::new(chunks));
    assert!(!told.recv_timeout(TEST_TIMEOUT).expect("told"));
    assert_eq!(b.recorder.seen.lock().snapshots_finished, 0);
    assert_eq!(
        b.recorder.seen.lock().snapshot.len(),
        600_000,
        "what came before the damage was taken, nothing after it"
    );
    let health = a.wait_for_health(2, "the reason", |health| health.last_error.is_some());
    let error = health.last_error.expect("checked");
    assert!(error.contains("frame checksum mismatch"), "{error}");
}

#[test]
fn a_chunk_larger_than_the_window_follows_one_that_is_not_acknowledged() {
    let limits = Limits {
        snapshot_bytes_per_second: u64::MAX,
        ..long_timeout_limits()
    };
    let (a, b) = (node_at("127.0.0.1:0", 1, 1, limits), node(1, 2));
    a.set_peer(2, &b.address);
    let chunks = [1_000, 5 << 20].map(|bytes| Ok(vec![5; bytes]));
    let delivered = stream_snapshot(&a, Box::new(chunks.into_iter()));
    assert!(
        delivered
            .recv_timeout(TEST_TIMEOUT)
            .expect("the transfer ends")
    );
    assert_eq!(b.recorder.seen.lock().snapshot.len(), 1_000 + (5 << 20));
}

#[test]
fn a_sender_stays_within_the_receivers_window() {
    let limits = Limits {
        snapshot_bytes_per_second: u64::MAX,
        ..long_timeout_limits()
    };
    let (a, b) = (node_at("127.0.0.1:0", 1, 1, limits), node(1, 2));
    a.set_peer(2, &b.address);
    b.recorder.stall(true);
    let produced = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&produced);
    let chunks = (0..64).map(move |_| {
        counter.fetch_add(1, Ordering::AcqRel);
        Ok(vec![1; 1 << 20])
    });
    let told = stream_snapshot(&a, Box::new(chunks));
    // The sink blocks on the first chunk. Four chunks fit the window, and the sender holds the
    // fifth.
    wait_until("a full window", || {
        (produced.load(Ordering::Acquire) == 5).then_some(())
    });
    assert!(told.recv_timeout(Duration::from_millis(200)).is_err());
    assert_eq!(produced.load(Ordering::Acquire), 5);
    b.recorder.stall(false);
    assert!(told.recv_timeout(TEST_TIMEOUT).expect("told"));
    assert_eq!(produced.load(Ordering::Acquire), 64);
}

#[test]
fn idle_connections_do_not_lock_a_member_out() {
    let limits = Limits {
        inbound_connections_max: 8,
        connect_timeout: 2 * TEST_TIMEOUT,
        ..Limits::default()
    };
    let crowded = node_at("127.0.0.1:0", 1, 2, limits);
    let connect = || TcpStream::connect(&crowded.address.0).expect("it listens");
    let idle = Mutex::new(Vec::new());
    wait_until("the limit closes a connection", || {
        let mut idle = idle.lock();
        let stream = connect();
        stream
            .set_read_timeout(Some(Duration::from_millis(1)))
            .expect("set");
        idle.push(stream);
        idle.iter()
            .position(|stream| matches!(stream.peek(&mut [0]), Ok(0)))
    });
    let member = node(1, 1);
    member.set_peer(2, &crowded.address);
    member.wait_for_health(2, "the member connects", |health| health.connected);
}
