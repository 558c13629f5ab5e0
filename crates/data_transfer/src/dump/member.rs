//! The connection to the single member from which a whole dump is read.

use bson::raw::cstr;
use bson::{RawDocumentBuf, Timestamp, rawdoc};
use client::{Access, Client, Connection, integer};

use crate::TransferError;
use crate::export::ReadPreference;

use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that returns no batch within this time is treated as unreachable.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection to the member. Dropping it kills its open cursors, because they have no timeout and
/// would keep the member from reclaiming old MVCC versions.
pub(super) struct Member {
    connection: Connection,
    open_cursors: Vec<Cursor>,
}

/// An open or exhausted cursor.
#[derive(Clone)]
pub(super) struct Cursor {
    id: i64,
    database: String,
    collection: String,
}

/// A reply with one batch of a cursor.
pub(super) struct Batch {
    reply: RawDocumentBuf,
    field: &'static str,
}

impl Batch {
    /// Calls `take` with each document, and returns the number of documents.
    pub fn each(&self, mut take: impl FnMut(&bson::RawDocument)) -> Result<u64, TransferError> {
        let missing = |_| TransferError::Reply("the server".to_owned(), self.field);
        let cursor = self.reply.get_document("cursor").map_err(missing)?;
        let mut count = 0;
        for document in cursor.get_array(self.field).map_err(missing)? {
            let document = document.map_err(missing)?;
            let Some(document) = document.as_document() else {
                return Err(TransferError::Reply("the server".to_owned(), self.field));
            };
            take(document);
            count += 1;
        }
        Ok(count)
    }

    /// The cluster time of a snapshot read.
    pub fn at_cluster_time(&self) -> Option<Timestamp> {
        let cursor = self.reply.get_document("cursor").ok()?;
        cursor.get_timestamp("atClusterTime").ok()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        for cursor in std::mem::take(&mut self.open_cursors) {
            let command = rawdoc! { "killCursors": cursor.collection, "cursors": [cursor.id] };
            if self.run(&cursor.database, command).is_err() {
                return;
            }
        }
    }
}

impl Member {
    /// The address of the member to read from.
    pub fn choose(access: &Access, preference: ReadPreference) -> Result<String, TransferError> {
        let mut client = Client::new(access);
        let secondary = match preference {
            ReadPreference::Secondary | ReadPreference::SecondaryPreferred => client.secondary()?,
            _ => None,
        };
        match secondary {
            Some(connection) => Ok(connection.address().to_owned()),
            None if preference == ReadPreference::Secondary => Err(TransferError::Failed(
                "no secondary is reachable; use --read-preference secondaryPreferred to fall \
                 back to the primary"
                    .to_owned(),
            )),
            None => Ok(client.primary()?.address().to_owned()),
        }
    }

    pub fn enter(access: &Access, address: &str) -> Result<Member, TransferError> {
        Ok(Member {
            connection: access.enter(address, CONNECT_TIMEOUT, REPLY_TIMEOUT)?,
            open_cursors: Vec::new(),
        })
    }

    pub fn run(
        &mut self,
        database: &str,
        mut command: RawDocumentBuf,
    ) -> Result<RawDocumentBuf, TransferError> {
        command.append(
            cstr!("$readPreference"),
            rawdoc! { "mode": "secondaryPreferred" },
        );
        Ok(self.connection.run(database, command)?)
    }

    /// Runs a command that opens a cursor.
    pub fn open(
        &mut self,
        database: &str,
        command: RawDocumentBuf,
    ) -> Result<(Cursor, Batch), TransferError> {
        let reply = self.run(database, command)?;
        let missing = |_| TransferError::Reply(self.connection.address().to_owned(), "cursor");
        let cursor = reply.get_document("cursor").map_err(missing)?;
        let namespace = cursor.get_str("ns").map_err(missing)?;
        let collection = namespace
            .split_once('.')
            .map_or("", |(_, collection)| collection);
        let opened = Cursor {
            id: integer(cursor, "id").unwrap_or(0),
            database: database.to_owned(),
            collection: collection.to_owned(),
        };
        if opened.id != 0 {
            self.open_cursors.push(opened.clone());
        }
        let field = "firstBatch";
        Ok((opened, Batch { reply, field }))
    }

    /// The next batch of a cursor; `None` at its end.
    pub fn more(&mut self, cursor: &mut Cursor) -> Result<Option<Batch>, TransferError> {
        if cursor.id == 0 {
            return Ok(None);
        }
        let command = rawdoc! { "getMore": cursor.id, "collection": &*cursor.collection };
        let reply = self.run(&cursor.database, command)?;
        let described = reply.get_document("cursor");
        let id = described
            .ok()
            .and_then(|described| integer(described, "id"));
        if id.unwrap_or(0) == 0 {
            self.open_cursors.retain(|open| open.id != cursor.id);
            cursor.id = 0;
        }
        let field = "nextBatch";
        Ok(Some(Batch { reply, field }))
    }

    /// Runs a command and reads its cursor to the end.
    pub fn all(
        &mut self,
        database: &str,
        command: RawDocumentBuf,
    ) -> Result<Vec<RawDocumentBuf>, TransferError> {
        let (mut cursor, first) = self.open(database, command)?;
        let mut found = Vec::new();
        let mut batch = Some(first);
        while let Some(documents) = batch {
            documents.each(|document| found.push(document.to_owned()))?;
            batch = self.more(&mut cursor)?;
        }
        Ok(found)
    }
}
