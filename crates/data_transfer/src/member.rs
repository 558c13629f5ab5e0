//! The connection from which a dump or an export reads, which moves to another member if necessary.
//!
//! A query that is interrupted runs again. The part of its results that was already delivered is
//! read and compared by checksum, so the output is always the result of one execution. If that part
//! differs, the error is [`TransferError::Interrupted`], and only starting over can help.

use std::time::{Duration, Instant};

use bson::raw::cstr;
use bson::{RawDocument, RawDocumentBuf, Timestamp, rawdoc};
use client::{Access, Backoff, Client, ClientError, Connection, ReadMode, ReadPreference, integer};
use crc_fast::{CrcAlgorithm, Digest};

use crate::TransferError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that returns no batch within this time is treated as unreachable.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// The batch size to aim for from a nearby member. Unlike the server's default of 16 MiB, such a
/// batch stays in the CPU's cache while it is copied, checked and written.
const BATCH_BYTES_MIN: u128 = 2 << 20;
/// The batch size for each microsecond of a round trip, so that a distant member sends full ones.
const BATCH_BYTES_PER_MICROSECOND: u128 = 4 << 10;
/// How often a transfer starts over before it fails.
const RESTARTS_MAX: usize = 5;
/// `CursorNotFound`, `CappedPositionLost`, and `QueryPlanKilled` after a drop or a rename.
const CURSOR_LOST_CODES: [i32; 3] = [43, 136, 175];
pub(crate) const SNAPSHOT_TOO_OLD: i32 = 239;
const SNAPSHOT_UNAVAILABLE: i32 = 246;

/// A connection to a member. Dropping it kills its open cursors, because they may have no timeout
/// and would keep the member from reclaiming old MVCC versions.
pub(crate) struct Member {
    access: Access,
    client: Client,
    preference: ReadPreference,
    address: String,
    connection: Option<Connection>,
    /// The trouble since the last progress.
    outage: Option<Backoff>,
    open_cursors: Vec<Cursor>,
    /// The shortest time that a command has taken on this member.
    round_trip: Duration,
}

/// An open or exhausted cursor.
#[derive(Clone, PartialEq)]
struct Cursor {
    address: String,
    id: i64,
    database: String,
    collection: String,
}

/// A query and its current batch.
pub(crate) struct Results {
    command: RawDocumentBuf,
    cursor: Cursor,
    /// Concatenated documents.
    batch: Vec<u8>,
    /// The mean size of the documents in the latest batch, if it had any.
    document_bytes: Option<usize>,
    /// The cluster time of a snapshot read.
    pub time: Option<Timestamp>,
    /// Whether the query can be reopened without its snapshot, should that be lost.
    pub has_fallback: bool,
}

impl Results {
    /// Whether a query that has just been opened has no results.
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.cursor.id == 0
    }
}

impl Member {
    /// Connects to a member that suits the flag, or else the connection string, or else `default`.
    pub fn choose(
        access: &Access,
        flag: Option<&ReadPreference>,
        default: ReadMode,
    ) -> Result<Member, TransferError> {
        let preference = access
            .reads
            .resolve(flag, default)
            .map_err(TransferError::Failed)?;
        let mut access = access.clone();
        // An explicit request for the primary outweighs a direct connection; a default does not.
        let explicit = access.reads.resolve(flag, ReadMode::Nearest);
        access.reads.is_direct &= !explicit.is_ok_and(|it| it.mode == ReadMode::Primary);
        let mut client = Client::new(&access).with_reply_timeout(REPLY_TIMEOUT);
        let connection = client.select(&preference, None)?;
        Ok(Member {
            access,
            client,
            preference,
            address: connection.address().to_owned(),
            connection: Some(connection),
            outage: None,
            open_cursors: Vec::new(),
            round_trip: REPLY_TIMEOUT,
        })
    }

    /// Another connection to the same member, which is opened on first use.
    pub fn sibling(&self) -> Member {
        Member {
            access: self.access.clone(),
            client: self.client.sibling().with_reply_timeout(REPLY_TIMEOUT),
            preference: self.preference.clone(),
            address: self.address.clone(),
            connection: None,
            outage: None,
            open_cursors: Vec::new(),
            round_trip: self.round_trip,
        }
    }

