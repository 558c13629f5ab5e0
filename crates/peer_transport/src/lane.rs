//! A *lane* is one of the two outbound connections to a peer: one carries append requests, and the
//! other all remaining messages. Each lane has a writer thread that dials and writes.
//!
//! The caller writes a small batch on an idle connection directly, without blocking, which saves
//! two thread switches per message. Everything else goes through the bounded queue to the writer
//! thread, which sends the queued messages in batches. A watcher thread reads the ping replies,
//! which are the only inbound traffic, and so detects a connection reset at once.
//!
//! Compression runs only on the append lane's writer thread. To keep that work off the caller,
//! which is the Raft thread, every batch that may be compressed goes through the queue.
//!
//! Messages are queued while the lane is dialing. During reconnection backoff they are dropped,
//! because they would be stale by the time it ends.

use std::collections::VecDeque;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use consensus::{Envelope, GroupId, NodeId};
use parking_lot::{Condvar, Mutex};

use crate::back_off::BackOff;
use crate::compression::Compressor;
use crate::compression_policy::{LinkPolicy, SavingsMonitor};
use crate::connection::{self, Channel, ConnectionError, FrameReader};
use crate::frame::{self, BATCH_BYTES_TARGET, BODY_BYTES_MAX, Frame, FrameError, Kind};
use crate::handshake::Capabilities;
use crate::opening::{self, Opened};
use crate::transport::{Shared, spawn};
use crate::wire::{self, Purpose};
use crate::{Limits, PeerAddress, codec, handshake};

/// The maximum size of a batch that the caller encodes and writes directly, bypassing the queue.
const DIRECT_BYTES_MAX: usize = 64 << 10;
/// The maximum number of bytes that the writer thread dequeues at once, so that it never copies the
/// whole queue.
const DRAIN_BYTES_MAX: usize = 4 << 20;
/// The capacity to which the write buffer shrinks after a large write.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

/// The interval between regular pings. The append lane sends none.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// One outbound connection to a peer.
pub struct Lane {
    id: NodeId,
    address: PeerAddress,
    purpose: Purpose,
    limits: Limits,
    policy: Arc<LinkPolicy>,
    state: Mutex<State>,
    wake: Condvar,
    counters: Counters,
}

/// A snapshot of a lane's state and counters.
pub struct LaneHealth {
    pub phase: LanePhase,
    pub since: Instant,
    pub last_error: Option<String>,
    pub feature_level: Option<u32>,
    pub bytes_sent: u64,
    pub compression_input_bytes: u64,
    pub compression_output_bytes: u64,
    pub messages_sent: u64,
    pub messages_dropped: u64,
    pub round_trip: Option<Duration>,
}

/// A lane's connection state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LanePhase {
    Dialling,
    Connected,
    Pausing,
}

/// The purpose of a ping besides the regular ones.
#[derive(Clone, Copy)]
pub enum ExtraPing {
    Probe,
    Report,
}

struct State {
    phase: Phase,
    queue: VecDeque<QueuedMessage>,
    queued_bytes: usize,
    /// The unsent remainder of a direct write, already encrypted. It is sent before the queue.
    unsent: Vec<u8>,
    /// Whether the writer thread is in the middle of a write. A direct write would then reorder
    /// messages.
    writing: bool,
    direct_buffer: Vec<u8>,
    removed: bool,
    /// Whether the peer was heard from during the current backoff, which cuts the backoff short.
    dial_soon: bool,
    /// Whether to send the next ping without waiting for its interval.
    ping_now: bool,
    /// The payloads of the extra pings that are not sent yet, by [`ExtraPing`].
    extra_pings: [Option<Vec<u8>>; 2],
    since: Instant,
    last_error: Option<String>,
    /// The peer's capabilities, from the latest handshake.
    peer: Option<Capabilities>,
}

/// Turns queued messages into the frames of one connection.
struct BatchEncoder<'a> {
    lane: &'a Lane,
    peer: Capabilities,
    compressor: Compressor,
    savings: SavingsMonitor,
}

struct QueuedMessage {
    group: GroupId,
    bytes: usize,
    envelope: Envelope,
}

enum Phase {
    Dialling,
    Connected(Channel),
    Pausing,
}

#[derive(Default)]
struct Counters {
    bytes_sent: AtomicU64,
    compression_input_bytes: AtomicU64,
    compression_output_bytes: AtomicU64,
    messages_sent: AtomicU64,
    messages_dropped: AtomicU64,
    /// The round-trip time of the last answered ping; 0 if none was answered yet.
    round_trip_nanos: AtomicU64,
    pausing: AtomicBool,
}

