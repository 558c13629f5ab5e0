//! Snapshot transfer on a dedicated connection: a header, the receiver's resume point, checksummed
//! chunks, an end frame, and the receiver's confirmation of durability.
//!
//! The receiver grants a flow control window and acknowledges the chunks that it has processed. The
//! sender stays within that window and its rate limit. Both ends run at a lower priority than the
//! threads that serve clients. Raft messages use other connections and are not delayed.

use std::time::{Duration, Instant};

use consensus::{GroupId, NodeId, SnapshotMeta};

use crate::connection::{self, Channel, ConnectionError, FrameReader};
use crate::frame::{self, CHUNK_BYTES_MAX, Frame, FrameError, Kind};
use crate::opening;
use crate::outbound::Peer;
use crate::transport::Shared;
use crate::wire::{self, Purpose};
use crate::{SnapshotSink, SnapshotSource, codec, handshake};

/// The limit on chunk bytes in flight. A chunk that does not fit is still sent once fewer than
/// `ACKNOWLEDGE_BYTES` are in flight.
const WINDOW_BYTES: u64 = 4 << 20;
/// The receiver sends an acknowledgement once it has processed this many more bytes.
const ACKNOWLEDGE_BYTES: u64 = WINDOW_BYTES / 4;
/// How long a transfer may make no progress before it fails. It is generous because the receiver's
/// disk may be busy.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the receiver to find its resume point, and to make the complete snapshot
/// durable.
const FINISH_TIMEOUT: Duration = Duration::from_secs(600);
/// The nice value of snapshot threads.
const NICENESS: i32 = 10;

/// Streams one snapshot and waits until it is durable on the receiver.
pub fn send(
    shared: &Shared,
    peer: &Peer,
    group: GroupId,
    meta: &SnapshotMeta,
    source: SnapshotSource,
) -> Result<(), ConnectionError> {
    // An error is ignored, because the rate limit still bounds the transfer's impact on clients.
    let _ = platform::lower_thread_priority(NICENESS);
    let timeout = shared.limits.connect_timeout;
    let mut opened = opening::dial(&shared.security, &peer.address, timeout, STALL_TIMEOUT)?;
    let Some(registered) = shared.register(opened.channel.stream()) else {
        return Err(ConnectionError::Closed);
    };
    shared.check_proof(&registered, &opened.channel)?;
    handshake::dialler(
        &mut opened,
        &peer.address,
        &shared.identity,
        peer.id,
        Purpose::Snapshot,
        timeout,
    )?;
    let mut sender = Sender {
        channel: &opened.channel,
        reader: opened.reader,
        group,
        refusal: &|frame| handshake::refusal(frame, &peer.address, &shared.identity),
        limiter: RateLimiter::new(shared.limits.snapshot_bytes_per_second),
        sent: 0,
        acknowledged: 0,
        window: WINDOW_BYTES,
    };
    match sender.stream(meta, source) {
        // After a failed write, look for a refusal that explains why the receiver stopped reading.
        Err(ConnectionError::Io(error)) => loop {
            match sender.answer(timeout) {
                Ok(Kind::SnapshotAcknowledged) => {}
                Err(refused @ ConnectionError::Refused(_)) => break Err(refused),
                _ => break Err(error.into()),
            }
        },
        outcome => outcome,
    }
}

struct Sender<'a> {
    channel: &'a Channel,
    reader: FrameReader,
    group: GroupId,
    refusal: &'a dyn Fn(Frame) -> ConnectionError,
    limiter: RateLimiter,
    /// The chunk bytes sent so far. `acknowledged` and `window` count chunk bytes too.
    sent: u64,
    acknowledged: u64,
    window: u64,
}

