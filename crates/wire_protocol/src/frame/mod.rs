//! Frames of the MongoDB wire protocol: OP_MSG, the handshake's OP_QUERY and OP_REPLY, and the
//! OP_COMPRESSED envelope.
//!
//! Parsing borrows from the connection's read buffer and copies nothing. It checks lengths, flags,
//! sections and the checksum; the caller validates the BSON. After any error the message boundaries
//! are unreliable, so close the connection.
//!
//! Follows the specification "MongoDB Wire Protocol" and drivers' "OP_MSG" specification.

mod request;
#[cfg(test)]
mod tests;

pub use request::{ReadError, exchange, parse_reply, read_message, request, write_request};

/// Largest message in either direction.
pub const MESSAGE_BYTES_MAX: usize = 48_000_000;
/// Size of the header: length, request id, `responseTo` and opcode.
pub const HEADER_BYTES: usize = 16;
/// Offset of the body in an OP_MSG that starts with its body section.
pub const BODY_OFFSET: usize = HEADER_BYTES + FLAGS_BYTES + 1;
const CHECKSUM_BYTES: usize = 4;
const FLAGS_BYTES: usize = 4;
/// The shortest BSON document: its length and the closing zero.
const DOCUMENT_BYTES_MIN: usize = 5;

/// Opcode of the reply to an OP_QUERY.
pub const OP_REPLY: i32 = 1;
/// Opcode of the legacy request, which drivers still use for the handshake.
pub const OP_QUERY: i32 = 2004;
/// Opcode of a compressed message.
pub const OP_COMPRESSED: i32 = 2012;
/// Opcode of a command or its reply.
pub const OP_MSG: i32 = 2013;

/// OP_MSG flag: the message ends with a CRC-32C.
pub const CHECKSUM_PRESENT: u32 = 1;
/// OP_MSG flag: the receiver must not reply, and another message may follow.
pub const MORE_TO_COME: u32 = 1 << 1;
/// OP_MSG flag: the client accepts several replies to this request.
pub const EXHAUST_ALLOWED: u32 = 1 << 16;
/// The mask of the OP_MSG flags (bits 0-15) that the receiver must reject if it does not know them.
const REQUIRED_FLAGS: u32 = 0xffff;

const SECTION_BODY: u8 = 0;
const SECTION_SEQUENCE: u8 = 1;

/// OP_REPLY's `AwaitCapable` flag; always set.
const REPLY_AWAIT_CAPABLE: i32 = 8;

/// A framing error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The declared length is out of range.
    #[error("message length {0} is outside 16..=48000000")]
    Length(i32),
    /// The opcode is not supported here.
    #[error("unknown opcode {0}")]
    Opcode(i32),
    /// The message ends inside the named part.
    #[error("the message is truncated in its {0}")]
    Truncated(&'static str),
    /// A required flag bit (bits 0-15) is set, but unknown.
    #[error("unknown required flag bits {0:#x}")]
    Flags(u32),
    /// A section is neither a body nor a document sequence.
    #[error("unknown section kind {0}")]
    SectionKind(u8),
    /// The number of body sections is not one.
    #[error("a message must have exactly one body, found {0}")]
    Bodies(usize),
    /// The length of a document or section does not fit the message.
    #[error("invalid length {0} inside the message")]
    InnerLength(i32),
    /// A sequence name or namespace is not UTF-8.
    #[error("a name is not UTF-8")]
    Name,
    /// The CRC-32C does not match.
    #[error("checksum mismatch")]
    Checksum,
    /// The compressor id is not supported.
    #[error("compression algorithm {0} is not supported")]
    Compressor(u8),
    /// The compressed data is corrupt.
    #[error("decompressed size does not match the declared size")]
    Compressed,
}

/// The 16 bytes before every message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The length of the whole message in bytes, including this header.
    pub length: usize,
    /// Chosen by the sender; the reply repeats it as `responseTo`.
    pub request_id: i32,
    /// The id of the request that this message answers; 0 in a request.
    pub response_to: i32,
    /// [`OP_MSG`], [`OP_QUERY`] or [`OP_COMPRESSED`].
    pub opcode: i32,
}

impl Header {
    /// Reads the header at the start of `bytes`, which hold at least [`HEADER_BYTES`].
    pub fn parse(bytes: &[u8]) -> Result<Self, FrameError> {
        let field = |at| i32_at(bytes, at).ok_or(FrameError::Truncated("header"));
        let header = Header {
            request_id: field(4)?,
            response_to: field(8)?,
            opcode: field(12)?,
            length: checked_length(field(0)?)?,
        };
        if !matches!(header.opcode, OP_MSG | OP_QUERY | OP_COMPRESSED) {
            return Err(FrameError::Opcode(header.opcode));
        }
        Ok(header)
    }
}

