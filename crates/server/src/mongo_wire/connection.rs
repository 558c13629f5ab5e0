//! One client connection: reads messages, runs their commands sequentially, and writes the replies.
//!
//! Replies are sent in request order, and replies to requests that were read together share one
//! write. A malformed frame closes only this connection. The server stops reading from a client
//! that does not read its replies. [`super::message_io`] bounds the buffers.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use database::{ClientId, containment};
use node::{Notice, Part, Severity};
use platform::panics;
use tokio::net::TcpStream;
use wire_protocol::compression::{self, Compressor};
use wire_protocol::frame::{self, FrameError, OP_MSG, OP_QUERY};

use super::budget::CopyPermits;
use super::dispatch::{self, NextStep, Reply};
use super::invocation::Watch;
use super::message_io::{Ending, Incoming, MessageIo};
use super::server::Server;
use super::session::Session;
use super::shared_rows::SHARED_BYTES_MIN;
use super::{commands, encryption};
use crate::command_entry::{Class, Threads};
use crate::diagnostics::Counters;
use crate::limits::{INLINE_MESSAGE_BYTES_MAX, REPLY_BATCH_BYTES_MAX, UNCOUNTED_BYTES_MAX};
use crate::security::{self, Identity};

// So a reply with a shared row is always sent as a large body.
const _: () = assert!(SHARED_BYTES_MIN >= REPLY_BATCH_BYTES_MAX);

/// Logs a connection event at debug level. Builds the message only if that level is enabled.
fn log_event(server: &Server, connection: i64, sentence: impl FnOnce() -> String) {
    let levels = server.diagnostics.log.levels();
    if levels.lets_through(Part::Network, Severity::Debug) {
        let notice = Notice::new(Severity::Debug, Part::Network, sentence());
        let number = u64::try_from(connection).unwrap_or_default();
        server
            .diagnostics
            .notices
            .tell(&notice.with("connection", number));
    }
}

/// Serves one client until either side closes the connection.
pub(crate) async fn serve(server: &Arc<Server>, stream: &TcpStream, peer: SocketAddr, id: i64) {
    // Nagle's algorithm would delay replies. Failing to disable it only costs latency.
    let _ = stream.set_nodelay(true);
    let keep_alive = socket2::TcpKeepalive::new().with_time(Duration::from_secs(120));
    let _ = socket2::SockRef::from(stream).set_tcp_keepalive(&keep_alive);
    let client = server.clients.get(ClientId {
        address: peer.ip(),
        user: None,
    });
    // `local_addr` fails for a Unix domain socket, which has no IP address.
    let local = stream.local_addr().ok().map(|address| address.ip());
    let identity = Identity::new(peer, local, server.settings.auth);
    let mut connection = Connection {
        server,
        io: MessageIo::new(server, stream, client),
        session: Session {
            id,
            peer,
            hello_ok: AtomicBool::new(false),
            looks_once: AtomicBool::new(false),
            has_large_message: AtomicBool::new(false),
            operation: server.diagnostics.operations.open(
                id,
                identity,
                server.database.runtime().clone(),
            ),
            tls: None,
        },
        next_request_id: 1,
        answered: None,
    };
    log_event(server, id, || format!("connection accepted from {peer}"));
    let ended = {
        let running = pin!(connection.run());
        panics::catch_async(running).await
    };
    if let Some(encrypted) = &connection.io.encrypted {
        encrypted.close(stream);
    }
    log_event(server, id, || {
        let how = match &ended {
            Ok(Ok(()) | Err(Ending::Closed)) => "closed",
            Ok(Err(Ending::Io)) => "closed: socket error or timeout",
            Ok(Err(Ending::Protocol)) => "closed: protocol error",
            Ok(Err(Ending::Overloaded)) => "closed: server overloaded",
            Err(_) => "closed: internal error",
        };
        format!("connection from {peer} {how}")
    });
    match ended {
        Ok(Err(Ending::Protocol)) => Counters::add(&server.diagnostics.counters.protocol_errors, 1),
        Ok(Err(Ending::Overloaded)) => {
            let reason = "no memory or spool space for a large message; raise --memory";
            server
                .refusals
                .tell(&server.diagnostics.notices, peer, reason);
        }
        Ok(_) => {}
        Err(panic) => containment::tell(&server.diagnostics.notices, "a client connection", &panic),
    }
    security::login::release(
        server
            .security
            .subject(&connection.session.operation.identity),
    );
    server.database.backups().abandon(id);
    server.diagnostics.operations.close(id);
}

