//! Reads a query's documents, a batch at a time, from one member.

use bson::raw::cstr;
use bson::{RawDocument, RawDocumentBuf, rawdoc};
use client::{Access, Client, Connection, integer};

use super::options::ReadPreference;
use crate::TransferError;

/// A cursor on one member.
pub(super) struct Source {
    member: Member,
    /// The cursor id; 0 once the cursor is exhausted.
    cursor: i64,
}

enum Member {
    Primary(Box<Client>),
    Other(Box<Connection>),
}

impl Source {
    pub fn open(access: &Access, preference: ReadPreference) -> Result<Source, TransferError> {
        let primary = || Member::Primary(Box::new(Client::new(access)));
        let member = match preference {
            ReadPreference::Primary
            | ReadPreference::PrimaryPreferred
            | ReadPreference::Nearest => primary(),
            ReadPreference::Secondary | ReadPreference::SecondaryPreferred => {
                match Client::new(access).secondary()? {
                    Some(connection) => Member::Other(Box::new(connection)),
                    None if preference == ReadPreference::SecondaryPreferred => primary(),
                    None => {
                        let reason = "no secondary is reachable; use --read-preference \
                         secondaryPreferred to fall back to the primary";
                        return Err(TransferError::Failed(reason.to_owned()));
                    }
                }
            }
        };
        Ok(Source { member, cursor: 0 })
    }

    /// Runs a command that opens a cursor, and returns its first batch.
    pub fn find(
        &mut self,
        database: &str,
        command: RawDocumentBuf,
    ) -> Result<Vec<RawDocumentBuf>, TransferError> {
        let reply = match &mut self.member {
            Member::Primary(client) => client.run(database, &command)?,
            Member::Other(connection) => connection.run(database, with_preference(command))?,
        };
        self.batch(&reply, "firstBatch")
    }

    /// The number of documents in a collection; `None` if `collStats` reports no count, as for a
    /// view.
    pub fn count(&mut self, database: &str, collection: &str) -> Option<u64> {
        let command = rawdoc! { "collStats": collection };
        let reply = match &mut self.member {
            Member::Primary(client) => client.run(database, &command).ok()?,
            Member::Other(connection) => connection.run(database, with_preference(command)).ok()?,
        };
        u64::try_from(integer(&reply, "count")?).ok()
    }

    /// The next batch; empty at the end.
    pub fn more(
        &mut self,
        database: &str,
        collection: &str,
    ) -> Result<Vec<RawDocumentBuf>, TransferError> {
        while self.cursor != 0 {
            let command = rawdoc! { "getMore": self.cursor, "collection": collection };
            let reply = match &mut self.member {
                // Not retried after a failover, because a new primary would not know the cursor.
                Member::Primary(client) => client.primary()?.run(database, command),
                Member::Other(connection) => connection.run(database, with_preference(command)),
            };
            let reply = reply.map_err(|error| {
                TransferError::Failed(format!(
                    "the export was interrupted and its output discarded; run it again: \
                     {error}"
                ))
            })?;
            let batch = self.batch(&reply, "nextBatch")?;
            if !batch.is_empty() {
                return Ok(batch);
            }
        }
        Ok(Vec::new())
    }

    fn batch(
        &mut self,
        reply: &RawDocument,
        field: &'static str,
    ) -> Result<Vec<RawDocumentBuf>, TransferError> {
        let missing = |_| TransferError::Reply("the server".to_owned(), field);
        let cursor = reply.get_document("cursor").map_err(missing)?;
        self.cursor = integer(cursor, "id").unwrap_or(0);
        let documents = cursor
            .get_array(field)
            .map_err(missing)?
            .into_iter()
            .flatten();
        Ok(documents
            .filter_map(|it| it.as_document().map(RawDocument::to_owned))
            .collect())
    }
}

fn with_preference(mut command: RawDocumentBuf) -> RawDocumentBuf {
    command.append(
        cstr!("$readPreference"),
        rawdoc! { "mode": "secondaryPreferred" },
    );
    command
}
