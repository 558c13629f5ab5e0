//! The log entry of a transaction's commit: its results, not the statements that produced them.

use bson::RawDocumentBuf;
use storage_engine::Slice;

use super::statements::{self, EventOrder};
use super::{Delta, Digest, SessionStamp};
use crate::catalog::Namespace;
use crate::fields::{DecodeError, Input, Output};

pub(super) const VERSION_OF_LARGE_COMMITS: u8 = 8;

/// All writes of one transaction, which are applied atomically or rejected as a whole.
#[derive(Debug, Clone, PartialEq)]
pub struct TransactionCommit {
    /// The transaction's session. A repeated commit is answered from the session's record.
    pub session: SessionStamp,
    /// The term in which the transaction began. Only that term's leader held its document locks, so
    /// the commit is rejected in any other term.
    pub term: u64,
    /// The leader's time, milliseconds since the epoch.
    pub now_ms: i64,
    /// The transaction's changes, grouped by collection.
    pub collections: Vec<CollectionChanges>,
    /// The transaction's change events, in the order of the client's writes.
    pub order: EventOrder,
}

/// What a transaction has written to one collection.
#[derive(Debug, Clone, PartialEq)]
pub struct CollectionChanges {
    /// The collection.
    pub namespace: Namespace,
    /// The collection's id or, if the transaction created the collection, its definition.
    pub collection: KnownCollection,
    /// One change per document, in storage key order. In a collection with record ids, inserts
    /// therefore come last and in insertion order, and an insert may reuse the `_id` of an earlier
    /// delete. For a new collection, clustered or not, the changes are in the order of their insert
    /// events.
    pub documents: Vec<DocumentChange>,
}

/// The collection as the transaction has seen it.
#[derive(Debug, Clone, PartialEq)]
pub enum KnownCollection {
    /// The collection already existed, with this id.
    Present(u32),
    /// The transaction created the collection.
    Created {
        /// The collection options, as `listCollections` shows them.
        options: RawDocumentBuf,
        /// The specifications of its indexes other than `_id_`.
        indexes: Vec<RawDocumentBuf>,
    },
}

/// The net change to one document.
#[derive(Debug, Clone, PartialEq)]
pub enum DocumentChange {
    /// Inserts a document whose `_id` did not exist.
    Insert(RawDocumentBuf),
    /// Replaces the document with the same `_id`.
    Replace(RawDocumentBuf),
    /// Deletes the document with this [`crate::IdKey`].
    Delete(Vec<u8>),
    /// Replaces a document with one that differs little from it. (Since version 8.)
    Update(Box<DocumentUpdate>),
}

/// The content of [`DocumentChange::Update`].
#[derive(Debug, Clone, PartialEq)]
pub struct DocumentUpdate {
    /// The document's [`crate::IdKey`].
    pub id: Vec<u8>,
    /// The digest of the version in the transaction's snapshot.
    pub digest: Digest,
    /// The log index of that snapshot.
    pub read_at: u64,
    /// The new version, relative to that one.
    pub delta: Delta,
    /// The new version itself, for the leader's pending writes. It is not in the log.
    pub document: Option<Slice>,
}

/// Identifies a commit whose parts were sent ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JoinedCommit {
    /// The transaction's number in its session.
    pub txn_number: i64,
    /// The digest of all parts together.
    pub digest: Digest,
}

impl JoinedCommit {
    /// `encoded` is the whole `CommitTransaction`.
    pub fn of(txn_number: i64, encoded: &[u8]) -> JoinedCommit {
        let digest = Digest::of_document(encoded, txn_number);
        JoinedCommit { txn_number, digest }
    }
}

impl TransactionCommit {
    pub(super) fn has_deltas(&self) -> bool {
        let mut changes = self.collections.iter().flat_map(|it| &it.documents);
        changes.any(|it| matches!(it, DocumentChange::Update(_)))
    }
}

mod change {
    pub(super) const INSERT: u8 = 1;
    pub(super) const REPLACE: u8 = 2;
    pub(super) const DELETE: u8 = 3;
    pub(super) const UPDATE: u8 = 4;
}

