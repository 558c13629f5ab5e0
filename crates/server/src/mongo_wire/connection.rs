//! One client connection: reads messages, runs their commands one after the other, writes the
//! replies.
//!
//! Promises: replies come in request order; replies to requests that were read together go out in
//! one write; a malformed frame closes the connection and affects no other. A client that does not
//! read is not read from. [`super::message_io`] bounds the buffers.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use node::{Notice, Part, Severity};
use platform::panics;
use tokio::net::TcpStream;

use super::budget::CopyPermits;
use super::clients::ClientId;
use super::commands::hello::Watch;
use super::compression;
use super::containment;
use super::dispatch::{self, NextStep, Reply};
use super::encryption::{self, TlsClient};
use super::frame::{self, FrameError, OP_MSG, OP_QUERY};
use super::limits::{LARGE_MESSAGE_AWAIT_MAX, REPLY_BATCH_BYTES_MAX, UNCOUNTED_BYTES_MAX};
use super::message_io::{Ending, Incoming, MessageIo};
use super::operation::Operation;
use super::security::{self, CachedGrants, Login, LoginState};
use super::server::{Counters, Server};

/// What a command may know of the connection it came on.
#[derive(Debug)]
pub(crate) struct Session {
    pub id: i64,
    pub peer: SocketAddr,
    /// `client.application.name` of the handshake.
    pub app_name: parking_lot::Mutex<Option<String>>,
    /// The client said `helloOk: true`: it knows a change of the primary by other words than "not
    /// master".
    pub hello_ok: AtomicBool,
    /// The client gives up when its first look at the members finds no primary.
    pub looks_once: AtomicBool,
    /// The current message is counted against the shared budget.
    has_large_message: AtomicBool,
    /// What it is doing, and for whom.
    pub operation: Arc<Operation>,
    /// It is counted among those that have not logged in.
    pub is_stranger: AtomicBool,
    pub login_state: parking_lot::Mutex<LoginState>,
    pub grants: parking_lot::Mutex<Option<CachedGrants>>,
    /// Present on an encrypted connection.
    pub tls: Option<TlsClient>,
}

impl Session {
    /// Who has logged in.
    pub(crate) fn login(&self) -> Option<Arc<Login>> {
        self.operation.owner()
    }

    /// The client that this connection's resources are charged to.
    pub(crate) fn client_id(&self) -> ClientId {
        ClientId {
            address: self.peer.ip(),
            user: self.login().map(|login| login.id),
        }
    }

    /// How long the current command may wait for a change, if its client asks for `requested`.
    pub(crate) fn await_time(&self, requested: Duration) -> Duration {
        if self.has_large_message.load(Ordering::Relaxed) {
            requested.min(LARGE_MESSAGE_AWAIT_MAX)
        } else {
            requested
        }
    }

    pub(crate) fn log_in(&self, login: Arc<Login>) {
        *self.grants.lock() = None;
        self.operation.belongs_to(Some(login));
    }

    pub(crate) fn log_out(&self) {
        *self.login_state.lock() = LoginState::default();
        *self.grants.lock() = None;
        self.operation.belongs_to(None);
    }
}

/// For whoever looks into connections; costs a look at the level where nobody does.
fn tell(server: &Server, connection: i64, sentence: impl FnOnce() -> String) {
    let levels = server.log.levels();
    if levels.lets_through(Part::Network, Severity::Debug) {
        let notice = Notice::new(Severity::Debug, Part::Network, sentence());
        let number = u64::try_from(connection).unwrap_or_default();
        server.notices.tell(&notice.with("connection", number));
    }
}