    /// For output that cannot start over: another member may return different results, whereas a
    /// paused primary still has the cursor when it resumes.
    pub fn wait_if_hung(&mut self) -> Result<(), ClientError> {
        self.client.wait_for_hung_primary(self.connection.as_mut())
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    /// Runs a command once.
    pub fn run(
        &mut self,
        database: &str,
        mut command: RawDocumentBuf,
    ) -> Result<RawDocumentBuf, TransferError> {
        if self.preference.mode != ReadMode::Primary || self.access.reads.is_direct {
            // Either mode lets a secondary answer, but a mongos chooses its members by it.
            let mode = match self.preference.mode {
                ReadMode::Primary | ReadMode::PrimaryPreferred => "primaryPreferred",
                _ => "secondaryPreferred",
            };
            command.append(cstr!("$readPreference"), rawdoc! { "mode": mode });
        }
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self
                .client
                .member(&self.address, CONNECT_TIMEOUT, REPLY_TIMEOUT)?,
        };
        let sent = Instant::now();
        let reply = connection.run(database, command);
        self.round_trip = self.round_trip.min(sent.elapsed());
        if !matches!(reply, Err(ClientError::Network { .. })) {
            self.connection = Some(connection);
        }
        Ok(reply?)
    }

    /// Runs a command that opens a cursor, once.
    pub fn open(
        &mut self,
        database: &str,
        command: RawDocumentBuf,
    ) -> Result<Results, TransferError> {
        let reply = self.run(database, command.clone())?;
        let missing = |_| TransferError::Reply(self.address.clone(), "cursor");
        let described = reply.get_document("cursor").map_err(missing)?;
        let namespace = described.get_str("ns").map_err(missing)?;
        let mut results = Results {
            command,
            cursor: Cursor {
                address: self.address.clone(),
                id: 0,
                database: database.to_owned(),
                collection: namespace.split_once('.').unwrap_or_default().1.to_owned(),
            },
            batch: Vec::new(),
            document_bytes: None,
            time: described.get_timestamp("atClusterTime").ok(),
            has_fallback: false,
        };
        self.receive(&mut results, &reply, "firstBatch")?;
        Ok(results)
    }

    /// Runs a command once, and reads its cursor to the end.
    pub fn all(
        &mut self,
        database: &str,
        command: RawDocumentBuf,
    ) -> Result<Vec<RawDocumentBuf>, TransferError> {
        let mut results = self.open(database, command)?;
        let mut found = Vec::new();
        loop {
            found.extend(documents(&results.batch).map(RawDocument::to_owned));
            if results.cursor.id == 0 {
                return Ok(found);
            }
            self.more(&mut results)?;
        }
    }

    /// Repeats `work` until it is not interrupted, or the outage has lasted too long.
    pub fn with_retries<T>(
        &mut self,
        mut work: impl FnMut(&mut Member) -> Result<T, TransferError>,
    ) -> Result<T, TransferError> {
        let was_healthy = self.outage.is_none();
        loop {
            match work(self) {
                Ok(done) => {
                    // Reopening an interrupted query is no progress yet.
                    self.outage.take_if(|_| was_healthy);
                    return Ok(done);
                }
                Err(error) => self.recover(error)?,
            }
        }
    }

    /// Passes all results to `take`, as batches for [`documents`], and resumes after interruptions.
    pub fn drain(
        &mut self,
        results: Results,
        take: impl FnMut(&[u8]) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let (database, command) = (results.cursor.database.clone(), results.command.clone());
        self.drain_reopening(results, |it| it.open(&database, command.clone()), take)
    }

