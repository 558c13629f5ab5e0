//! OP_MSG with BSON types, on top of `wire_protocol::frame`.

use bson::{RawDocument, RawDocumentBuf};
use wire_protocol::frame::{self, FrameError};

/// The name and documents of a document sequence, such as the batch of an insert.
pub type Sequence<'a> = (&'a str, &'a [RawDocumentBuf]);

/// Encodes a request.
pub fn encode(request_id: i32, body: &RawDocument, sequence: Option<Sequence<'_>>) -> Vec<u8> {
    let sequence =
        sequence.map(|(name, documents)| (name, documents.iter().map(|it| it.as_bytes())));
    let mut message = Vec::new();
    frame::write_request(&mut message, request_id, body.as_bytes(), sequence);
    message
}

/// Decodes a whole reply into the id of its request and its body.
pub fn decode(message: &[u8]) -> Result<(i32, &RawDocument), String> {
    let (header, body) = frame::parse_reply(message).map_err(|error| match error {
        FrameError::Opcode(opcode) => format!("opcode {opcode} where OP_MSG was expected"),
        other => other.to_string(),
    })?;
    let body =
        RawDocument::from_bytes(body).map_err(|error| format!("malformed document: {error}"))?;
    Ok((header.response_to, body))
}
