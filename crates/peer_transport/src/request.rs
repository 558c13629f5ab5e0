//! One-shot requests on a new connection: join requests, and small requests that the `Handler`
//! defines. The caller need not be a member.

use std::collections::{BTreeMap, VecDeque};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus::GroupId;
use prost::Message as _;

use crate::compression::{Compressor, Decompressor};
use crate::connection::{Channel, ConnectionError};
use crate::frame::{self, BODY_BYTES_MAX, Frame, FrameError, Kind};
use crate::opening::{self, Opened};
use crate::request_slots::REQUEST_SLOTS;
use crate::security::Security;
use crate::{
    Compression, Handler, JoinReply, JoinRequest, PeerAddress, TransportError, codec, handshake,
    wire,
};

/// The connection is considered broken if data stays unacknowledged for this long.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial timeout of one join attempt, after which the next member is tried. It doubles after
/// each pass over the addresses. It starts short because all nodes may be configured to join each
/// other, and nodes that are not members yet accept connections but do not reply.
const JOIN_ATTEMPT_MIN: Duration = Duration::from_secs(1);
const JOIN_ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// The pause between passes over the join addresses, which gives an election time to finish.
const JOIN_PAUSE: Duration = Duration::from_millis(200);
/// The minimum size of a reply to compress. A smaller reply fits the initial TCP congestion window,
/// so compressing it saves no round trip.
const COMPRESSED_REPLY_BYTES_MIN: usize = 12 << 10;
/// The maximum number of redirects to follow in one pass over the join addresses.
const REDIRECTS_MAX: usize = 8;

/// Sends a join request to each address in turn, following redirects to the leader, until a member
/// accepts or refuses it, or `timeout` expires. Unreachable and leaderless members are retried.
pub fn request_join(
    security: &Security,
    addresses: &[PeerAddress],
    request: &JoinRequest,
    timeout: Duration,
) -> Result<JoinReply, TransportError> {
    let deadline = Instant::now() + timeout;
    // The last result from each address.
    let mut said: BTreeMap<String, String> = BTreeMap::new();
    let mut patience = JOIN_ATTEMPT_MIN;
    loop {
        let mut to_ask: VecDeque<PeerAddress> = addresses.iter().cloned().collect();
        let mut redirects_left = REDIRECTS_MAX;
        while let Some(address) = to_ask.pop_front() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            match ask_to_join(security, &address, request, left.min(patience)) {
                Ok(JoinReply::Redirect { leader }) if redirects_left > 0 => {
                    redirects_left -= 1;
                    said.insert(
                        address.0.clone(),
                        format!("{address} reports {leader} as the leader"),
                    );
                    to_ask.push_front(leader);
                }
                Ok(JoinReply::Redirect { leader }) => {
                    let text = format!("redirect loop at {address}, last to {leader}");
                    said.insert(address.0, text);
                }
                Ok(JoinReply::NotNow { reason }) => {
                    let text = format!("{address}: {reason}");
                    said.insert(address.0, text);
                }
                Ok(decided) => return Ok(decided),
                Err(error) => {
                    said.insert(address.0, error.to_string());
                }
            }
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() || addresses.is_empty() {
            let all: Vec<String> = said.into_values().collect();
            return Err(TransportError::JoinTimedOut {
                seconds: timeout.as_secs(),
                last: match all.is_empty() {
                    true => "no member was contacted".to_owned(),
                    false => all.join("; "),
                },
            });
        }
        patience = (patience * 2).min(JOIN_ATTEMPT_MAX);
        thread::sleep(left.min(JOIN_PAUSE));
    }
}

/// Sends a small request to the member at `address`; see [`Handler::request`].
///
/// `timeout` applies to each step: connecting, TLS, keyfile authentication and the reply. A single
/// timeout would not do: the steps take five round trips in total, which on a slow link could
/// exceed a timeout meant to detect a dead member.
pub fn peer_request(
    security: &Security,
    address: &PeerAddress,
    kind: u8,
    body: &[u8],
    timeout: Duration,
) -> Result<Vec<u8>, TransportError> {
    let message = wire::Request {
        kind: u32::from(kind),
        body: Bytes::copy_from_slice(body),
        accepts_compression: true,
    };
    let write = |buffer: &mut Vec<u8>| codec::encode_body(buffer, &message);
    let answer = exchange(
        security,
        address,
        Kind::Request,
        write,
        Kind::Reply,
        timeout,
    )?;
    let reply: wire::Reply = codec::decode_body(Kind::Reply, answer.body).map_err(|source| {
        TransportError::Protocol {
            address: address.clone(),
            source,
        }
    })?;
    Ok(reply.body.to_vec())
}