pub(super) fn encode(output: &mut Output, commit: &TransactionCommit, version: u8) {
    output.bytes(&commit.session.lsid);
    output.i64(commit.session.txn_number);
    output.u64(commit.term);
    output.i64(commit.now_ms);
    output.count(commit.collections.len());
    for changes in &commit.collections {
        output.namespace(&changes.namespace);
        match &changes.collection {
            KnownCollection::Present(id) => {
                output.u8(0);
                output.u32(*id);
            }
            KnownCollection::Created { options, indexes } => {
                output.u8(1);
                output.document(options);
                output.documents(indexes);
            }
        }
        output.count(changes.documents.len());
        for document in &changes.documents {
            match document {
                DocumentChange::Insert(document) => {
                    output.u8(change::INSERT);
                    output.document(document);
                }
                DocumentChange::Replace(document) => {
                    output.u8(change::REPLACE);
                    output.document(document);
                }
                DocumentChange::Delete(id) => {
                    output.u8(change::DELETE);
                    output.bytes(id);
                }
                DocumentChange::Update(update) => {
                    output.u8(change::UPDATE);
                    output.bytes(&update.id);
                    output.u64(update.digest.0);
                    output.u64(update.read_at);
                    output.bytes(&update.delta.0);
                }
            }
        }
    }
    statements::encode(output, &commit.order, version);
}

pub(super) fn decode(input: &mut Input<'_>, version: u8) -> Result<TransactionCommit, DecodeError> {
    Ok(TransactionCommit {
        session: SessionStamp {
            lsid: input.bytes("lsid")?.to_vec(),
            txn_number: input.i64("transaction number")?,
        },
        term: input.u64("term")?,
        now_ms: input.i64("time")?,
        collections: {
            let count = input.count(13, "collections")?;
            (0..count)
                .map(|_| decode_changes(input, version))
                .collect::<Result<_, DecodeError>>()?
        },
        order: statements::decode(input, version)?,
    })
}

/// Reads the leader's time from an encoded commit, without decoding the rest.
pub(super) fn decode_time(input: &mut Input<'_>) -> Result<i64, DecodeError> {
    input.bytes("lsid")?;
    input.i64("transaction number")?;
    input.u64("term")?;
    input.i64("time")
}

fn decode_changes(input: &mut Input<'_>, version: u8) -> Result<CollectionChanges, DecodeError> {
    Ok(CollectionChanges {
        namespace: input.namespace()?,
        collection: decode_collection(input)?,
        documents: {
            let count = input.count(5, "documents")?;
            (0..count)
                .map(|_| decode_document(input, version))
                .collect::<Result<_, DecodeError>>()?
        },
    })
}

pub(super) fn decode_collection(input: &mut Input<'_>) -> Result<KnownCollection, DecodeError> {
    const KNOWN: &str = "collection";
    Ok(match input.u8(KNOWN)? {
        0 => KnownCollection::Present(input.u32("collection id")?),
        1 => KnownCollection::Created {
            options: input.document("options")?.to_owned(),
            indexes: input.documents("index specifications")?,
        },
        value => {
            return Err(DecodeError::UnknownValue {
                field: KNOWN,
                value,
            });
        }
    })
}

/// Passes over the bytes that `decode_document` reads, without copying them.
pub(super) fn skip_document(input: &mut Input<'_>) -> Result<(), DecodeError> {
    match input.u8("change")? {
        change::INSERT | change::REPLACE => input.document("document").map(|_| ()),
        change::DELETE => input.bytes("id").map(|_| ()),
        change::UPDATE => {
            input.bytes("id")?;
            input.u64("digest")?;
            input.u64("read index")?;
            input.bytes("delta").map(|_| ())
        }
        value => Err(DecodeError::UnknownValue {
            field: "change",
            value,
        }),
    }
}

fn decode_document(input: &mut Input<'_>, version: u8) -> Result<DocumentChange, DecodeError> {
    Ok(match input.u8("change")? {
        change::INSERT => DocumentChange::Insert(input.document("document")?.to_owned()),
        change::REPLACE => DocumentChange::Replace(input.document("document")?.to_owned()),
        change::DELETE => DocumentChange::Delete(input.bytes("id")?.to_vec()),
        change::UPDATE if version >= VERSION_OF_LARGE_COMMITS => {
            DocumentChange::Update(Box::new(DocumentUpdate {
                id: input.bytes("id")?.to_vec(),
                digest: Digest(input.u64("digest")?),
                read_at: input.u64("read index")?,
                delta: Delta(input.bytes("delta")?.to_vec()),
                document: None,
            }))
        }
        value => {
            return Err(DecodeError::UnknownValue {
                field: "change",
                value,
            });
        }
    })
}
