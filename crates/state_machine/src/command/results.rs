//! The log entry of a write outside a transaction: the changes that the leader has computed, and
//! the reads that they depend on.
//!
//! The leader evaluates on a *prediction* of the state at the entry's position. Each step records
//! what the leader read, and apply stops at the first step for which the actual state differs. So
//! correctness does not depend on the leader's latches or its record of in-flight writes; a wrong
//! prediction only costs another attempt.

use bson::{RawBson, RawDocumentBuf};
use query_language::update::Diff;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::format::VERSION_OF_COMPARISONS;
use super::operations::{decode_image, image_byte};
use super::{Delta, Image, SessionStamp};
use crate::catalog::{CollectionEntry, IdKey, Namespace};
use crate::fields::{DecodeError, Input, Output};

/// The evaluated statements of one [`super::WriteCommand`]: all of them, or a prefix.
#[derive(Debug, Clone, PartialEq)]
pub struct WriteResults {
    /// The leader's time, milliseconds since the epoch.
    pub now_ms: i64,
    /// The collection; created by the first insert.
    pub namespace: Namespace,
    /// See [`super::WriteTerms::collection_id`].
    pub collection_id: Option<u32>,
    /// `Digest::of_definition` of the collection; `None` if the collection did not exist.
    pub definition: Option<Digest>,
    /// Set for retryable writes: a statement whose result the session has already recorded is not
    /// executed again.
    pub session: Option<SessionStamp>,
    /// Stop at the first statement that fails.
    pub ordered: bool,
    /// The statements, in execution order.
    pub statements: Vec<EvaluatedStatement>,
}

/// The outcome of evaluating one statement on the leader.
#[derive(Debug, Clone, PartialEq)]
pub struct EvaluatedStatement {
    /// The client's statement id.
    pub statement_id: i32,
    /// The statement's reads and writes, in order.
    pub steps: Vec<WriteStep>,
    /// The kind of result that the statement has once all steps are applied.
    pub ending: Ending,
}

/// The kind of a statement's result. Apply derives the counts and images from the steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// An insert completed.
    Inserted,
    /// An update or upsert completed.
    Updated(Image),
    /// A delete completed.
    Deleted(Image),
    /// The statement failed, or is stale and must be planned again. The leader keeps the reason in
    /// memory, and reports it once apply has verified the steps.
    Rejected,
    /// The statement's remaining documents need another log entry.
    Unfinished,
}

/// One read or write of a statement.
#[derive(Debug, Clone, PartialEq)]
pub enum WriteStep {
    /// Inserts a document. Unique indexes may still reject it.
    Insert(RawDocumentBuf),
    /// A document that the statement read but did not match.
    Skip {
        /// The document's `_id`.
        id: IdKey,
        /// The digest of its contents; `None` if it did not exist.
        digest: Option<Digest>,
        /// The log index of the state in which the leader read it; `None` for a pending version,
        /// and before format 8.
        read_at: Option<u64>,
    },
    /// A document that the statement matched.
    Match {
        /// The document's `_id`.
        id: IdKey,
        /// The digest of its contents.
        digest: Digest,
        /// As in `Skip`.
        read_at: Option<u64>,
        /// The change to apply.
        change: MatchChange,
    },
    /// A lookup of an `_id` under the collection's collation.
    Equivalent {
        /// The `_id` value in the filter.
        id: RawBson,
        /// The stored `_id` that differs from `id` but equals it under the collation, if any.
        found: Option<IdKey>,
    },
    /// Advances the auto-increment counter.
    Sequence {
        /// The counter's next value before this step.
        from: i64,
        /// The counter's next value after this step.
        to: i64,
    },
}

/// The change to a matching document.
#[derive(Debug, Clone, PartialEq)]
pub enum MatchChange {
    /// The update changes nothing.
    Keep,
    /// The document is updated or replaced.
    Update {
        /// The new version of the document, delta-encoded.
        delta: Delta,
        /// The diff for the change event; `None` for a replacement.
        diff: Option<Diff>,
    },
    /// The document is deleted.
    Delete,
}

/// A hash of a document or collection definition that the leader read during evaluation. The hash
/// function is part of the log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest(pub(super) u64);

impl Digest {
    /// The digest of a document. It is seeded with the entry's time, so that two documents that
    /// collide once do not collide in every entry.
    #[inline]
    pub fn of_document(document: &[u8], now_ms: i64) -> Digest {
        Digest(xxh3_64_with_seed(document, now_ms.cast_unsigned()))
    }

