//! The client's side of OP_MSG: writing requests and reading replies.

use std::io::{self, Read, Write};

use super::{FrameError, HEADER_BYTES, Header, OP_MSG, SECTION_SEQUENCE};

/// Why a message could not be read from a stream.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The stream failed or ended.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The bytes are not a valid message.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// Appends an OP_MSG with a body and at most one named document sequence.
pub fn write_request<'a>(
    out: &mut Vec<u8>,
    request_id: i32,
    body: &[u8],
    sequence: Option<(&str, impl Iterator<Item = &'a [u8]>)>,
) {
    let start = out.len();
    super::write_message(out, request_id, 0, 0, body);
    let Some((name, documents)) = sequence else {
        return;
    };
    out.push(SECTION_SEQUENCE);
    let section = out.len();
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(name.as_bytes());
    out.push(0);
    documents.for_each(|document| out.extend_from_slice(document));
    for at in [start, section] {
        let length = u32::try_from(out.len() - at).expect("callers keep messages under 48 MB");
        out[at..at + 4].copy_from_slice(&length.to_le_bytes());
    }
}

/// An OP_MSG with only a body, and request id 1.
pub fn request(body: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    super::write_message(&mut message, 1, 0, 0, body);
    message
}

/// Replaces the contents of `message` with the next message of any opcode, header included.
pub fn read_message(stream: &mut impl Read, message: &mut Vec<u8>) -> Result<(), ReadError> {
    message.resize(HEADER_BYTES, 0);
    stream.read_exact(message)?;
    let length = super::message_length(message)?.expect("the header was read");
    stream
        .take((length - HEADER_BYTES) as u64)
        .read_to_end(message)?;
    if message.len() < length {
        return Err(ReadError::Io(io::ErrorKind::UnexpectedEof.into()));
    }
    Ok(())
}

/// The header and body of a whole OP_MSG. Other opcodes are errors.
pub fn parse_reply(message: &[u8]) -> Result<(Header, &[u8]), FrameError> {
    let header = Header::parse(message)?;
    if header.opcode != OP_MSG {
        return Err(FrameError::Opcode(header.opcode));
    }
    Ok((header, super::parse_message(message)?.body))
}

/// Sends one command and returns the body of its reply.
pub fn exchange(stream: &mut (impl Read + Write), command: &[u8]) -> Result<Vec<u8>, ReadError> {
    let mut message = request(command);
    stream.write_all(&message)?;
    read_message(stream, &mut message)?;
    Ok(parse_reply(&message)?.1.to_vec())
}