impl Lane {
    pub fn new(
        id: NodeId,
        address: PeerAddress,
        purpose: Purpose,
        limits: Limits,
        policy: Arc<LinkPolicy>,
    ) -> Arc<Lane> {
        Arc::new(Lane {
            id,
            address,
            purpose,
            limits,
            policy,
            state: Mutex::new(State {
                phase: Phase::Dialling,
                queue: VecDeque::new(),
                queued_bytes: 0,
                unsent: Vec::new(),
                writing: false,
                direct_buffer: Vec::new(),
                removed: false,
                dial_soon: false,
                ping_now: false,
                extra_pings: [None, None],
                since: Instant::now(),
                last_error: None,
                peer: None,
            }),
            wake: Condvar::new(),
            counters: Counters::default(),
        })
    }

    /// Never blocks: writes the messages at once, queues them, or drops and counts them.
    pub fn send(&self, group: GroupId, envelopes: Vec<Envelope>) {
        let bytes: usize = envelopes.iter().map(codec::envelope_bytes).sum();
        let mut state = self.state.lock();
        if state.removed || matches!(state.phase, Phase::Pausing) {
            self.count_dropped(envelopes.len());
            return;
        }
        let is_cheap = bytes <= DIRECT_BYTES_MAX
            && !state.peer.is_some_and(|peer| self.compresses(peer, bytes));
        match &state.phase {
            Phase::Connected(channel) if state.idle() && is_cheap => {
                let channel = channel.clone();
                self.send_directly(&mut state, &channel, group, envelopes);
            }
            _ => {
                for envelope in envelopes {
                    self.queue(&mut state, group, envelope);
                }
                self.wake.notify_one();
            }
        }
    }

    fn compresses(&self, peer: Capabilities, batch_bytes: usize) -> bool {
        self.purpose == Purpose::Bulk
            && peer.accepts_compression
            && self.policy.compresses(batch_bytes)
            && Compressor::fits(batch_bytes)
    }

    fn send_directly(
        &self,
        state: &mut State,
        channel: &Channel,
        group: GroupId,
        envelopes: Vec<Envelope>,
    ) {
        let count = envelopes.len();
        let mut buffer = std::mem::take(&mut state.direct_buffer);
        buffer.clear();
        frame::encode(&mut buffer, Kind::Messages, group, |body| {
            codec::encode_messages(body, envelopes)
        });
        channel.seal(&mut buffer, 0);
        match connection::send_without_waiting(channel.stream(), &buffer) {
            Ok(sent) => {
                self.counters
                    .messages_sent
                    .fetch_add(count as u64, Ordering::Relaxed);
                self.counters
                    .bytes_sent
                    .fetch_add(sent as u64, Ordering::Relaxed);
                if sent < buffer.len() {
                    state.unsent.extend_from_slice(&buffer[sent..]);
                    self.wake.notify_one();
                }
            }
            Err(_) => {
                // Let the watcher thread report the disconnection, because the caller may be the
                // Raft thread.
                self.count_dropped(count);
                let _ = channel.stream().shutdown(Shutdown::Both);
            }
        }
        state.direct_buffer = buffer;
    }

    fn queue(&self, state: &mut State, group: GroupId, envelope: Envelope) {
        let bytes = codec::envelope_bytes(&envelope);
        let full = state.queue.len() >= self.limits.queue_messages_max
            || (!state.queue.is_empty()
                && state.queued_bytes + bytes > self.limits.queue_bytes_max);
        if bytes > BODY_BYTES_MAX {
            state.last_error = Some(format!(
                "dropped a message of {bytes} bytes that exceeds the frame size limit"
            ));
        }
        if full || bytes > BODY_BYTES_MAX {
            self.count_dropped(1);
            return;
        }
        state.queued_bytes += bytes;
        state.queue.push_back(QueuedMessage {
            group,
            bytes,
            envelope,
        });
    }

    /// Shortens the current backoff, because the peer is known to be alive.
    pub fn heard(&self) {
        if self.counters.pausing.load(Ordering::Relaxed) {
            self.state.lock().dial_soon = true;
            self.wake.notify_all();
        }
    }

    /// Sends the next ping at once.
    pub fn ping(&self) {
        self.state.lock().ping_now = true;
        self.wake.notify_all();
    }