    /// The digest of all collection metadata that evaluation uses: id, options and text index.
    pub fn of_definition(collection: &CollectionEntry) -> Digest {
        let text_index = collection.text_index().map_or(0, |(index, _)| index.id);
        let ids = u64::from(collection.id) << 32 | u64::from(text_index);
        Digest(xxh3_64_with_seed(collection.options.as_bytes(), ids))
    }
}

impl WriteResults {
    /// The steps of all statements.
    pub fn steps(&self) -> impl Iterator<Item = &WriteStep> {
        self.statements.iter().flat_map(|it| &it.steps)
    }
}

impl WriteStep {
    /// The `_id` of the document that this step reads or writes.
    pub(crate) fn document(&self) -> Option<IdKey> {
        match self {
            WriteStep::Insert(document) => IdKey::of_document(document.as_bytes()),
            WriteStep::Skip { id, .. } | WriteStep::Match { id, .. } => Some(id.clone()),
            WriteStep::Equivalent { .. } | WriteStep::Sequence { .. } => None,
        }
    }

    /// Whether this step changes a document.
    pub(crate) fn is_change(&self) -> bool {
        match self {
            WriteStep::Insert(_) => true,
            WriteStep::Match { change, .. } => !matches!(change, MatchChange::Keep),
            _ => false,
        }
    }
}

mod step {
    pub(super) const INSERT: u8 = 1;
    pub(super) const SKIP: u8 = 2;
    pub(super) const KEEP: u8 = 3;
    pub(super) const UPDATE: u8 = 4;
    pub(super) const DELETE: u8 = 5;
    pub(super) const EQUIVALENT: u8 = 6;
    pub(super) const SEQUENCE: u8 = 7;
    /// From version 8 on. Not a step: precedes one, and sets `read_at` for the rest of the entry.
    pub(super) const READ_AT: u8 = 8;
}

mod ending {
    pub(super) const INSERTED: u8 = 1;
    pub(super) const UPDATED: u8 = 2;
    pub(super) const DELETED: u8 = 3;
    pub(super) const REJECTED: u8 = 4;
    pub(super) const UNFINISHED: u8 = 5;
}

pub(super) fn encode(output: &mut Output, results: &WriteResults, version: u8) {
    // The time comes first, so that `Command::planned_ms` can read it without decoding the rest.
    output.i64(results.now_ms);
    output.namespace(&results.namespace);
    output.optional(results.collection_id, Output::u32);
    output.optional(results.definition.map(|it| it.0), Output::u64);
    output.optional(results.session.as_ref(), |output, session| {
        output.bytes(&session.lsid);
        output.i64(session.txn_number);
    });
    output.bool(results.ordered);
    output.count(results.statements.len());
    let mut last_read_at = None;
    for statement in &results.statements {
        output.i32(statement.statement_id);
        output.count(statement.steps.len());
        for step in &statement.steps {
            if let WriteStep::Skip { read_at, .. } | WriteStep::Match { read_at, .. } = step
                && version >= VERSION_OF_COMPARISONS
                && *read_at != last_read_at
            {
                output.u8(step::READ_AT);
                output.optional(*read_at, Output::u64);
                last_read_at = *read_at;
            }
            encode_step(output, step);
        }
        let (kind, image) = match statement.ending {
            Ending::Inserted => (ending::INSERTED, None),
            Ending::Updated(image) => (ending::UPDATED, Some(image)),
            Ending::Deleted(image) => (ending::DELETED, Some(image)),
            Ending::Rejected => (ending::REJECTED, None),
            Ending::Unfinished => (ending::UNFINISHED, None),
        };
        output.u8(kind);
        if let Some(image) = image {
            output.u8(image_byte(image));
        }
    }
}

fn encode_step(output: &mut Output, step: &WriteStep) {
    match step {
        WriteStep::Insert(document) => {
            output.u8(step::INSERT);
            output.document(document);
        }
        WriteStep::Skip { id, digest, .. } => {
            output.u8(step::SKIP);
            output.bytes(id.as_bytes());
            output.optional(digest.map(|it| it.0), Output::u64);
        }
        WriteStep::Match {
            id, digest, change, ..
        } => {
            output.u8(match change {
                MatchChange::Keep => step::KEEP,
                MatchChange::Update { .. } => step::UPDATE,
                MatchChange::Delete => step::DELETE,
            });
            output.bytes(id.as_bytes());
            output.u64(digest.0);
            if let MatchChange::Update { delta, diff } = change {
                output.bytes(&delta.0);
                output.optional(diff.as_ref().map(Diff::as_document), Output::document);
            }
        }
        WriteStep::Equivalent { id, found } => {
            output.u8(step::EQUIVALENT);
            output.value(id.as_raw_bson_ref());
            output.optional(found.as_ref().map(IdKey::as_bytes), Output::bytes);
        }
        WriteStep::Sequence { from, to } => {
            output.u8(step::SEQUENCE);
            output.i64(*from);
            output.i64(*to);
        }
    }
}

