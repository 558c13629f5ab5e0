//! Receives the messages and sends the replies of one connection within the memory budget.
//!
//! Memory is reserved in proportion to the bytes received, not to the length that the header
//! declares. While the connection waits on its peer, a large message or reply is either in the
//! transfer pool or in a spool file, so a slow peer delays no other connection; see
//! [`super::budget`].

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use database::spool::{SpoolWriter, Spooled};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;
use wire_protocol::compression::{self, Compressor, Declared};
use wire_protocol::frame::{FrameError, HEADER_BYTES, Header, OP_COMPRESSED};

use super::budget::{CopyPermits, ExecutionReservation, Reservation};
use super::clients::Client;
use super::encryption::Encrypted;
use super::server::Server;
use super::shared_rows::SharedRows;
use crate::diagnostics::Counters;
use crate::limits::{
    IDLE_BUFFER_BYTES_MAX, INLINE_MESSAGE_BYTES_MAX, READ_BYTES_MIN, STALL_TIMEOUT,
    UNCOUNTED_BYTES_MAX,
};

/// The buffer of a large message grows by this factor whenever it is full.
const GROWTH_FACTOR: usize = 4;

/// With `--auth`, the highest ratio of expanded to received bytes before authentication. Otherwise
/// 2 KB of zstd could occupy 48 MB of the transfer pool.
const UNAUTHENTICATED_EXPANSION_MAX: usize = Compressor::Snappy.expansion_max();

/// The reason for closing a connection.
pub(super) enum Ending {
    /// Closed by the client or by a command.
    Closed,
    /// The socket failed or stalled.
    Io,
    /// The client violated the protocol.
    Protocol,
    /// Neither memory nor spool space was available for a message or reply.
    Overloaded,
}

impl From<io::Error> for Ending {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull => Ending::Overloaded,
            _ => Ending::Io,
        }
    }
}

impl From<FrameError> for Ending {
    fn from(_: FrameError) -> Self {
        Ending::Protocol
    }
}

/// A complete, decompressed message.
pub(super) struct Incoming {
    pub header: Header,
    pub bytes: Bytes,
    pub compressor: Option<Compressor>,
    _memory: Memory,
}

/// The reservations that cover one message.
#[derive(Default)]
struct Memory {
    transfer: Reservation,
    execution: Option<ExecutionReservation>,
}

/// The socket and buffers of one connection.
pub(super) struct MessageIo<'s> {
    server: &'s Server,
    pub stream: &'s TcpStream,
    pub client: Arc<Client>,
    /// `None` on a plaintext connection.
    pub encrypted: Option<Encrypted>,
    pub input: BytesMut,
    /// Replies that have not been sent.
    pub output: Vec<u8>,
    /// The body of the last reply, if it is too large to be worth copying into `output`. That
    /// reply's header is then at the end of `output`. Never set on an encrypted connection.
    pub large_body: Vec<u8>,
    /// The rows that `large_body` omits.
    pub shared_rows: SharedRows,
    pub output_memory: Reservation,
}

impl<'s> MessageIo<'s> {
    pub(super) fn new(server: &'s Server, stream: &'s TcpStream, client: Arc<Client>) -> Self {
        MessageIo {
            server,
            stream,
            client,
            encrypted: None,
            input: BytesMut::new(),
            output: Vec::new(),
            large_body: Vec::new(),
            shared_rows: SharedRows::default(),
            output_memory: Reservation::default(),
        }
    }