    /// Like [`Member::drain`], with `reopen` to run the query again.
    pub fn drain_reopening(
        &mut self,
        mut results: Results,
        mut reopen: impl FnMut(&mut Member) -> Result<Results, TransferError>,
        mut take: impl FnMut(&[u8]) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let changed = || TransferError::Interrupted("the results have changed since".to_owned());
        let empty = || Digest::new(CrcAlgorithm::Crc64Xz);
        let (mut delivered_bytes, mut delivered_sum) = (0, empty().finalize());
        let (mut read_bytes, mut checksum) = (0, empty());
        let mut has_lost_snapshot = false;
        let mut batch = Vec::new();
        loop {
            std::mem::swap(&mut batch, &mut results.batch);
            let repeated_bytes = batch.len().min(delivered_bytes - read_bytes);
            let (repeated, new) = batch.split_at(repeated_bytes);
            checksum.update(repeated);
            read_bytes += batch.len();
            if read_bytes >= delivered_bytes && checksum.finalize() != delivered_sum {
                return Err(changed());
            }
            let is_last = results.cursor.id == 0;
            if is_last || !new.is_empty() {
                self.outage = None;
            }
            let mut deliver = || {
                if new.is_empty() {
                    return Ok(());
                }
                checksum.update(new);
                (delivered_bytes, delivered_sum) = (read_bytes, checksum.finalize());
                take(new)
            };
            if is_last {
                deliver()?;
                return (read_bytes == delivered_bytes)
                    .then_some(())
                    .ok_or_else(changed);
            }
            match self.more_during(&mut results, deliver)? {
                Ok(()) => continue,
                Err(TransferError::Client(ClientError::Command {
                    code: SNAPSHOT_TOO_OLD | SNAPSHOT_UNAVAILABLE,
                    ..
                })) if results.has_fallback && !std::mem::replace(&mut has_lost_snapshot, true) => {
                }
                Err(error) => self.recover(error)?,
            }
            results = self.with_retries(&mut reopen)?;
            (read_bytes, checksum) = (0, empty());
        }
    }

    /// Waits and reconnects if that may cure `error`, and otherwise returns it.
    fn recover(&mut self, error: TransferError) -> Result<(), TransferError> {
        let TransferError::Client(cause) = &error else {
            return Err(error);
        };
        match cause {
            ClientError::Command {
                code: SNAPSHOT_TOO_OLD,
                ..
            } => {
                return Err(TransferError::Interrupted(cause.to_string()));
            }
            ClientError::Command { code, .. } if CURSOR_LOST_CODES.contains(code) => {}
            _ if cause.is_retryable() => {}
            _ => return Err(error),
        }
        let is_first_failure = self.outage.is_none();
        if !self
            .outage
            .get_or_insert_with(|| Backoff::begin(&self.access))
            .pause(cause)
        {
            return Err(error);
        }
        // The same member gets a second chance, because it holds the snapshot.
        self.replace_connection(is_first_failure)
    }

    fn replace_connection(&mut self, tries_same_member: bool) -> Result<(), TransferError> {
        let connection = match tries_same_member.then(|| self.reconnect()) {
            Some(Ok(connection)) => connection,
            _ => self.client.select(&self.preference, Some(&self.address))?,
        };
        self.address = connection.address().to_owned();
        self.round_trip = REPLY_TIMEOUT;
        self.connection = Some(connection);
        Ok(())
    }

    /// A new connection to the same member, if that answers promptly.
    fn reconnect(&self) -> Result<Connection, ClientError> {
        self.client
            .member(&self.address, CONNECT_TIMEOUT, CONNECT_TIMEOUT)
    }

    fn more(&mut self, results: &mut Results) -> Result<(), TransferError> {
        let cursor = &results.cursor;
        let mut command = rawdoc! { "getMore": cursor.id, "collection": &*cursor.collection };
        if let Some(document_bytes) = results.document_bytes {
            let count = batch_size(self.round_trip, document_bytes);
            command.append(cstr!("batchSize"), count);
        }
        let reply = self.run(&cursor.database, command)?;
        self.receive(results, &reply, "nextBatch")
    }

