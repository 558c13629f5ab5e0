//! Answers the first message of a rejected connection with an error, so that the driver reports the
//! cause instead of a closed socket.
//!
//! Only the message's header is parsed. A TLS client gets no answer; the server log has the cause.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use document::raw::DocumentWriter;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use wire_protocol::frame::{self, HEADER_BYTES, Header, OP_QUERY};

use crate::failure::Failure;

/// The maximum number of rejected connections that wait for an answer. Further rejected connections
/// are closed without one.
const PENDING_MAX: usize = 8;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The rejected connections that wait for their answer. They do not count as client connections.
pub(super) struct Rejections(Arc<Semaphore>);

impl Rejections {
    pub(super) fn new() -> Self {
        Rejections(Arc::new(Semaphore::new(PENDING_MAX)))
    }

    /// Answers in the background, and closes the connection.
    pub(super) fn answer(&self, stream: TcpStream, failure: Failure) {
        let Ok(permit) = self.0.clone().try_acquire_owned() else {
            return;
        };
        tokio::spawn(async move {
            // The connection is closed whatever the outcome.
            let _ = tokio::time::timeout(ANSWER_TIMEOUT, answer(stream, &failure)).await;
            drop(permit);
        });
    }
}

async fn answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    failure: &Failure,
) -> io::Result<()> {
    let mut header = [0; HEADER_BYTES];
    stream.read_exact(&mut header).await?;
    let header = Header::parse(&header).map_err(io::Error::other)?;
    // Discard the body first: closing a socket with unread bytes resets the connection, and the
    // client could lose the answer.
    let mut body = (&mut stream).take((header.length - HEADER_BYTES) as u64);
    tokio::io::copy(&mut body, &mut tokio::io::sink()).await?;

    let mut fields = DocumentWriter::new();
    fields.double("ok", 0.0);
    failure.write_to(&mut fields);
    let (reply, mut message) = (fields.finish(), Vec::new());
    match header.opcode {
        OP_QUERY => frame::write_reply(&mut message, 1, header.request_id, reply.as_bytes()),
        _ => frame::write_message(&mut message, 1, header.request_id, 0, reply.as_bytes()),
    }
    stream.write_all(&message).await
}

#[cfg(test)]
mod tests {
    use bson::{RawDocument, rawdoc};
    use wire_protocol::frame::{BODY_OFFSET, OP_MSG, OP_REPLY};

    use super::*;
    use crate::failure::Code;

    #[tokio::test]
    async fn op_msg_and_op_query_handshakes_get_the_error() {
        let failure = Failure::new(Code::Unauthorized, "the cause");
        for (opcode, reply_opcode, offset) in [
            (OP_MSG, OP_MSG, BODY_OFFSET),
            (OP_QUERY, OP_REPLY, HEADER_BYTES + 20),
        ] {
            let mut request = Vec::new();
            frame::write_message(&mut request, 7, 0, 0, rawdoc! { "hello": 1 }.as_bytes());
            request[12..16].copy_from_slice(&opcode.to_le_bytes());
            let mut reply = Vec::new();
            let stream = tokio::io::join(&request[..], &mut reply);
            answer(stream, &failure).await.expect("answered");
            assert_eq!(reply[8..12], 7_i32.to_le_bytes());
            assert_eq!(reply[12..16], reply_opcode.to_le_bytes());
            let expected = rawdoc! { "ok": 0.0, "errmsg": "the cause", "code": 13, "codeName": "Unauthorized" };
            let found = RawDocument::from_bytes(&reply[offset..]).expect("a document");
            assert_eq!(found, &*expected);
        }
    }
}