impl Sender<'_> {
    fn stream(
        &mut self,
        meta: &SnapshotMeta,
        source: SnapshotSource,
    ) -> Result<(), ConnectionError> {
        self.write(Kind::SnapshotBegin, |body| {
            codec::encode_snapshot_meta(body, meta)
        })?;
        // Use the long timeout: to find its resume point, the receiver may have to reread its
        // staged data.
        let answer = self.expect(Kind::SnapshotResume, FINISH_TIMEOUT)?;
        let resume: wire::SnapshotResume = codec::decode_body(answer.kind, answer.body)?;
        self.window = resume.window_bytes;
        let broken = |reason| ConnectionError::Source(format!("reading the snapshot: {reason}"));
        let chunks = source(&resume.progress).map_err(broken)?;
        let mut count = 0;
        for chunk in chunks {
            let chunk = chunk.map_err(broken)?;
            if chunk.len() > CHUNK_BYTES_MAX {
                let reason = format!("a chunk of {} bytes exceeds the size limit", chunk.len());
                return Err(broken(reason));
            }
            self.wait_for_window(chunk.len() as u64)?;
            std::thread::sleep(self.limiter.wait(Instant::now(), chunk.len() as u64));
            self.write(Kind::SnapshotChunk, |body| body.extend_from_slice(&chunk))?;
            self.sent += chunk.len() as u64;
            count += 1;
        }
        let end = wire::SnapshotEnd { chunks: count };
        self.write(Kind::SnapshotEnd, |body| codec::encode_body(body, &end))?;
        while self.answer(FINISH_TIMEOUT)? != Kind::SnapshotDone {}
        Ok(())
    }

    fn write(&self, kind: Kind, body: impl FnOnce(&mut Vec<u8>)) -> Result<(), ConnectionError> {
        let mut buffer = Vec::new();
        frame::encode(&mut buffer, kind, self.group, body);
        Ok(self.channel.write_all(&buffer)?)
    }

    /// Blocks until the window has room for `bytes`, or too little is in flight to be acknowledged.
    fn wait_for_window(&mut self, bytes: u64) -> Result<(), ConnectionError> {
        // With fewer than `ACKNOWLEDGE_BYTES` in flight the receiver sends no acknowledgement, so
        // waiting for one would time out.
        while self.sent - self.acknowledged >= ACKNOWLEDGE_BYTES
            && self.sent + bytes > self.acknowledged.saturating_add(self.window)
        {
            if self.answer(STALL_TIMEOUT)? == Kind::SnapshotDone {
                return Err(unexpected(Kind::SnapshotDone));
            }
        }
        Ok(())
    }

    /// Reads the receiver's next frame, and records it if it is an acknowledgement.
    fn answer(&mut self, timeout: Duration) -> Result<Kind, ConnectionError> {
        let frame = self.reader.next_before(Instant::now() + timeout)?;
        match frame.kind {
            Kind::SnapshotAcknowledged => {
                let said: wire::SnapshotAcknowledged = codec::decode_body(frame.kind, frame.body)?;
                self.acknowledged = self.acknowledged.max(said.bytes).min(self.sent);
                Ok(frame.kind)
            }
            Kind::SnapshotDone => Ok(frame.kind),
            Kind::Refused => Err((self.refusal)(frame)),
            found => Err(unexpected(found)),
        }
    }

    fn expect(&mut self, kind: Kind, timeout: Duration) -> Result<Frame, ConnectionError> {
        let frame = self.reader.next_before(Instant::now() + timeout)?;
        match frame.kind {
            Kind::Refused => Err((self.refusal)(frame)),
            found if found == kind => Ok(frame),
            found => Err(unexpected(found)),
        }
    }
}

fn unexpected(found: Kind) -> ConnectionError {
    FrameError::Unexpected {
        found,
        expected: "a snapshot acknowledgement",
    }
    .into()
}

/// Spreads bytes evenly over time. Idle time does not allow a burst.
struct RateLimiter {
    bytes_per_second: u64,
    free_at: Instant,
}

impl RateLimiter {
    fn new(bytes_per_second: u64) -> Self {
        RateLimiter {
            bytes_per_second: bytes_per_second.max(1),
            free_at: Instant::now(),
        }
    }

    /// How long to wait before sending `bytes`.
    fn wait(&mut self, now: Instant, bytes: u64) -> Duration {
        let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(self.bytes_per_second);
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        let goes_at = self.free_at.max(now);
        self.free_at = goes_at + cost;
        goes_at - now
    }
}