    /// Sends an extra ping, which does not affect the regular ones.
    pub fn ping_with(&self, kind: ExtraPing, payload: Vec<u8>) {
        let mut state = self.state.lock();
        if matches!(state.phase, Phase::Connected(_)) {
            state.extra_pings[kind as usize] = Some(payload);
            self.wake.notify_all();
        }
    }

    /// Closes the connection and stops this lane's threads.
    pub fn remove(&self) {
        let mut state = self.state.lock();
        state.removed = true;
        if let Phase::Connected(channel) = &state.phase {
            let _ = channel.stream().shutdown(Shutdown::Both);
        }
        self.wake.notify_all();
    }

    /// Closes the connection if the peer has not passed keyfile authentication. The writer thread
    /// then reconnects.
    pub fn end_unproven(&self) {
        if let Phase::Connected(channel) = &self.state.lock().phase
            && !channel.is_proven()
        {
            let _ = channel.stream().shutdown(Shutdown::Both);
        }
    }

    /// Records an error for the health report.
    pub fn note_error(&self, error: String) {
        self.state.lock().last_error = Some(error);
    }

    pub fn health(&self) -> LaneHealth {
        let state = self.state.lock();
        let round_trip = self.counters.round_trip_nanos.load(Ordering::Relaxed);
        LaneHealth {
            phase: match state.phase {
                Phase::Dialling => LanePhase::Dialling,
                Phase::Connected(_) => LanePhase::Connected,
                Phase::Pausing => LanePhase::Pausing,
            },
            since: state.since,
            last_error: state.last_error.clone(),
            feature_level: state.peer.map(|peer| peer.feature_level),
            bytes_sent: self.counters.bytes_sent.load(Ordering::Relaxed),
            compression_input_bytes: self
                .counters
                .compression_input_bytes
                .load(Ordering::Relaxed),
            compression_output_bytes: self
                .counters
                .compression_output_bytes
                .load(Ordering::Relaxed),
            messages_sent: self.counters.messages_sent.load(Ordering::Relaxed),
            messages_dropped: self.counters.messages_dropped.load(Ordering::Relaxed),
            round_trip: (round_trip > 0).then(|| Duration::from_nanos(round_trip)),
        }
    }

    /// The writer thread's loop: dials, writes until the connection ends, backs off, and repeats
    /// until the lane is removed.
    pub fn run(self: Arc<Self>, shared: Arc<Shared>) {
        let mut back_off = BackOff::new(self.limits.back_off_min, self.limits.back_off_max);
        while self.start_dialling() {
            match self.connect(&shared) {
                Ok((Opened { channel, reader }, peer)) => {
                    if !self.connected(&channel, peer) {
                        return;
                    }
                    // Keyfile authentication may have become mandatory while this connection was
                    // being established.
                    if shared.security.demands_proof() {
                        self.end_unproven();
                    }
                    back_off.reset();
                    let watcher = self.watch(&shared, &channel, reader);
                    if watcher.is_some() {
                        self.write_until_ended(&shared, &channel, peer);
                    }
                    let _ = channel.stream().shutdown(Shutdown::Both);
                    // Join the watcher, so that it reports this disconnection before the next
                    // connection is dialed.
                    if let Some(watcher) = watcher {
                        let _ = watcher.join();
                    }
                }
                Err(error) => self.note_error(error.to_string()),
            }
            self.pause(back_off.pause(shared.entropy.next_u64()));
        }
    }

    fn start_dialling(&self) -> bool {
        let mut state = self.state.lock();
        state.phase = Phase::Dialling;
        state.dial_soon = false;
        self.counters.pausing.store(false, Ordering::Relaxed);
        !state.removed
    }

    fn connect(&self, shared: &Shared) -> Result<(Opened, Capabilities), ConnectionError> {
        let mut opened = opening::dial(
            &shared.security,
            &self.address,
            self.limits.connect_timeout,
            self.limits.unacknowledged_timeout,
        )?;
        let peer = handshake::dialler(
            &mut opened,
            &self.address,
            &shared.identity,
            self.id,
            self.purpose,
            self.limits.connect_timeout,
        )?;
        Ok((opened, peer))
    }

    fn connected(&self, channel: &Channel, peer: Capabilities) -> bool {
        if self.purpose == Purpose::Messages {
            self.policy.forget_round_trips();
        }
        let mut state = self.state.lock();
        state.phase = Phase::Connected(channel.clone());
        state.since = Instant::now();
        state.last_error = None;
        state.peer = Some(peer);
        !state.removed
    }

