//! Inbound connections: one accept thread, and one reader thread per connection. The first frame
//! determines the connection's purpose.

use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use consensus::{Envelope, GroupId, NodeId};

use crate::compression::Decompressor;
use crate::connection::{self, Channel, ConnectionError, FrameReader};
use crate::frame::{self, BATCH_BYTES_TARGET, BODY_BYTES_MAX, Frame, FrameError, Kind};
use crate::opening::{self, Opened};
use crate::transport::{Registration, Shared, spawn};
use crate::wire::{self, Purpose};
use crate::{codec, handshake, request, snapshot_stream};

/// The maximum body size on a connection that carries no append requests. One batch of small
/// messages must fit.
const MESSAGES_BODY_BYTES_MAX: usize = 2 * BATCH_BYTES_TARGET;
/// The number of buffered bytes above which a message that is still arriving is reported to
/// `Handler::heard` as a sign of life.
const HEARD_BYTES_MIN: usize = 256 << 10;
/// The minimum interval between calls of `Handler::heard` while a large message is arriving.
const HEARD_INTERVAL: Duration = Duration::from_millis(20);
/// The pause after `accept` fails, for example for lack of file descriptors, to avoid a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

/// Accepts connections until the transport stops.
pub fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    loop {
        let accepted = listener.accept();
        if shared.stopping() {
            return;
        }
        match accepted {
            Ok((stream, _)) => {
                if shared.make_room() {
                    let shared = Arc::clone(shared);
                    let (uncounted, counted) = mpsc::channel();
                    // If the spawn fails, the connection is closed and the peer redials.
                    let _ = spawn("peer-inbound".to_owned(), move || {
                        serve(stream, &shared, uncounted);
                    });
                    // Wait until the new thread has registered the connection. Otherwise a burst of
                    // connections could exceed the limit before any is counted.
                    let _ = counted.recv();
                }
            }
            Err(_) => std::thread::sleep(ACCEPT_PAUSE),
        }
    }
}

/// Serves one inbound connection. Drops `uncounted` to signal the accept thread once the connection
/// counts towards the connection limit.
fn serve(stream: TcpStream, shared: &Arc<Shared>, uncounted: mpsc::Sender<()>) {
    let Some(registered) = shared.register(&stream) else {
        return;
    };
    shared.begin_handshake(&registered);
    drop(uncounted);
    // Any refusal has already been sent to the peer, so the error is dropped.
    let _ = serve_connection(stream, shared, &registered);
    registered.shut_down();
}

fn serve_connection(
    stream: TcpStream,
    shared: &Arc<Shared>,
    registered: &Registration<'_>,
) -> Result<(), ConnectionError> {
    connection::set_options(&stream, shared.limits.unacknowledged_timeout)?;
    let (opened, opening) =
        opening::accept(&shared.security, stream, shared.limits.connect_timeout)?;
    let Opened {
        channel,
        mut reader,
    } = opened;
    shared.check_proof(registered, &channel)?;
    let connection_id = registered.id;
    match opening.kind {
        Kind::Join | Kind::Request => {
            request::answer(&channel, opening, &*shared.handler, shared.compression)
        }
        Kind::Hello => {
            let introduced = handshake::acceptor(&channel, opening, &shared.identity)?;
            shared.heard(introduced.node_id);
            match introduced.purpose {
                Purpose::Snapshot => {
                    let from = introduced.node_id;
                    shared.supersede(from, Purpose::Snapshot, connection_id);
                    let ended = snapshot_stream::receive(&channel, reader, shared, from);
                    shared.forget(from, Purpose::Snapshot, connection_id);
                    ended
                }
                purpose @ (Purpose::Messages | Purpose::Bulk | Purpose::Unknown) => {
                    reader.allow(match purpose {
                        Purpose::Bulk => BODY_BYTES_MAX,
                        _ => MESSAGES_BODY_BYTES_MAX,
                    });
                    let from = introduced.node_id;
                    shared.supersede(from, purpose, connection_id);
                    if purpose == Purpose::Messages {
                        shared.handler.introduced(from, introduced.address);
                    }
                    let ended = read_messages(&channel, &mut reader, shared, from);
                    if shared.forget(from, purpose, connection_id) && !shared.stopping() {
                        shared.handler.disconnected(from);
                    }
                    ended
                }
            }
        }
        found => Err(FrameError::Unexpected {
            found,
            expected: "hello or a request",
        }
        .into()),
    }
}