pub(super) fn decode(input: &mut Input<'_>, version: u8) -> Result<WriteResults, DecodeError> {
    Ok(WriteResults {
        now_ms: input.i64("time")?,
        namespace: input.namespace()?,
        collection_id: input.optional("collection id", |input| input.u32("collection id"))?,
        definition: input.optional("definition", decode_digest)?,
        session: input.optional("session", |input| {
            Ok(SessionStamp {
                lsid: input.bytes("lsid")?.to_vec(),
                txn_number: input.i64("transaction number")?,
            })
        })?,
        ordered: input.bool("ordered")?,
        statements: {
            let count = input.count(9, "statements")?;
            let mut read_at = None;
            let statements = (0..count).map(|_| decode_statement(input, version, &mut read_at));
            statements.collect::<Result<_, _>>()?
        },
    })
}

fn decode_statement(
    input: &mut Input<'_>,
    version: u8,
    read_at: &mut Option<u64>,
) -> Result<EvaluatedStatement, DecodeError> {
    const FIELD: &str = "ending";
    let statement_id = input.i32("statement id")?;
    let count = input.count(6, "steps")?;
    let mut steps = Vec::with_capacity(count.min(1));
    for _ in 0..count {
        let mut kind = input.u8("step")?;
        if kind == step::READ_AT && version >= VERSION_OF_COMPARISONS {
            *read_at = input.optional("read index", |input| input.u64("read index"))?;
            kind = input.u8("step")?;
        }
        steps.push(decode_step(input, kind, *read_at)?);
    }
    let ending = match input.u8(FIELD)? {
        ending::INSERTED => Ending::Inserted,
        ending::UPDATED => Ending::Updated(decode_image(input)?),
        ending::DELETED => Ending::Deleted(decode_image(input)?),
        ending::REJECTED => Ending::Rejected,
        ending::UNFINISHED => Ending::Unfinished,
        value => {
            return Err(DecodeError::UnknownValue {
                field: FIELD,
                value,
            });
        }
    };
    Ok(EvaluatedStatement {
        statement_id,
        steps,
        ending,
    })
}

fn decode_step(
    input: &mut Input<'_>,
    kind: u8,
    read_at: Option<u64>,
) -> Result<WriteStep, DecodeError> {
    const FIELD: &str = "step";
    Ok(match kind {
        step::INSERT => WriteStep::Insert(input.document("document")?.to_owned()),
        step::SKIP => WriteStep::Skip {
            id: decode_id(input)?,
            digest: input.optional("digest", decode_digest)?,
            read_at,
        },
        step::KEEP | step::UPDATE | step::DELETE => WriteStep::Match {
            id: decode_id(input)?,
            digest: decode_digest(input)?,
            read_at,
            change: match kind {
                step::KEEP => MatchChange::Keep,
                step::DELETE => MatchChange::Delete,
                _ => MatchChange::Update {
                    delta: Delta(input.bytes("delta")?.to_vec()),
                    diff: input.optional("diff", |input| {
                        Ok(Diff::from_document(input.document("diff")?.to_owned()))
                    })?,
                },
            },
        },
        step::EQUIVALENT => WriteStep::Equivalent {
            id: input.value("_id")?.into(),
            found: input.optional("_id", decode_id)?,
        },
        step::SEQUENCE => WriteStep::Sequence {
            from: input.i64("number")?,
            to: input.i64("number")?,
        },
        value => {
            return Err(DecodeError::UnknownValue {
                field: FIELD,
                value,
            });
        }
    })
}

fn decode_id(input: &mut Input<'_>) -> Result<IdKey, DecodeError> {
    Ok(IdKey::from_bytes(input.bytes("_id")?.to_vec()))
}

fn decode_digest(input: &mut Input<'_>) -> Result<Digest, DecodeError> {
    input.u64("digest").map(Digest)
}