    fn watch(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        channel: &Channel,
        mut reader: FrameReader,
    ) -> Option<std::thread::JoinHandle<()>> {
        let (lane, shared, channel) = (Arc::clone(self), Arc::clone(shared), channel.clone());
        spawn(format!("peer-{}-watch", self.id.0), move || {
            let error = lane.read_until_ended(&shared, &mut reader);
            lane.ended(&shared, &channel, &error);
        })
        .ok()
    }

    fn read_until_ended(&self, shared: &Shared, reader: &mut FrameReader) -> ConnectionError {
        let mut sampled = None;
        loop {
            match reader.next() {
                Ok(frame) if frame.kind == Kind::Pong => {
                    if let Err(error) = self.handle_pong(shared, frame, &mut sampled) {
                        return error.into();
                    }
                }
                Ok(frame) if frame.kind == Kind::Refused => {
                    return handshake::refusal(frame, &self.address, &shared.identity);
                }
                Ok(frame) => {
                    return FrameError::Unexpected {
                        found: frame.kind,
                        expected: "a ping response",
                    }
                    .into();
                }
                Err(error) => return error,
            }
        }
    }

    /// `sampled` is the time of the last ping on this connection whose round trip was recorded.
    fn handle_pong(
        &self,
        shared: &Shared,
        frame: Frame,
        sampled: &mut Option<u64>,
    ) -> Result<(), FrameError> {
        let pong: wire::Ping = codec::decode_body(Kind::Pong, frame.body)?;
        shared.heard(self.id);
        shared.handler.ping_returned(self.id, &pong.payload);
        if self.purpose == Purpose::Bulk {
            return Ok(());
        }
        // Extra pings come in bursts, and one stall would then dominate the recent samples.
        let interval = nanos(PING_INTERVAL / 2);
        if sampled.is_some_and(|last| pong.sent_nanos.saturating_sub(last) < interval) {
            return Ok(());
        }
        *sampled = Some(pong.sent_nanos);
        let now = nanos(shared.uptime());
        let round_trip = now.saturating_sub(pong.sent_nanos).max(1);
        self.policy
            .record_round_trip(Duration::from_nanos(round_trip));
        self.counters
            .round_trip_nanos
            .store(round_trip, Ordering::Relaxed);
        let time = Duration::from_nanos(round_trip);
        shared.handler.round_trip(self.id, time);
        Ok(())
    }

    /// Records and reports a disconnection. Called once per connection, by its watcher thread.
    fn ended(&self, shared: &Shared, channel: &Channel, error: &ConnectionError) {
        let removed = {
            let mut state = self.state.lock();
            let _ = channel.stream().shutdown(Shutdown::Both);
            state.phase = Phase::Pausing;
            state.since = Instant::now();
            state.last_error = Some(error.to_string());
            self.drop_waiting(&mut state);
            self.wake.notify_all();
            state.removed
        };
        if !removed && !shared.stopping() {
            shared.handler.disconnected(self.id);
        }
    }

    fn write_until_ended(&self, shared: &Shared, channel: &Channel, peer: Capabilities) {
        let mut encoder = BatchEncoder {
            lane: self,
            peer,
            compressor: Compressor::default(),
            savings: SavingsMonitor::default(),
        };
        let mut buffer = Vec::new();
        let mut batch = Vec::new();
        let mut next_ping = (self.purpose == Purpose::Messages).then(Instant::now);
        loop {
            let extra_pings = {
                let mut state = self.state.lock();
                state.writing = false;
                while state.idle()
                    && state.carries(channel)
                    && !state.ping_now
                    && state.extra_pings.iter().all(Option::is_none)
                {
                    match next_ping {
                        Some(at) if at <= Instant::now() => break,
                        Some(at) => drop(self.wake.wait_until(&mut state, at)),
                        None => self.wake.wait(&mut state),
                    }
                }
                if !state.carries(channel) {
                    return;
                }
                if std::mem::take(&mut state.ping_now) {
                    next_ping = Some(Instant::now());
                }
                buffer.clear();
                buffer.append(&mut state.unsent);
                state.take_batch(&mut batch);
                state.writing = true;
                std::mem::take(&mut state.extra_pings)
            };
            let count = batch.len();
            let sealed = buffer.len();
            if next_ping.is_some_and(|at| at <= Instant::now()) {
                next_ping = Some(Instant::now() + PING_INTERVAL);
                encode_ping(&mut buffer, shared, shared.handler.ping_payload());
            }
            for payload in extra_pings.into_iter().flatten() {
                encode_ping(&mut buffer, shared, payload);
            }
            let written = encoder.encode(&mut buffer, &mut batch).and_then(|()| {
                channel.seal(&mut buffer, sealed);
                connection::write_bytes(channel.stream(), &buffer)
            });
            if written.is_err() {
                self.count_dropped(count);
                let _ = channel.stream().shutdown(Shutdown::Both);
                self.state.lock().writing = false;
                return;
            }
            self.counters
                .messages_sent
                .fetch_add(count as u64, Ordering::Relaxed);
            self.counters
                .bytes_sent
                .fetch_add(buffer.len() as u64, Ordering::Relaxed);
            buffer.clear();
            buffer.shrink_to(BUFFER_BYTES_KEPT);
        }
    }