/// Serves one client until either side ends it.
pub(crate) async fn serve(server: &Arc<Server>, stream: &TcpStream, peer: SocketAddr, id: i64) {
    // Without it a reply would wait for the client's acknowledgement; a socket that refuses is just
    // slower.
    let _ = stream.set_nodelay(true);
    let keep_alive = socket2::TcpKeepalive::new().with_time(Duration::from_secs(120));
    let _ = socket2::SockRef::from(stream).set_tcp_keepalive(&keep_alive);
    let client = server.clients.get(ClientId {
        address: peer.ip(),
        user: None,
    });
    let mut connection = Connection {
        server,
        io: MessageIo::new(server, stream, client),
        session: Session {
            id,
            peer,
            app_name: parking_lot::Mutex::new(None),
            hello_ok: AtomicBool::new(false),
            looks_once: AtomicBool::new(false),
            has_large_message: AtomicBool::new(false),
            operation: server.operations.open(id, peer),
            is_stranger: AtomicBool::new(server.settings.auth),
            login_state: parking_lot::Mutex::default(),
            grants: parking_lot::Mutex::new(None),
            tls: None,
        },
        next_request_id: 1,
        answered: None,
    };
    tell(server, id, || format!("connection accepted from {peer}"));
    let ended = {
        let running = pin!(connection.run());
        panics::catch_async(running).await
    };
    if let Some(encrypted) = &connection.io.encrypted {
        encrypted.close(stream);
    }
    tell(server, id, || {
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
        Ok(Err(Ending::Protocol)) => Counters::add(&server.counters.protocol_errors, 1),
        Ok(Err(Ending::Overloaded)) => {
            let reason = "no memory or spool space for a large message; raise --memory";
            server.refusals.tell(&server.notices, peer, reason);
        }
        Ok(_) => {}
        Err(panic) => containment::tell(&server.notices, "a client connection", &panic),
    }
    security::login::release(server, &connection.session);
    server.operations.close(id);
}

struct Connection<'s> {
    server: &'s Arc<Server>,
    io: MessageIo<'s>,
    session: Session,
    next_request_id: i32,
    /// The reply that the next one follows on, in place of the request.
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
            // Its memory must be released before waiting for the client to read.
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
            if self.io.output.len() >= REPLY_BATCH_BYTES_MAX {
                self.io.flush().await?;
            }
            // A small reply may stay queued while the next command waits.
            self.io.output_memory.copying = CopyPermits::default();
        }
    }

    async fn negotiate_encryption(&mut self) -> Result<(), Ending> {
        let Some(encryption) = &self.server.settings.encryption else {
            return Ok(());
        };
        // Boxed to keep the handshake's state out of the connection's.
        match Box::pin(encryption::agree(
            encryption,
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
                let Server {
                    refusals, notices, ..
                } = &**self.server;
                refusals.tell(notices, self.session.peer, &reason);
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
                    // Streaming would hold the request's memory while the client reads.
                    parsed.flags &= !frame::EXHAUST_ALLOWED;
                }
                let silent = parsed.more_to_come();
                let answered = self.answered.take().unwrap_or(header.request_id);
                let mut reply = {
                    let command = pin!(dispatch::message(self.server, &self.session, &parsed));
                    self.io.client.run(parsed.body, command).await
                };
                let then = std::mem::replace(&mut reply.then, NextStep::Continue);
                if !silent && !matches!(then, NextStep::Close) {
                    let more = matches!(then, NextStep::Stream(_) | NextStep::Repeat(_));
                    let compress = message.was_compressed && reply.may_compress;
                    self.push_message(answered, reply, more, compress);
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

    /// Writes the batch at hand and runs its `getMore` for the next one, which answers that batch.
    /// A client that has had enough closes the connection; nobody could ask for this cursor then.
    async fn repeat(&mut self, message: &Incoming, cursor: i64) -> Result<NextStep, Ending> {
        if let Err(ending) = self.io.flush().await {
            self.server.cursors.close(cursor);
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
    fn push_message(&mut self, response_to: i32, reply: Reply, more: bool, compress: bool) -> i32 {
        let id = self.take_request_id();
        let flags = if more { frame::MORE_TO_COME } else { 0 };
        if compress {
            let mut plain = Vec::new();
            frame::write_message(&mut plain, id, response_to, flags, &reply.body);
            compression::compress(&mut self.io.output, &plain, id, response_to);
        } else {
            frame::write_message(&mut self.io.output, id, response_to, flags, &reply.body);
        }
        self.io
            .output_memory
            .merge(reply.reservation.unwrap_or_default());
        id
    }

    /// Streams `hello` replies, one per topology change and at least one per interval, until the
    /// client sends something or leaves.
    async fn stream_hello(&mut self, mut watch: Watch) -> Result<(), Ending> {
        // The reply that opened the stream is the last one queued.
        let mut response_to = self.next_request_id - 1;
        self.io.flush().await?;
        loop {
            let next = tokio::select! {
                biased;
                next = watch.next(self.server, &self.session) => next,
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
            response_to = self.push_message(response_to, reply, more, false);
            self.io.flush().await?;
            if !more {
                return Ok(());
            }
        }
    }
}