    /// Receives the next message. Sends pending replies before it waits.
    pub(super) async fn receive(&mut self) -> Result<Incoming, Ending> {
        if self.input.is_empty() {
            self.flush().await?;
            self.read_some().await?;
        }
        self.fill(HEADER_BYTES).await?;
        let mut header = Header::parse(&self.input)?;
        self.fill(header.length.min(UNCOUNTED_BYTES_MAX)).await?;
        let mut compressor = None;
        let mut peak_bytes = header.length;
        if header.opcode == OP_COMPRESSED {
            let declared = self.permitted_expansion(header)?;
            compressor = Some(declared.compressor);
            peak_bytes = peak_bytes.max(declared.length);
        }
        let (mut bytes, memory) = if peak_bytes <= UNCOUNTED_BYTES_MAX {
            (
                self.input.split_to(header.length).freeze(),
                Memory::default(),
            )
        } else {
            // Boxed so that this rare path does not enlarge every connection's future.
            Box::pin(self.receive_large(header.length, peak_bytes)).await?
        };
        Counters::add(&self.server.diagnostics.counters.requests, 1);
        Counters::add(
            &self.server.diagnostics.counters.bytes_in,
            header.length as u64,
        );
        if self.input.is_empty() && header.length + self.input.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.input = BytesMut::new();
        }
        if compressor.is_some() {
            let mut expanded = Vec::new();
            let expand = || compression::expand(header, &bytes, &mut expanded);
            let runtime = self.server.database.runtime();
            header = runtime.blocking(peak_bytes > INLINE_MESSAGE_BYTES_MAX, expand)?;
            bytes = expanded.into();
        }
        Ok(Incoming {
            header,
            bytes,
            compressor,
            _memory: memory,
        })
    }

    /// Checks the declared size of the compressed message that starts `input`.
    fn permitted_expansion(&self, header: Header) -> Result<Declared, Ending> {
        let start = &self.input[..header.length.min(UNCOUNTED_BYTES_MAX)];
        let declared = compression::declared(header, start)?;
        let unauthenticated_max =
            (header.length * UNAUTHENTICATED_EXPANSION_MAX).max(UNCOUNTED_BYTES_MAX);
        if declared.length > unauthenticated_max && self.lacks_login() {
            return Err(Ending::Protocol);
        }
        Ok(declared)
    }

    /// Receives `length` bytes and reserves `peak_bytes`, the larger of the message's compressed
    /// and decompressed size.
    async fn receive_large(
        &mut self,
        length: usize,
        peak_bytes: usize,
    ) -> Result<(Bytes, Memory), Ending> {
        self.flush().await?;
        let server = self.server;
        let mut memory = Memory::default();
        while self.input.len() < length {
            let capacity = (self.input.len() * GROWTH_FACTOR).min(length);
            if memory.execution.is_none() && !server.budget.try_grow(&mut memory.transfer, capacity)
            {
                self.require_login()?;
                let permit = self.client.spool_permit(length).await;
                if let Ok(spool) = SpoolWriter::new(server.database.spool(), permit, &self.input) {
                    let missing = length - std::mem::take(&mut self.input).len();
                    drop(memory);
                    return self.receive_spooled(spool, missing, peak_bytes).await;
                }
                // Spooling failed. Use the execution pool, so that a full disk does not make large
                // messages fail.
                memory = self.execution_memory(peak_bytes).await;
            }
            self.fill(capacity).await?;
        }
        let message = self.input.split_to(length);
        // Copy the bytes of the next message, which would otherwise keep this large buffer alive.
        self.input = BytesMut::from(&self.input[..]);
        if memory.execution.is_none() && !server.budget.try_grow(&mut memory.transfer, peak_bytes) {
            self.require_login()?;
            memory = self.execution_memory(peak_bytes).await;
        }
        Ok((message.into(), memory))
    }

    async fn receive_spooled(
        &mut self,
        mut spool: SpoolWriter,
        mut missing: usize,
        peak_bytes: usize,
    ) -> Result<(Bytes, Memory), Ending> {
        while missing > 0 {
            let chunk = missing.min(UNCOUNTED_BYTES_MAX);
            self.fill(chunk).await?;
            spool.append(&self.input[..chunk])?;
            self.input.advance(chunk);
            missing -= chunk;
        }
        let spooled = spool.finish()?;
        let mut memory = Memory::default();
        if !self
            .server
            .budget
            .try_grow(&mut memory.transfer, peak_bytes)
        {
            memory = self.execution_memory(peak_bytes).await;
        }
        Ok((
            spooled.read_all(self.server.database.runtime())?.into(),
            memory,
        ))
    }

    async fn execution_memory(&self, bytes: usize) -> Memory {
        Memory {
            transfer: Reservation::default(),
            execution: Some(self.server.budget.reserve(&self.client, bytes).await),
        }
    }

    /// With `--auth`, only authenticated clients may use the disk and the execution pool.
    fn require_login(&self) -> Result<(), Ending> {
        if self.lacks_login() {
            return Err(Ending::Overloaded);
        }
        Ok(())
    }

    pub(super) fn lacks_login(&self) -> bool {
        self.server.settings.auth && self.client.id.user.is_none()
    }

    /// Reads until `input` holds at least `bytes` bytes. The message has already begun, so a
    /// stalled sender times out.
    async fn fill(&mut self, bytes: usize) -> Result<(), Ending> {
        while self.input.len() < bytes {
            self.flush().await?;
            let missing = bytes - self.input.len();
            self.input.reserve(missing);
            if !self.try_read(missing.max(READ_BYTES_MIN))? {
                timeout(STALL_TIMEOUT, self.stream.readable())
                    .await
                    .map_err(|_| Ending::Io)??;
            }
            // With a fast sender the read never blocks, and would starve other tasks.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Waits for more input. Cancel safe.
    pub(super) async fn read_some(&mut self) -> Result<(), Ending> {
        while !self.try_read(UNCOUNTED_BYTES_MAX)? {
            self.stream.readable().await?;
        }
        Ok(())
    }

    /// Reads up to `bytes_max`, or a TLS record, without waiting. Returns whether there was input.
    fn try_read(&mut self, bytes_max: usize) -> Result<bool, Ending> {
        if self.input.is_empty() || self.input.len() == self.input.capacity() {
            self.input.reserve(READ_BYTES_MIN);
        }
        let read = match &self.encrypted {
            None => try_read_plain(self.stream, &mut self.input, bytes_max),
            Some(encrypted) => encrypted.try_read(self.stream, &mut self.input),
        };
        match read {
            Ok(0) => Err(Ending::Closed),
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends all pending replies.
    pub(super) async fn flush(&mut self) -> Result<(), Ending> {
        if self.output.is_empty() {
            return Ok(());
        }
        if let Some(encrypted) = &self.encrypted {
            encrypted.seal(&mut self.output);
        }
        let written = if self.large_body.is_empty() {
            self.try_write(&self.output)?
        } else if self.shared_rows.is_empty() {
            self.write_large_body()?
        } else {
            Box::pin(self.write_shared_rows()).await?
        };
        if written < self.output.len() {
            Box::pin(self.flush_blocked(written)).await?;
        }
        self.output.clear();
        if self.output.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.output = Vec::new();
        }
        self.output_memory = Reservation::default();
        Ok(())
    }

    /// Writes as much of `output` and `large_body` as the socket accepts. Leaves the unsent bytes
    /// in `output`, and returns the offset at which they start.
    fn write_large_body(&mut self) -> io::Result<usize> {
        let body = std::mem::take(&mut self.large_body);
        let parts = [IoSlice::new(&self.output), IoSlice::new(&body)];
        let written = self.count_written(self.stream.try_write_vectored(&parts))?;
        let Some(of_body) = written.checked_sub(self.output.len()) else {
            self.output.extend_from_slice(&body);
            return Ok(written);
        };
        self.output = body;
        Ok(of_body)
    }

    /// Like [`MessageIo::write_large_body`], for a body with shared rows. If the memory budget has
    /// room for them, waits until the socket has accepted everything.
    async fn write_shared_rows(&mut self) -> Result<usize, Ending> {
        let head = std::mem::take(&mut self.output);
        let mut body = std::mem::take(&mut self.large_body);
        let rows = std::mem::take(&mut self.shared_rows);
        body.shrink_to_fit();
        let bytes = body.len() + rows.added_bytes();
        let parts = std::iter::once(&head[..]).chain(rows.splice(&mut body));
        let mut parts = Vec::from_iter(parts.map(IoSlice::new));
        let mut unsent = &mut parts[..];
        loop {
            let written = self.count_written(self.stream.try_write_vectored(unsent))?;
            IoSlice::advance_slices(&mut unsent, written);
            if unsent.is_empty() || !self.server.budget.try_grow(&mut self.output_memory, bytes) {
                self.output = Vec::from_iter(unsent.iter().map(|it| &it[..])).concat();
                return Ok(0);
            }
            self.output_memory.copying = CopyPermits::default();
            self.writable().await?;
        }
    }

    /// Sends the output that did not fit the socket buffer. The output is charged to the memory
    /// budget or spooled here, whether or not its command reserved memory.
    async fn flush_blocked(&mut self, written: usize) -> Result<(), Ending> {
        let server = self.server;
        let mut output = std::mem::take(&mut self.output);
        // Free unused capacity: it may occupy physical memory, if the allocator has reused the
        // pages of another reply.
        if output.capacity() > 2 * output.len() {
            output.shrink_to_fit();
        }
        let unsent = &output[written..];
        let copying = std::mem::take(&mut self.output_memory.copying);
        if server
            .budget
            .try_grow(&mut self.output_memory, output.capacity())
        {
            drop(copying);
            return self.write_all(unsent).await;
        }
        self.require_login()?;
        self.output_memory = Reservation::default();
        let permit = self.client.try_spool_permit(unsent.len());
        let spooled =
            permit.and_then(|permit| Spooled::write(server.database.spool(), permit, unsent).ok());
        let Some(mut spooled) = spooled else {
            let memory = server.budget.try_reserve(&self.client, output.capacity());
            let _memory = memory.ok_or(Ending::Overloaded)?;
            drop(copying);
            return self.write_all(unsent).await;
        };
        drop((output, copying));
        while let Some(chunk) = spooled.next_chunk()? {
            self.write_all(&chunk).await?;
            // With a fast reader the write never blocks, and would starve other tasks.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn write_all(&self, mut bytes: &[u8]) -> Result<(), Ending> {
        while !bytes.is_empty() {
            self.writable().await?;
            bytes = &bytes[self.try_write(bytes)?..];
        }
        Ok(())
    }

    async fn writable(&self) -> Result<(), Ending> {
        let ready = timeout(STALL_TIMEOUT, self.stream.writable()).await;
        Ok(ready.map_err(|_| Ending::Io)??)
    }

    /// Writes as much as the socket takes without waiting.
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.count_written(self.stream.try_write(bytes))
    }

    fn count_written(&self, result: io::Result<usize>) -> io::Result<usize> {
        let written = match result {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            written => written?,
        };
        Counters::add(&self.server.diagnostics.counters.bytes_out, written as u64);
        Ok(written)
    }
}

/// Like `TcpStream::try_read_buf`, but a short read also clears the socket's readiness, as tokio's
/// `AsyncRead` does. Otherwise each request costs a second system call that finds the socket empty.
fn try_read_plain(stream: &TcpStream, input: &mut BytesMut, bytes_max: usize) -> io::Result<usize> {
    let mut buffer = input.limit(bytes_max);
    let room = buffer.chunk_mut().len();
    let mut short_read = None;
    // `try_io` clears only the readiness from before the read, so later input is not missed.
    let result = stream.try_io(Interest::READABLE, || {
        let count = stream.try_read_buf(&mut buffer)?;
        if (1..room).contains(&count) {
            short_read = Some(count);
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(count)
    });
    short_read.map_or(result, Ok)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    async fn read(stream: &TcpStream, input: &mut BytesMut) -> io::Result<usize> {
        loop {
            timeout(STALL_TIMEOUT, stream.readable()).await??;
            match try_read_plain(stream, input, 4) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    #[tokio::test]
    async fn short_and_full_reads_miss_neither_input_nor_its_end() -> io::Result<()> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let mut client = std::net::TcpStream::connect(listener.local_addr()?)?;
        client.set_nodelay(true)?;
        let (stream, _) = listener.accept().await?;
        for length in 1..=9 {
            let sent = &b"123456789"[..length];
            client.write_all(sent)?;
            if length == 9 {
                client.shutdown(std::net::Shutdown::Write)?;
            }
            // Both the capacity and the limit end some reads.
            let mut input = BytesMut::with_capacity(6);
            while input.len() < length {
                assert_ne!(read(&stream, &mut input).await?, 0);
            }
            assert_eq!(&input[..], sent);
        }
        assert_eq!(read(&stream, &mut BytesMut::new()).await?, 0);
        Ok(())
    }
}