    /// Fetches the next batch while `work` processes this one. The outer error is that of `work`.
    fn more_during(
        &mut self,
        results: &mut Results,
        work: impl FnOnce() -> Result<(), TransferError>,
    ) -> Result<Result<(), TransferError>, TransferError> {
        let socket = self.connection.as_ref().map(|it| it.socket().try_clone());
        std::thread::scope(|scope| {
            let fetching = scope.spawn(|| self.more(results));
            // After a closed pipe, for example, the fetch is of no use and must not be waited for.
            let worked = work().inspect_err(|_| {
                if let Some(Ok(socket)) = &socket {
                    socket.shutdown(std::net::Shutdown::Both).ok();
                }
            });
            let fetched = fetching.join().expect("a panic aborts the process");
            worked.map(|()| fetched)
        })
    }

    fn receive(
        &mut self,
        results: &mut Results,
        reply: &RawDocument,
        field: &'static str,
    ) -> Result<(), TransferError> {
        let missing = || TransferError::Reply(self.address.clone(), field);
        let described = reply.get_document("cursor").map_err(|_| missing())?;
        self.open_cursors.retain(|open| *open != results.cursor);
        results.cursor.id = integer(described, "id").unwrap_or(0);
        if results.cursor.id != 0 {
            self.open_cursors.push(results.cursor.clone());
        }
        results.batch.clear();
        let mut count = 0;
        for value in described.get_array(field).map_err(|_| missing())? {
            let document = value
                .ok()
                .and_then(|it| it.as_document())
                .ok_or_else(missing)?;
            results.batch.extend_from_slice(document.as_bytes());
            count += 1;
        }
        results.document_bytes = results.batch.len().checked_div(count);
        Ok(())
    }

    /// Kills the open cursors on every member that can be reached.
    fn close_cursors(&mut self) {
        while let Some(cursor) = self.open_cursors.pop() {
            let command = rawdoc! { "killCursors": &*cursor.collection, "cursors": [cursor.id] };
            let kill = |on: &mut Connection| on.run(&cursor.database, command.clone());
            let current = self
                .connection
                .as_mut()
                .filter(|it| it.address() == cursor.address);
            // An idle connection may have been cut without our noticing.
            if current.is_some_and(|it| {
                it.set_reply_timeout(CONNECT_TIMEOUT)
                    .and_then(|()| kill(it))
                    .is_ok()
            }) {
                continue;
            }
            self.connection = self
                .access
                .enter(&cursor.address, CONNECT_TIMEOUT, CONNECT_TIMEOUT)
                .ok();
            if self.connection.as_mut().is_none_or(|it| kill(it).is_err()) {
                self.open_cursors.retain(|it| it.address != cursor.address);
            }
        }
        self.connection = None;
    }

    /// Runs a transfer, and starts it over if it cannot be resumed. The transfer sets its second
    /// argument if its output cannot be taken back.
    pub fn with_restarts<T>(
        mut self,
        warn: &dyn Fn(&str),
        mut transfer: impl FnMut(&mut Member, &mut bool) -> Result<T, TransferError>,
    ) -> Result<T, TransferError> {
        let mut is_stream = false;
        for _ in 0..RESTARTS_MAX {
            match transfer(&mut self, &mut is_stream) {
                Err(error @ TransferError::Interrupted(_)) if !is_stream => {
                    warn(&format!("starting over: {error}"));
                    self.close_cursors();
                    // A sibling may have left this member because it hangs. If no member answers
                    // promptly, the transfer itself waits and reports that.
                    self.replace_connection(true).ok();
                    self.outage = None;
                }
                decided => return decided,
            }
        }
        transfer(&mut self, &mut is_stream)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.close_cursors();
    }
}

/// The documents of a batch.
pub(crate) fn documents(mut batch: &[u8]) -> impl Iterator<Item = &RawDocument> {
    std::iter::from_fn(move || {
        let (document, rest) = batch.split_at(u32::from_le_bytes(*batch.first_chunk()?) as usize);
        batch = rest;
        Some(RawDocument::from_bytes(document).expect("a batch consists of whole documents"))
    })
}

/// The number of documents to ask for. The server also limits a batch to 16 MiB.
fn batch_size(round_trip: Duration, document_bytes: usize) -> i32 {
    let bytes = BATCH_BYTES_MIN.max(round_trip.as_micros() * BATCH_BYTES_PER_MICROSECOND);
    i32::try_from(bytes.div_ceil(document_bytes as u128)).unwrap_or(i32::MAX)
}