struct Connection<'s> {
    server: &'s Arc<Server>,
    io: MessageIo<'s>,
    session: Session,
    next_request_id: i32,
    /// The `responseTo` of the next exhaust reply: the previous reply's id instead of the
    /// request's.
    answered: Option<i32>,
}

impl Connection<'_> {
    async fn run(&mut self) -> Result<(), Ending> {
        self.negotiate_encryption().await?;
        loop {
            let message = self.io.receive().await?;
            let mut then = self.handle(&message).await?;
            while let NextStep::Repeat(cursor) = then {
                then = self.repeat(&message, cursor).await?;
            }
            // Release the message's memory before waiting for the client to read the reply.
            drop(message);
            let client = self.session.client_id();
            if client != self.io.client.id {
                self.io.client = self.server.clients.get(client);
            }
            match then {
                NextStep::Continue | NextStep::Repeat(_) => {}
                NextStep::Close => {
                    self.io.flush().await?;
                    return Err(Ending::Closed);
                }
                NextStep::Stream(watch) => self.stream_hello(watch).await?,
            }
            if self.io.output.len() >= REPLY_BATCH_BYTES_MAX || !self.io.large_body.is_empty() {
                self.io.flush().await?;
            }
            // Release the copy permits now: a small reply may stay queued while the next command
            // waits.
            self.io.output_memory.copying = CopyPermits::default();
        }
    }

    async fn negotiate_encryption(&mut self) -> Result<(), Ending> {
        let Some(encryption) = &self.server.settings.encryption else {
            return Ok(());
        };
        let mongod = self.server.settings.mongod.as_ref();
        // Boxed so that the handshake's state does not enlarge every connection's future.
        match Box::pin(encryption::negotiate(
            encryption,
            mongod.is_some_and(|it| it.requires_client_certificate),
            self.io.stream,
            &mut self.io.input,
        ))
        .await
        {
            Ok(None) => Ok(()),
            Ok(Some(agreed)) => {
                self.session.tls = Some(agreed.client);
                self.io.encrypted = Some(agreed.encrypted);
                Ok(())
            }
            Err(reason) => {
                let server = self.server;
                server
                    .refusals
                    .tell(&server.diagnostics.notices, self.session.peer, &reason);
                Err(Ending::Protocol)
            }
        }
    }

    /// Runs one message's command and queues its reply.
    async fn handle(&mut self, message: &Incoming) -> Result<NextStep, Ending> {
        let header = message.header;
        let is_large = header.length > UNCOUNTED_BYTES_MAX;
        let has_large_message = &self.session.has_large_message;
        has_large_message.store(is_large, Ordering::Relaxed);
        match header.opcode {
            OP_MSG => {
                let mut parsed = frame::parse_message(&message.bytes)?;
                if is_large {
                    // Disable exhaust mode, which would hold the large request's memory for as long
                    // as the client takes to read all replies.
                    parsed.flags &= !frame::EXHAUST_ALLOWED;
                }
                let silent = parsed.more_to_come();
                let answered = self.answered.take().unwrap_or(header.request_id);
                let mut reply = {
                    let (class, threads) = classify(parsed.body);
                    // Without a login the command fails at once, and must not displace users' work.
                    let ticket = if self.io.lacks_login() {
                        None
                    } else {
                        self.server.overload.arrive(class, &self.io.client.load)
                    };
                    if let Some(ticket) = &ticket {
                        self.server.overload.pace(ticket).await;
                    }
                    let mut command = pin!(dispatch::message(
                        self.server,
                        &self.session,
                        &parsed,
                        ticket
                    ));
                    let runtime = self.server.database.runtime();
                    let is_long = header.length > INLINE_MESSAGE_BYTES_MAX;
                    let command = pin!(poll_fn(|context| {
                        runtime.blocking(is_long, || command.as_mut().poll(context))
                    }));
                    self.io.client.run(threads, command).await
                };
                let then = std::mem::replace(&mut reply.then, NextStep::Continue);
                if !silent && !matches!(then, NextStep::Close) {
                    let more = matches!(then, NextStep::Stream(_) | NextStep::Repeat(_));
                    let compressor = message.compressor.filter(|_| reply.may_compress);
                    self.push_message(answered, reply, more, compressor);
                }
                Ok(then)
            }
            OP_QUERY => {
                let parsed = frame::parse_query(&message.bytes)?;
                let reply = dispatch::opening_query(self.server, &self.session, &parsed).await;
                if !matches!(reply.then, NextStep::Close) {
                    let id = self.take_request_id();
                    frame::write_reply(&mut self.io.output, id, header.request_id, &reply.body);
                }
                Ok(reply.then)
            }
            other => Err(FrameError::Opcode(other).into()),
        }
    }

    /// Sends the pending batch of an exhaust cursor, and reruns its `getMore`. A client cancels by
    /// closing the connection, so the cursor is closed if the send fails.
    async fn repeat(&mut self, message: &Incoming, cursor: i64) -> Result<NextStep, Ending> {
        if let Err(ending) = self.io.flush().await {
            self.server.database.cursors().close(cursor);
            return Err(ending);
        }
        self.answered = Some(self.next_request_id - 1);
        self.handle(message).await
    }

    fn take_request_id(&mut self) -> i32 {
        let id = self.next_request_id;
        self.next_request_id = id.checked_add(1).unwrap_or(1);
        id
    }

    /// Queues a reply and returns its request id.
    fn push_message(
        &mut self,
        response_to: i32,
        mut reply: Reply,
        more: bool,
        compressor: Option<Compressor>,
    ) -> i32 {
        assert!(
            self.io.large_body.is_empty(),
            "a large reply is sent before the next"
        );
        let id = self.take_request_id();
        let flags = if more { frame::MORE_TO_COME } else { 0 };
        let bytes = reply.body.len() + reply.shared_rows.added_bytes();
        if compressor.is_some() || self.io.encrypted.is_some() {
            std::mem::take(&mut reply.shared_rows).copy_into(&mut reply.body);
        }
        if let Some(compressor) = compressor {
            let runtime = self.server.database.runtime();
            runtime.blocking(bytes > INLINE_MESSAGE_BYTES_MAX, || {
                let mut plain = Vec::new();
                frame::write_message(&mut plain, id, response_to, flags, &reply.body);
                compression::compress(&mut self.io.output, compressor, &plain, id, response_to);
            });
        } else if bytes >= REPLY_BATCH_BYTES_MAX && self.io.encrypted.is_none() {
            frame::write_message_head(&mut self.io.output, id, response_to, flags, bytes);
            self.io.shared_rows = reply.shared_rows;
            self.io.large_body = reply.body;
        } else {
            frame::write_message(&mut self.io.output, id, response_to, flags, &reply.body);
        }
        self.io
            .output_memory
            .merge(reply.reservation.unwrap_or_default());
        id
    }

    /// Streams `hello` replies, one per topology change and at least one per interval, until the
    /// client sends data or disconnects.
    async fn stream_hello(&mut self, mut watch: Watch) -> Result<(), Ending> {
        // The reply that opened the stream is the last one queued.
        let mut response_to = self.next_request_id - 1;
        self.io.flush().await?;
        loop {
            let next = tokio::select! {
                biased;
                next = dispatch::next_handshake(self.server, &self.session, &mut watch) => Some(next),
                readable = self.io.read_some() => {
                    readable?;
                    None
                }
            };
            let Some(reply) = next else { return Ok(()) };
            if matches!(reply.then, NextStep::Close) {
                return Err(Ending::Closed);
            }
            let more = matches!(reply.then, NextStep::Stream(_));
            response_to = self.push_message(response_to, reply, more, None);
            self.io.flush().await?;
            if !more {
                return Ok(());
            }
        }
    }
}

/// The class of a message's command, and the thread limit that it counts against. A malformed
/// message is exempt, because it fails at once.
fn classify(body: &[u8]) -> (Class, Threads) {
    let body = bson::RawDocument::from_bytes(body).ok();
    let Some(first) = body.and_then(|body| document::raw::elements(body).next()) else {
        return (Class::Other, Threads::Exempt);
    };
    let Some(command) = commands::find(first.name) else {
        return (Class::Other, Threads::Other);
    };
    let threads = match command.threads {
        Threads::QueryOfCollection if first.value().as_str().is_none() => Threads::Other,
        threads => threads,
    };
    (command.class, threads)
}