/// Delivers messages until the connection ends. The messages of one socket read are delivered in
/// one call, or in several if their decompressed size exceeds [`BATCH_BYTES_TARGET`].
fn read_messages(
    channel: &Channel,
    reader: &mut FrameReader,
    shared: &Shared,
    peer: NodeId,
) -> Result<(), ConnectionError> {
    let mut batch: Vec<Envelope> = Vec::new();
    let mut decompressor = Decompressor::default();
    let mut last_heard = Instant::now();
    loop {
        reader.wait()?;
        // Report liveness before decoding, which also takes time.
        if reader.waiting_bytes() > HEARD_BYTES_MIN && last_heard.elapsed() >= HEARD_INTERVAL {
            last_heard = Instant::now();
            shared.handler.heard(peer);
        }
        let mut batch_group = GroupId(0);
        let mut batch_bytes = 0;
        while let Some(frame) = reader.arrived()? {
            let frame = decompressor.expand(frame, reader.body_bytes_max())?;
            if frame.kind == Kind::Ping {
                answer_ping(channel, &frame)?;
                let ping: wire::Ping = codec::decode_body(Kind::Ping, frame.body)?;
                shared.handler.pinged(peer, &ping.payload);
                continue;
            }
            if frame.kind != Kind::Messages {
                return Err(FrameError::Unexpected {
                    found: frame.kind,
                    expected: "messages",
                }
                .into());
            }
            let frame_bytes = frame.body.len();
            let envelopes = codec::decode_messages(frame.body).inspect_err(|error| {
                if matches!(error, FrameError::NewerEntry { .. }) {
                    shared.handler.unreadable(error.to_string());
                }
            })?;
            check_sender_and_receiver(&envelopes, peer, shared.identity.node_id)?;
            let ends_batch = frame.group != batch_group || batch_bytes >= BATCH_BYTES_TARGET;
            if ends_batch && !batch.is_empty() {
                batch_bytes = 0;
                shared
                    .handler
                    .received(batch_group, std::mem::take(&mut batch));
            }
            batch_group = frame.group;
            batch_bytes += frame_bytes;
            batch.extend(envelopes);
        }
        if !batch.is_empty() {
            last_heard = Instant::now();
            shared.heard(peer);
            if shared.stopping() {
                return Ok(());
            }
            shared
                .handler
                .received(batch_group, std::mem::take(&mut batch));
        }
    }
}

fn answer_ping(channel: &Channel, ping: &Frame) -> Result<(), ConnectionError> {
    let mut buffer = Vec::new();
    frame::encode(&mut buffer, Kind::Pong, ping.group, |body| {
        body.extend_from_slice(&ping.body)
    });
    // This write cannot block forever: the dialer always reads, and if it stops, `TCP_USER_TIMEOUT`
    // closes the connection.
    Ok(channel.write_all(&buffer)?)
}

fn check_sender_and_receiver(
    envelopes: &[Envelope],
    peer: NodeId,
    here: NodeId,
) -> Result<(), FrameError> {
    match envelopes
        .iter()
        .find(|envelope| envelope.from != peer || envelope.to != here)
    {
        None => Ok(()),
        Some(stray) => Err(codec::malformed(
            Kind::Messages,
            format!(
                "a message from {} to {} on the connection from {} to {}",
                stray.from.0, stray.to.0, peer.0, here.0
            ),
        )),
    }
}
