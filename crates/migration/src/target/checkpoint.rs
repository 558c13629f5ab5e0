//! The migration's durable state, in one collection of the target's `admin` database: the
//! checkpoint, the lease, and one record for each collection.

use bson::{DateTime, Document, RawDocumentBuf, Timestamp, Uuid, doc, rawdoc};
use serde::{Deserialize, Serialize};
use state_machine::Namespace;

use super::STATE_COLLECTION;
use super::pool::Pool;
use crate::change::Position;
use crate::definition::Identity;
use crate::endpoints::{CopyState, Record};
use crate::options::Patterns;
use crate::source::Address;
use crate::{Error, Result};

pub(crate) const FORMAT: i32 = 1;

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Checkpoint {
    pub format: i32,
    pub owner: Uuid,
    pub source: Address,
    pub patterns: Patterns,
    pub position: StoredPosition,
    /// When the cut-over succeeded.
    pub completed: Option<DateTime>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StoredPosition {
    At(Timestamp),
    After(Document),
}

#[derive(Deserialize, Serialize)]
struct StoredRecord {
    database: String,
    collection: String,
    identity: Identity,
    state: CopyState,
}

impl Checkpoint {
    pub fn load(pool: &Pool) -> Result<Option<Checkpoint>> {
        let find = rawdoc! { "find": STATE_COLLECTION, "filter": { "_id": "checkpoint" } };
        let Some(found) = pool.all("admin", &find)?.pop() else {
            return Ok(None);
        };
        if found.get_i32("format").ok() != Some(FORMAT) {
            return Err(Error::Failed(format!(
                "admin.{STATE_COLLECTION} on the target was written by another version of cstore"
            )));
        }
        Ok(Some(bson::deserialize_from_slice(found.as_bytes())?))
    }

    pub fn save(&self, pool: &Pool) -> Result<()> {
        put(pool, "checkpoint", bson::serialize_to_document(self)?)
    }

    pub fn position(&self) -> Result<Position> {
        Ok(match &self.position {
            StoredPosition::At(time) => Position::At((*time).into()),
            StoredPosition::After(token) => Position::After(token.try_into()?),
        })
    }

    /// Builds the command that stores `position` in the checkpoint. It filters on `owner`, so it
    /// matches nothing once another process has taken over.
    pub fn advance(owner: Uuid, position: &Position) -> Result<RawDocumentBuf> {
        let position = bson::serialize_to_bson(&match position {
            Position::At(time) => StoredPosition::At((*time).into()),
            Position::After(token) => StoredPosition::After(Document::try_from(token.clone())?),
        })?;
        let statement = doc! { "q": { "_id": "checkpoint", "owner": owner }, "u": { "$set": { "position": position } } };
        Ok((&doc! { "update": STATE_COLLECTION, "updates": [statement] }).try_into()?)
    }
}

pub(crate) fn records(pool: &Pool) -> Result<Vec<(Namespace, Record)>> {
    let find = rawdoc! { "find": STATE_COLLECTION, "filter": { "identity": { "$exists": true } } };
    let parse = |found: &RawDocumentBuf| {
        let StoredRecord {
            database,
            collection,
            identity,
            state,
        } = bson::deserialize_from_slice(found.as_bytes())?;
        Ok((
            Namespace {
                database,
                collection,
            },
            Record { identity, state },
        ))
    };
    pool.all("admin", &find)?.iter().map(parse).collect()
}

pub(super) fn save_record(
    pool: &Pool,
    namespace: &Namespace,
    record: Option<&Record>,
) -> Result<()> {
    let id = namespace.to_string();
    let Some(record) = record else {
        return delete(pool, rawdoc! { "_id": id });
    };
    let stored = StoredRecord {
        database: namespace.database.clone(),
        collection: namespace.collection.clone(),
        identity: record.identity.clone(),
        state: record.state,
    };
    put(pool, &id, bson::serialize_to_document(&stored)?)
}

/// Deletes all collection records, so that the migration no longer owns any collection.
pub(crate) fn remove_records(pool: &Pool) -> Result<()> {
    delete(pool, rawdoc! { "identity": { "$exists": true } })
}

fn put(pool: &Pool, id: &str, document: Document) -> Result<()> {
    let command = doc! { "update": STATE_COLLECTION, "updates": [{ "q": { "_id": id }, "u": document, "upsert": true }] };
    write(pool, &(&command).try_into()?)
}

fn delete(pool: &Pool, filter: RawDocumentBuf) -> Result<()> {
    write(
        pool,
        &rawdoc! { "delete": STATE_COLLECTION, "deletes": [{ "q": filter, "limit": 0 }] },
    )
}

fn write(pool: &Pool, command: &RawDocumentBuf) -> Result<()> {
    match pool.run("admin", command)?.get_array("writeErrors") {
        Ok(errors) => {
            let message = errors.get_document(0)?.get_str("errmsg")?;
            Err(Error::Failed(format!(
                "cannot save the checkpoint on the target: {message}"
            )))
        }
        Err(_) => Ok(()),
    }
}
