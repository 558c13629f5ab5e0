//! The framing of peer connections: a fixed header and a body.
//!
//! All integers are little-endian:
//!
//! ```text
//!  0        4         5      6          8        12       16         24
//!  | magic  | version | kind | reserved | length | crc32c | group id | body (length bytes) …
//! ```
//!
//! The checksum covers the header fields that precede it, the group id and the body. The reader
//! limits `length`, and its buffer grows only as bytes arrive, so a forged length allocates
//! nothing.

use bytes::{Buf, Bytes, BytesMut};
use consensus::GroupId;

/// First bytes of every frame.
pub const MAGIC: u32 = u32::from_le_bytes(*b"cspf");
// The acceptor distinguishes plaintext from TLS by a connection's first byte, so the two must
// differ.
const _: () = assert!(MAGIC.to_le_bytes()[0] != tls::FIRST_BYTE);
/// Version of the frame layout itself; protocol versions are agreed in the handshake.
pub const FRAME_VERSION: u8 = 1;

const VERSION_AT: usize = 4;
const KIND_AT: usize = VERSION_AT + 1;
const RESERVED_AT: usize = KIND_AT + 1;
const LENGTH_AT: usize = RESERVED_AT + 2;
const CHECKSUM_AT: usize = LENGTH_AT + 4;
const GROUP_AT: usize = CHECKSUM_AT + 4;
/// The size of a frame header.
pub const HEADER_BYTES: usize = GROUP_AT + 8;

/// The maximum body size on an established connection. It leaves room for a log entry that holds
/// the largest client message (48 MiB).
pub const BODY_BYTES_MAX: usize = 64 << 20;
/// The largest body before the handshake is complete.
pub const GREETING_BYTES_MAX: usize = 256 << 10;
/// A batch of messages is split into frames of about this size.
pub const BATCH_BYTES_TARGET: usize = 1 << 20;
/// The maximum size of a snapshot chunk. It leaves room for the largest document (16 MiB), which is
/// not split.
pub const CHUNK_BYTES_MAX: usize = 32 << 20;

const _: () = assert!(BODY_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(CHUNK_BYTES_MAX < BODY_BYTES_MAX && BATCH_BYTES_TARGET < BODY_BYTES_MAX);

/// The type of a frame's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// The dialer's half of the handshake.
    Hello = 1,
    /// The acceptor's half of the handshake.
    HelloReply = 2,
    /// A refusal with its reason, from either side; the connection is then closed.
    Refused = 3,
    /// Raft messages.
    Messages = 4,
    /// A snapshot's metadata, which starts a transfer.
    SnapshotBegin = 5,
    /// A chunk of a snapshot.
    SnapshotChunk = 6,
    /// All chunks of the snapshot have been sent.
    SnapshotEnd = 7,
    /// The snapshot is durable at the receiver.
    SnapshotDone = 8,
    /// A request to join the cluster.
    Join = 9,
    /// The answer to `Join`.
    JoinReply = 10,
    /// A one-shot request, whose meaning the `Handler` defines.
    Request = 11,
    /// The answer to `Request`.
    Reply = 12,
    /// The receiver's resume point for a snapshot.
    SnapshotResume = 13,
    /// The number of snapshot bytes that the receiver has processed.
    SnapshotAcknowledged = 14,
    /// A probe that measures the round-trip time.
    Ping = 15,
    /// The answer to `Ping`, which echoes the ping's body.
    Pong = 16,
    /// A nonce for keyfile authentication.
    Challenge = 17,
    /// The response to `Challenge`.
    Proof = 18,
    /// A `Messages` or `Reply` frame, compressed; sent only to a peer that accepts it.
    Compressed = 19,
}

impl Kind {
    pub(crate) fn from_byte(byte: u8) -> Option<Kind> {
        use Kind::*;
        let all = [
            Hello,
            HelloReply,
            Refused,
            Messages,
            SnapshotBegin,
            SnapshotChunk,
            SnapshotEnd,
            SnapshotDone,
            Join,
            JoinReply,
            Request,
            Reply,
            SnapshotResume,
            SnapshotAcknowledged,
            Ping,
            Pong,
            Challenge,
            Proof,
            Compressed,
        ];
        all.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A violation of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The magic number is wrong, so the remote end does not speak the peer protocol.
    #[error(
        "the first bytes are not a peer frame ({found:#010x}); is this another service's port?"
    )]
    NotAFrame {
        /// The four bytes found.
        found: u32,
    },
    /// The frame layout version is unknown to this build.
    #[error(
        "frame layout version {found} is unknown to this build (expected {FRAME_VERSION}); upgrade the older side"
    )]
    UnknownVersion {
        /// The version found.
        found: u8,
    },
    /// The frame kind is unknown to this build.
    #[error("frame kind {found} is unknown to this build")]
    UnknownKind {
        /// The kind found.
        found: u8,
    },
    /// The announced body is larger than this connection allows.
    #[error("a frame of {announced} bytes exceeds the limit of {allowed}")]
    TooLong {
        /// The body size that the frame declares.
        announced: usize,
        /// The connection's current limit on body size.
        allowed: usize,
    },
    /// A log entry requires a feature level that this build does not support.
    #[error("log entry {index} needs feature level {needed}, which this version does not support")]
    NewerEntry {
        /// The entry's log index.
        index: u64,
        /// The feature level that the entry requires.
        needed: u32,
    },
    /// The frame is corrupt.
    #[error("frame checksum mismatch")]
    Checksum,
    /// The body cannot be decoded as its kind.
    #[error("a {kind:?} frame's body is malformed: {detail}")]
    Body {
        /// The frame's kind.
        kind: Kind,
        /// What is wrong.
        detail: String,
    },
    /// A valid frame that is out of sequence.
    #[error("expected {expected}, received a {found:?} frame")]
    Unexpected {
        /// The frame's kind.
        found: Kind,
        /// A description of the expected frame.
        expected: &'static str,
    },
}