    fn pause(&self, pause: Duration) {
        let failed_at = Instant::now();
        let mut state = self.state.lock();
        state.phase = Phase::Pausing;
        self.counters.pausing.store(true, Ordering::Relaxed);
        self.drop_waiting(&mut state);
        loop {
            let wanted = if state.dial_soon {
                pause.min(self.limits.back_off_min)
            } else {
                pause
            };
            let deadline = failed_at + wanted;
            if state.removed || Instant::now() >= deadline {
                return;
            }
            self.wake.wait_until(&mut state, deadline);
        }
    }

    fn drop_waiting(&self, state: &mut State) {
        self.count_dropped(state.queue.len());
        state.queue.clear();
        state.queued_bytes = 0;
        state.unsent.clear();
        state.extra_pings = [None, None];
    }

    fn count_dropped(&self, count: usize) {
        self.counters
            .messages_dropped
            .fetch_add(count as u64, Ordering::Relaxed);
    }
}

impl State {
    fn idle(&self) -> bool {
        self.queue.is_empty() && self.unsent.is_empty() && !self.writing
    }

    fn carries(&self, channel: &Channel) -> bool {
        !self.removed
            && matches!(&self.phase, Phase::Connected(current) if current.is_same(channel))
    }

    fn take_batch(&mut self, batch: &mut Vec<QueuedMessage>) {
        let mut bytes = 0;
        while let Some(queued) = self.queue.front() {
            if bytes > 0 && bytes + queued.bytes > DRAIN_BYTES_MAX {
                return;
            }
            bytes += queued.bytes;
            self.queued_bytes -= queued.bytes;
            batch.extend(self.queue.pop_front());
        }
    }
}

impl BatchEncoder<'_> {
    /// Encodes the batch into one frame per run of messages of the same Raft group, split at about
    /// [`BATCH_BYTES_TARGET`].
    fn encode(&mut self, buffer: &mut Vec<u8>, batch: &mut Vec<QueuedMessage>) -> io::Result<()> {
        buffer.reserve(batch.iter().map(|queued| queued.bytes).sum());
        let mut waiting = batch.drain(..).peekable();
        while let Some(first) = waiting.next() {
            let group = first.group;
            let mut bytes = first.bytes;
            let mut envelopes = vec![first.envelope];
            while let Some(next) = waiting
                .next_if(|next| next.group == group && bytes + next.bytes <= BATCH_BYTES_TARGET)
            {
                bytes += next.bytes;
                envelopes.push(next.envelope);
            }
            if self.lane.compresses(self.peer, bytes) && !self.savings.skips(bytes) {
                self.compress(buffer, group, envelopes)?;
            } else {
                frame::encode(buffer, Kind::Messages, group, |body| {
                    codec::encode_messages(body, envelopes)
                });
            }
        }
        Ok(())
    }

    fn compress(
        &mut self,
        buffer: &mut Vec<u8>,
        group: GroupId,
        envelopes: Vec<Envelope>,
    ) -> io::Result<()> {
        let mut body = Vec::new();
        codec::encode_messages(&mut body, envelopes);
        let output_bytes = self
            .compressor
            .encode(buffer, Kind::Messages, group, &body)?;
        self.savings.record(body.len(), output_bytes);
        let counters = &self.lane.counters;
        counters
            .compression_input_bytes
            .fetch_add(body.len() as u64, Ordering::Relaxed);
        counters
            .compression_output_bytes
            .fetch_add(output_bytes as u64, Ordering::Relaxed);
        Ok(())
    }
}

fn encode_ping(buffer: &mut Vec<u8>, shared: &Shared, payload: Vec<u8>) {
    let ping = wire::Ping {
        payload: payload.into(),
        sent_nanos: nanos(shared.uptime()),
    };
    frame::encode(buffer, Kind::Ping, GroupId(0), |body| {
        codec::encode_body(body, &ping)
    });
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