/// The declared length of the message at the start of `bytes`; `None` if fewer than four bytes are
/// available.
pub fn message_length(bytes: &[u8]) -> Result<Option<usize>, FrameError> {
    i32_at(bytes, 0).map(checked_length).transpose()
}

fn checked_length(declared: i32) -> Result<usize, FrameError> {
    let length = usize::try_from(declared).ok();
    let length = length.filter(|length| (HEADER_BYTES..=MESSAGE_BYTES_MAX).contains(length));
    length.ok_or(FrameError::Length(declared))
}

/// A document sequence (section kind 1): a name and documents back to back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sequence<'a> {
    /// The command field that the documents belong to.
    pub name: &'a str,
    bytes: &'a [u8],
}

impl<'a> Sequence<'a> {
    /// Iterates over the bytes of each document. The parser has already checked their length
    /// prefixes.
    pub fn documents(&self) -> SequenceDocuments<'a> {
        SequenceDocuments { rest: self.bytes }
    }
}

/// Walks a sequence's documents.
pub struct SequenceDocuments<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for SequenceDocuments<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let length = document_length(self.rest).ok()?;
        let (document, rest) = self.rest.split_at(length);
        self.rest = rest;
        Some(document)
    }
}

/// A parsed OP_MSG.
#[derive(Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// The flag bits.
    pub flags: u32,
    /// The command or reply, as BSON.
    pub body: &'a [u8],
    /// The document sequences, in message order.
    pub sequences: Vec<Sequence<'a>>,
}

impl Message<'_> {
    /// Whether [`MORE_TO_COME`] is set.
    pub fn more_to_come(&self) -> bool {
        self.flags & MORE_TO_COME != 0
    }

    /// Whether [`EXHAUST_ALLOWED`] is set.
    pub fn exhaust_allowed(&self) -> bool {
        self.flags & EXHAUST_ALLOWED != 0
    }
}

/// Parses an OP_MSG; `message` is the whole message with its header.
pub fn parse_message(message: &[u8]) -> Result<Message<'_>, FrameError> {
    let flags = i32_at(message, HEADER_BYTES).ok_or(FrameError::Truncated("flags"))? as u32;
    let unknown = flags & REQUIRED_FLAGS & !(CHECKSUM_PRESENT | MORE_TO_COME);
    if unknown != 0 {
        return Err(FrameError::Flags(unknown));
    }
    let mut end = message.len();
    if flags & CHECKSUM_PRESENT != 0 {
        end = end
            .checked_sub(CHECKSUM_BYTES)
            .filter(|end| *end >= HEADER_BYTES + FLAGS_BYTES)
            .ok_or(FrameError::Truncated("checksum"))?;
        let expected = i32_at(message, end).ok_or(FrameError::Truncated("checksum"))? as u32;
        if crc32c::crc32c(&message[..end]) != expected {
            return Err(FrameError::Checksum);
        }
    }
    parse_sections(flags, &message[HEADER_BYTES + FLAGS_BYTES..end])
}

fn parse_sections(flags: u32, mut rest: &[u8]) -> Result<Message<'_>, FrameError> {
    let mut body = None;
    let mut sequences = Vec::new();
    while let Some((kind, section)) = rest.split_first() {
        match *kind {
            SECTION_BODY => {
                let (document, after) = section.split_at(document_length(section)?);
                if body.replace(document).is_some() {
                    return Err(FrameError::Bodies(2));
                }
                rest = after;
            }
            SECTION_SEQUENCE => {
                let (sequence, after) = parse_sequence(section)?;
                sequences.push(sequence);
                rest = after;
            }
            other => return Err(FrameError::SectionKind(other)),
        }
    }
    Ok(Message {
        flags,
        body: body.ok_or(FrameError::Bodies(0))?,
        sequences,
    })
}

fn parse_sequence(section: &[u8]) -> Result<(Sequence<'_>, &[u8]), FrameError> {
    let length = i32_at(section, 0).ok_or(FrameError::Truncated("document sequence"))?;
    let size = usize::try_from(length).map_err(|_| FrameError::InnerLength(length))?;
    if size < 5 || size > section.len() {
        return Err(FrameError::InnerLength(length));
    }
    let (content, after) = section.split_at(size);
    let content = &content[4..];
    let (name, bytes) = split_name(content)?;
    let mut unread = bytes;
    while !unread.is_empty() {
        unread = &unread[document_length(unread)?..];
    }
    Ok((Sequence { name, bytes }, after))
}

/// A legacy OP_QUERY, as used for the handshake.
#[derive(Debug, PartialEq, Eq)]
pub struct Query<'a> {
    /// `database.collection`
    pub namespace: &'a str,
    /// The command, as BSON.
    pub document: &'a [u8],
}