/// A complete frame with a verified checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The type of the body.
    pub kind: Kind,
    /// The frame's Raft group, or 0 for none.
    pub group: GroupId,
    /// The body's bytes.
    pub body: Bytes,
}

/// Appends a frame to `buffer`; `body` writes the body's bytes at the end of the buffer it is given.
///
/// Panics if the body exceeds [`BODY_BYTES_MAX`], so callers must limit the size of what they send.
pub fn encode(buffer: &mut Vec<u8>, kind: Kind, group: GroupId, body: impl FnOnce(&mut Vec<u8>)) {
    let start = buffer.len();
    buffer.extend_from_slice(&MAGIC.to_le_bytes());
    buffer.extend_from_slice(&[FRAME_VERSION, kind as u8, 0, 0]);
    buffer.extend_from_slice(&[0; 8]);
    buffer.extend_from_slice(&group.0.to_le_bytes());
    debug_assert_eq!(buffer.len() - start, HEADER_BYTES);
    body(buffer);
    let length = buffer.len() - start - HEADER_BYTES;
    assert!(
        length <= BODY_BYTES_MAX,
        "a frame body of {length} bytes exceeds the bound"
    );
    buffer[start + LENGTH_AT..start + CHECKSUM_AT].copy_from_slice(&(length as u32).to_le_bytes());
    let checksum = checksum(&buffer[start..]);
    buffer[start + CHECKSUM_AT..start + GROUP_AT].copy_from_slice(&checksum.to_le_bytes());
}

/// Takes one frame from the front of `buffer`, or `None` if more bytes are needed. After an error,
/// close the connection.
pub fn decode(buffer: &mut BytesMut, body_bytes_max: usize) -> Result<Option<Frame>, FrameError> {
    if buffer.len() < HEADER_BYTES {
        return Ok(None);
    }
    let found = u32::from_le_bytes(four(buffer, 0));
    if found != MAGIC {
        return Err(FrameError::NotAFrame { found });
    }
    if buffer[VERSION_AT] != FRAME_VERSION {
        return Err(FrameError::UnknownVersion {
            found: buffer[VERSION_AT],
        });
    }
    let announced = u32::from_le_bytes(four(buffer, LENGTH_AT)) as usize;
    if announced > body_bytes_max {
        return Err(FrameError::TooLong {
            announced,
            allowed: body_bytes_max,
        });
    }
    if buffer.len() < HEADER_BYTES + announced {
        return Ok(None);
    }
    let mut whole = buffer.split_to(HEADER_BYTES + announced).freeze();
    if checksum(&whole) != u32::from_le_bytes(four(&whole, CHECKSUM_AT)) {
        return Err(FrameError::Checksum);
    }
    let kind = Kind::from_byte(whole[KIND_AT]).ok_or(FrameError::UnknownKind {
        found: whole[KIND_AT],
    })?;
    whole.advance(GROUP_AT);
    let group = GroupId(whole.get_u64_le());
    Ok(Some(Frame {
        kind,
        group,
        body: whole,
    }))
}

/// How many more bytes the frame at the front of `buffer` needs. While the header is incomplete,
/// only the missing header bytes are counted.
pub fn bytes_missing(buffer: &[u8]) -> usize {
    if buffer.len() < HEADER_BYTES {
        return HEADER_BYTES - buffer.len();
    }
    let announced = u32::from_le_bytes(four(buffer, LENGTH_AT)) as usize;
    (HEADER_BYTES + announced).saturating_sub(buffer.len())
}

fn checksum(frame: &[u8]) -> u32 {
    let before = crc32c::crc32c(&frame[..CHECKSUM_AT]);
    crc32c::crc32c_append(before, &frame[GROUP_AT..])
}

fn four(bytes: &[u8], at: usize) -> [u8; 4] {
    bytes[at..at + 4].try_into().expect("a slice of four bytes")
}

#[cfg(test)]
mod tests;