/// Receives one snapshot on a connection that has completed its handshake.
pub fn receive(
    channel: &Channel,
    mut reader: FrameReader,
    shared: &Shared,
    from: NodeId,
) -> Result<(), ConnectionError> {
    let _ = platform::lower_thread_priority(NICENESS);
    reader.allow(CHUNK_BYTES_MAX);
    connection::set_options(channel.stream(), STALL_TIMEOUT)?;
    let begin = reader.next_before(Instant::now() + STALL_TIMEOUT)?;
    if begin.kind != Kind::SnapshotBegin {
        return Err(FrameError::Unexpected {
            found: begin.kind,
            expected: "a snapshot header",
        }
        .into());
    }
    let meta = codec::decode_snapshot_meta(begin.body)?;
    let mut receiver = Receiver {
        channel,
        reader,
        group: begin.group,
    };
    let finished = shared
        .handler
        .snapshot_begin(begin.group, from, meta)
        .map_err(ConnectionError::Refused)
        .and_then(|sink| receiver.receive(sink));
    match finished {
        Ok(()) => receiver.write(Kind::SnapshotDone, |_| {}),
        Err(ConnectionError::Refused(reason)) => {
            handshake::refuse(channel, reason.clone())?;
            connection::close_after_refusal(channel.stream());
            Err(ConnectionError::Refused(reason))
        }
        Err(ConnectionError::Frame(error)) => {
            handshake::refuse(channel, error.to_string())?;
            connection::close_after_refusal(channel.stream());
            Err(error.into())
        }
        Err(error) => Err(error),
    }
}

struct Receiver<'a> {
    channel: &'a Channel,
    reader: FrameReader,
    group: GroupId,
}

impl Receiver<'_> {
    fn write(&self, kind: Kind, body: impl FnOnce(&mut Vec<u8>)) -> Result<(), ConnectionError> {
        let mut buffer = Vec::new();
        frame::encode(&mut buffer, kind, self.group, body);
        Ok(self.channel.write_all(&buffer)?)
    }

    fn receive(&mut self, mut sink: Box<dyn SnapshotSink>) -> Result<(), ConnectionError> {
        let resume = wire::SnapshotResume {
            progress: sink.progress().into(),
            window_bytes: WINDOW_BYTES,
        };
        self.write(Kind::SnapshotResume, |body| {
            codec::encode_body(body, &resume)
        })?;
        let (mut count, mut received, mut acknowledged) = (0, 0, 0);
        loop {
            let frame = self.reader.next_before(Instant::now() + STALL_TIMEOUT)?;
            match frame.kind {
                Kind::SnapshotChunk => {
                    sink.chunk(&frame.body).map_err(ConnectionError::Refused)?;
                    count += 1;
                    received += frame.body.len() as u64;
                    if received - acknowledged >= ACKNOWLEDGE_BYTES {
                        acknowledged = received;
                        let said = wire::SnapshotAcknowledged { bytes: received };
                        self.write(Kind::SnapshotAcknowledged, |body| {
                            codec::encode_body(body, &said)
                        })?;
                    }
                }
                Kind::SnapshotEnd => {
                    let end: wire::SnapshotEnd = codec::decode_body(frame.kind, frame.body)?;
                    if end.chunks != count {
                        let reason = format!("{count} chunks of {} arrived", end.chunks);
                        return Err(ConnectionError::Refused(reason));
                    }
                    return sink.finish().map_err(ConnectionError::Refused);
                }
                found => {
                    return Err(FrameError::Unexpected {
                        found,
                        expected: "a snapshot chunk",
                    }
                    .into());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_limiter_paces_bytes_and_allows_no_burst_after_idling() {
        let mut limiter = RateLimiter::new(1000);
        let start = limiter.free_at;
        let second = Duration::from_secs(1);
        assert_eq!(limiter.wait(start, 500), Duration::ZERO);
        assert_eq!(limiter.wait(start, 2000), second / 2);
        assert_eq!(limiter.wait(start + second, 1), second + second / 2);
        assert_eq!(limiter.wait(start + 10 * second, 1000), Duration::ZERO);
        assert_eq!(limiter.wait(start + 10 * second, 1000), second);
    }
}