/// Answers the request that is the first frame of a one-shot connection. The caller closes the
/// connection.
pub fn answer(
    channel: &Channel,
    opening: Frame,
    handler: &dyn Handler,
    compression: Compression,
) -> Result<(), ConnectionError> {
    let mut buffer = Vec::new();
    match opening.kind {
        Kind::Join => {
            let reply = handler.join(codec::decode_join(opening.body)?);
            frame::encode(&mut buffer, Kind::JoinReply, GroupId(0), |body| {
                codec::encode_join_reply(body, &reply)
            });
        }
        Kind::Request => {
            let request: wire::Request = codec::decode_body(Kind::Request, opening.body)?;
            let kind = u8::try_from(request.kind)
                .map_err(|_| codec::malformed(Kind::Request, "a request kind above 255"))?;
            match handler.request(kind, &request.body) {
                Ok(reply) if reply.len() + frame::HEADER_BYTES < BODY_BYTES_MAX => {
                    let may_compress =
                        request.accepts_compression && compression != Compression::Never;
                    encode_reply(&mut buffer, reply, may_compress)?;
                }
                Ok(reply) => handshake::refuse(
                    channel,
                    format!("the response is too long ({} bytes)", reply.len()),
                )?,
                Err(reason) => handshake::refuse(channel, reason)?,
            }
        }
        found => {
            return Err(FrameError::Unexpected {
                found,
                expected: "a request",
            }
            .into());
        }
    }
    Ok(channel.write_all(&buffer)?)
}

fn encode_reply(buffer: &mut Vec<u8>, reply: Vec<u8>, may_compress: bool) -> std::io::Result<()> {
    let reply = wire::Reply { body: reply.into() };
    let bytes = reply.encoded_len();
    if may_compress && bytes >= COMPRESSED_REPLY_BYTES_MIN && Compressor::fits(bytes) {
        Compressor::default().encode(buffer, Kind::Reply, GroupId(0), &reply.encode_to_vec())?;
    } else {
        frame::encode(buffer, Kind::Reply, GroupId(0), |body| {
            codec::encode_body(body, &reply)
        });
    }
    Ok(())
}

fn ask_to_join(
    security: &Security,
    address: &PeerAddress,
    request: &JoinRequest,
    timeout: Duration,
) -> Result<JoinReply, TransportError> {
    let write = |buffer: &mut Vec<u8>| codec::encode_join(buffer, request);
    let answer = exchange(
        security,
        address,
        Kind::Join,
        write,
        Kind::JoinReply,
        timeout,
    )?;
    codec::decode_join_reply(answer.body).map_err(|source| TransportError::Protocol {
        address: address.clone(),
        source,
    })
}

fn exchange(
    security: &Security,
    address: &PeerAddress,
    kind: Kind,
    body: impl FnOnce(&mut Vec<u8>),
    expected: Kind,
    timeout: Duration,
) -> Result<Frame, TransportError> {
    let mut buffer = Vec::new();
    frame::encode(&mut buffer, kind, GroupId(0), body);
    let exchanged = (|| {
        let _slot = REQUEST_SLOTS.acquire(address, timeout)?;
        let Opened {
            channel,
            mut reader,
        } = opening::dial(security, address, timeout, UNACKNOWLEDGED_TIMEOUT)?;
        channel.write_all(&buffer)?;
        reader.allow(BODY_BYTES_MAX);
        let answer = reader.next_before(Instant::now() + timeout)?;
        Ok(Decompressor::default().expand(answer, BODY_BYTES_MAX)?)
    })();
    let address = || address.clone();
    match exchanged {
        Ok(frame) if frame.kind == expected => Ok(frame),
        Ok(frame) if frame.kind == Kind::Refused => {
            let reason = codec::decode_body::<wire::Refused>(Kind::Refused, frame.body)
                .map_or_else(|error| error.to_string(), |refused| refused.reason);
            Err(TransportError::Refused {
                address: address(),
                reason,
            })
        }
        Ok(frame) => {
            let source = FrameError::Unexpected {
                found: frame.kind,
                expected: "a response",
            };
            Err(TransportError::Protocol {
                address: address(),
                source,
            })
        }
        Err(ConnectionError::Frame(source)) => Err(TransportError::Protocol {
            address: address(),
            source,
        }),
        Err(ConnectionError::Refused(reason) | ConnectionError::Source(reason)) => {
            Err(TransportError::Refused {
                address: address(),
                reason,
            })
        }
        Err(ConnectionError::Io(source)) => Err(TransportError::Unreachable {
            address: address(),
            source,
        }),
        Err(ConnectionError::Closed) => {
            let source = std::io::Error::new(
                std::io::ErrorKind::UnexpectedEof,
                "the peer closed the connection without responding",
            );
            Err(TransportError::Unreachable {
                address: address(),
                source,
            })
        }
    }
}