/// Parses an OP_QUERY; `message` is the whole message with its header.
pub fn parse_query(message: &[u8]) -> Result<Query<'_>, FrameError> {
    let after_flags = message
        .get(HEADER_BYTES + FLAGS_BYTES..)
        .ok_or(FrameError::Truncated("flags"))?;
    let (namespace, rest) = split_name(after_flags)?;
    let skip_and_count = 8;
    let document = rest
        .get(skip_and_count..)
        .ok_or(FrameError::Truncated("query"))?;
    let length = document_length(document)?;
    Ok(Query {
        namespace,
        document: &document[..length],
    })
}

/// The fields of an OP_COMPRESSED; `data` is still compressed.
#[derive(Debug, PartialEq, Eq)]
pub struct Compressed<'a> {
    /// Opcode of the wrapped message.
    pub original_opcode: i32,
    /// Uncompressed size, without a header.
    pub original_bytes: usize,
    /// Id of the compression algorithm.
    pub compressor: u8,
    /// The compressed message, without a header.
    pub data: &'a [u8],
}

/// Parses an OP_COMPRESSED; `message` is the whole message with its header.
pub fn parse_compressed(message: &[u8]) -> Result<Compressed<'_>, FrameError> {
    let at = HEADER_BYTES;
    let original_opcode = i32_at(message, at).ok_or(FrameError::Truncated("original opcode"))?;
    let size = i32_at(message, at + 4).ok_or(FrameError::Truncated("original size"))?;
    let compressor = *message
        .get(at + 8)
        .ok_or(FrameError::Truncated("compressor"))?;
    let original_bytes = usize::try_from(size).map_err(|_| FrameError::InnerLength(size))?;
    if original_bytes > MESSAGE_BYTES_MAX - HEADER_BYTES {
        return Err(FrameError::InnerLength(size));
    }
    if !matches!(original_opcode, OP_MSG | OP_QUERY) {
        return Err(FrameError::Opcode(original_opcode));
    }
    Ok(Compressed {
        original_opcode,
        original_bytes,
        compressor,
        data: &message[at + 9..],
    })
}

/// Appends an OP_MSG with one body and no checksum.
pub fn write_message(
    out: &mut Vec<u8>,
    request_id: i32,
    response_to: i32,
    flags: u32,
    body: &[u8],
) {
    out.reserve(BODY_OFFSET + body.len());
    write_message_head(out, request_id, response_to, flags, body.len());
    out.extend_from_slice(body);
}

/// Appends the part of [`write_message`] before the body: header, flags and section kind.
pub fn write_message_head(
    out: &mut Vec<u8>,
    request_id: i32,
    response_to: i32,
    flags: u32,
    body_bytes: usize,
) {
    write_header(
        out,
        BODY_OFFSET + body_bytes,
        request_id,
        response_to,
        OP_MSG,
    );
    out.extend_from_slice(&flags.to_le_bytes());
    out.push(SECTION_BODY);
}

/// Appends an OP_REPLY with one document.
pub fn write_reply(out: &mut Vec<u8>, request_id: i32, response_to: i32, document: &[u8]) {
    let length = HEADER_BYTES + 20 + document.len();
    out.reserve(length);
    write_header(out, length, request_id, response_to, OP_REPLY);
    out.extend_from_slice(&REPLY_AWAIT_CAPABLE.to_le_bytes());
    out.extend_from_slice(&0i64.to_le_bytes()); // cursor id
    out.extend_from_slice(&0i32.to_le_bytes()); // starting from
    out.extend_from_slice(&1i32.to_le_bytes()); // documents returned
    out.extend_from_slice(document);
}

/// Appends a message header.
pub fn write_header(
    out: &mut Vec<u8>,
    length: usize,
    request_id: i32,
    response_to: i32,
    opcode: i32,
) {
    let length = i32::try_from(length).expect("replies are bounded far below 2 GiB");
    for field in [length, request_id, response_to, opcode] {
        out.extend_from_slice(&field.to_le_bytes());
    }
}

/// The declared length of the document at the start of `bytes`. Fails unless the document fits
/// within `bytes`.
fn document_length(bytes: &[u8]) -> Result<usize, FrameError> {
    let claimed = i32_at(bytes, 0).ok_or(FrameError::Truncated("document"))?;
    let length = usize::try_from(claimed).map_err(|_| FrameError::InnerLength(claimed))?;
    if length < DOCUMENT_BYTES_MIN || length > bytes.len() {
        return Err(FrameError::InnerLength(claimed));
    }
    Ok(length)
}

/// Splits a zero-terminated name off the front.
fn split_name(bytes: &[u8]) -> Result<(&str, &[u8]), FrameError> {
    let end = bytes
        .iter()
        .position(|byte| *byte == 0)
        .ok_or(FrameError::Truncated("name"))?;
    let name = std::str::from_utf8(&bytes[..end]).map_err(|_| FrameError::Name)?;
    Ok((name, &bytes[end + 1..]))
}

fn i32_at(bytes: &[u8], at: usize) -> Option<i32> {
    let four = bytes.get(at..at + 4)?;
    Some(i32::from_le_bytes(four.try_into().expect("four bytes")))
}
