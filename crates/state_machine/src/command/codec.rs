//! The binary encoding of commands: a version byte, a kind byte, then fields in order. Integers are
//! little-endian; byte strings are preceded by their length, u32. Documents are raw BSON, which
//! begins with its own length.
//!
//! A decoder of version n reads versions up to n. Fields are added at the end of a kind under a new
//! version; kind numbers are never reused. Decoding checks lengths and framing, never panics, and
//! bounds its allocations by the size of the input.
//!
//! The version also determines the [`document::Edition`] under which the command is applied, and
//! the feature level that can read it: see `format`.

pub(super) mod targets;

use std::sync::Arc;

use super::format::{NEWEST, VERSION_OF_COMPARISONS, VERSION_OF_IDENTITIES};
use super::transaction::VERSION_OF_LARGE_COMMITS;
use super::{
    CollectionDefinition, Command, Digest, IndexChange, IndexSelection, JoinedCommit, NO_INDEX,
    SearchIndexChange, SessionStamp, Statement, Timing, WriteCommand, WriteTerms, claims,
    operations, results, transaction,
};
use crate::fields::{DecodeError, Input, Output};

/// From this version on, a write may carry [`WriteTerms`].
const VERSION_OF_TERMS: u8 = 2;
/// From this version on, a write ends with its optional `Claims`.
const VERSION_OF_CLAIMS: u8 = 6;
/// The first version with [`Command::SetClock`].
const VERSION_OF_CLOCK: u8 = 6;
/// From this version on, an [`IndexChange`] ends with `prepare_unique` and `unique`.
pub(super) const VERSION_OF_UNIQUENESS: u8 = 6;

mod kind {
    /// Up to version 6.
    pub(super) const WRITE: u8 = 1;
    pub(super) const CREATE_COLLECTION: u8 = 2;
    pub(super) const DROP_COLLECTION: u8 = 3;
    pub(super) const DROP_DATABASE: u8 = 4;
    pub(super) const RENAME_COLLECTION: u8 = 5;
    pub(super) const CREATE_INDEXES: u8 = 6;
    pub(super) const INDEX_BUILD_CHUNK: u8 = 7;
    pub(super) const INDEX_BUILD_FINISH: u8 = 8;
    pub(super) const DROP_INDEXES: u8 = 9;
    pub(super) const EXPIRE_SESSIONS: u8 = 10;
    pub(super) const RECLAIM: u8 = 11;
    /// From version 2 on.
    pub(super) const EXPIRE_DOCUMENTS: u8 = 12;
    /// From version 5 on.
    pub(super) const COMMIT_TRANSACTION: u8 = 13;
    pub(super) const DRAW_NUMBERS: u8 = 14;
    pub(super) const MODIFY_COLLECTION: u8 = 30;
    /// From version 6 on.
    pub(super) const SET_CLOCK: u8 = 31;
    /// From version 7 on.
    pub(super) const PUBLISH_COLLECTION: u8 = 32;
    pub(super) const START_INDEX_BUILD: u8 = 33;
    pub(super) const ABORT_INDEX_BUILD: u8 = 34;
    pub(super) const RESULTS: u8 = 35;
    pub(super) const SCAN_FOR_ARRAYS: u8 = 36;
    pub(super) const EXPIRE_MEASUREMENTS: u8 = 37;
    pub(super) const CHANGE_SEARCH_INDEXES: u8 = 38;
    /// From version 8 on.
    pub(super) const COMPARE_DATA: u8 = 39;
    // 41 is the `Timing` envelope.
    pub(super) const COMMIT_PART: u8 = 42;
    pub(super) const COMMIT_PARTS: u8 = 43;
}

impl Command {
    /// Encodes the command for the newest feature level.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(self.version_for(NEWEST.feature_level))
    }

    /// Encodes the command in the oldest format that has the rules of `edition` and can express the
    /// command.
    pub fn encode_in(&self, edition: document::Edition) -> Vec<u8> {
        self.encode_as(self.version_in(edition))
    }

    /// Encodes the command in format `version`, which is written as the first byte.
    pub(super) fn encode_as(&self, version: u8) -> Vec<u8> {
        self.encode_after(None, version)
    }

    /// [`Command::encode_as`], after an optional envelope.
    pub(super) fn encode_after(&self, timing: Option<Timing>, version: u8) -> Vec<u8> {
        let mut output = Output::with_capacity(256);
        if let Some(timing) = timing {
            timing.write(&mut output);
        }
        output.u8(version);
        match self {
            Command::Write(write) => encode_write(&mut output, write, version),
            Command::Results(entry) => {
                output.u8(kind::RESULTS);
                results::encode(&mut output, entry, version);
            }
            Command::CreateCollection { namespace, options } => {
                output.u8(kind::CREATE_COLLECTION);
                output.namespace(namespace);
                output.document(options);
            }
            Command::ModifyCollection {
                namespace,
                changes,
                index,
            } => {
                output.u8(kind::MODIFY_COLLECTION);
                output.namespace(namespace);
                output.document(changes);
                output.optional(index.as_ref(), |output, index| {
                    output.str(&index.name);
                    output.optional(index.hidden, Output::bool);
                    output.optional(index.expire_after_seconds, Output::i32);
                    if version >= VERSION_OF_UNIQUENESS {
                        output.optional(index.prepare_unique, Output::bool);
                        output.optional(index.unique, Output::bool);
                    }
                });
            }
            Command::DropCollection { namespace } => {
                output.u8(kind::DROP_COLLECTION);
                output.namespace(namespace);
            }
            Command::DropDatabase { database } => {
                output.u8(kind::DROP_DATABASE);
                output.str(database);
            }
            Command::RenameCollection {
                from,
                to,
                drop_target,
            } => {
                output.u8(kind::RENAME_COLLECTION);
                output.namespace(from);
                output.namespace(to);
                output.bool(*drop_target);
            }
            Command::PublishCollection {
                from,
                from_id,
                to,
                replaces,
            } if version >= VERSION_OF_IDENTITIES => {
                output.u8(kind::PUBLISH_COLLECTION);
                output.namespace(from);
                output.u32(*from_id);
                output.namespace(to);
                output.optional(replaces.as_ref(), |output, definition| {
                    output.document(&definition.options);
                    output.documents(&definition.indexes);
                });
            }
            Command::PublishCollection {
                from, to, replaces, ..
            } => {
                let rename = Command::RenameCollection {
                    from: from.clone(),
                    to: to.clone(),
                    drop_target: replaces.is_some(),
                };
                return rename.encode_as(version);
            }
            Command::StartIndexBuild { namespace, specs } if version >= VERSION_OF_IDENTITIES => {
                output.u8(kind::START_INDEX_BUILD);
                output.namespace(namespace);
                output.documents(specs);
            }
            Command::CompareData { from, last } => {
                output.u8(kind::COMPARE_DATA);
                output.bytes(from);
                output.optional(last.as_deref(), Output::bytes);
            }
            Command::ScanForArrays { collection_id } => {
                output.u8(kind::SCAN_FOR_ARRAYS);
                output.u32(*collection_id);
            }
            Command::ExpireMeasurements {
                collection_id,
                now_ms,
                from,
            } => {
                output.u8(kind::EXPIRE_MEASUREMENTS);
                output.i64(*now_ms);
                output.u32(*collection_id);
                output.bytes(from);
            }
            Command::ChangeSearchIndexes {
                namespace,
                now_ms,
                change,
            } => {
                output.u8(kind::CHANGE_SEARCH_INDEXES);
                output.namespace(namespace);
                output.i64(*now_ms);
                change.encode(&mut output);
            }
            Command::AbortIndexBuild { index_id } => {
                output.u8(kind::ABORT_INDEX_BUILD);
                output.u32(*index_id);
            }
            Command::CreateIndexes { namespace, specs }
            | Command::StartIndexBuild { namespace, specs } => {
                output.u8(kind::CREATE_INDEXES);
                output.namespace(namespace);
                output.documents(specs);
            }
            Command::IndexBuildChunk { index_id, limit } => {
                output.u8(kind::INDEX_BUILD_CHUNK);
                output.u32(*index_id);
                output.u32(*limit);
            }
            Command::IndexBuildFinish { index_id } => {
                output.u8(kind::INDEX_BUILD_FINISH);
                output.u32(*index_id);
            }
            Command::DropIndexes { namespace, indexes } => {
                output.u8(kind::DROP_INDEXES);
                output.namespace(namespace);
                encode_selection(&mut output, indexes);
            }
            Command::ExpireSessions {
                last_used_before_ms,
                after,
                limit,
            } => {
                output.u8(kind::EXPIRE_SESSIONS);
                output.i64(*last_used_before_ms);
                output.bytes(after);
                output.u32(*limit);
            }
            Command::SetClock { now_ms } => {
                output.u8(kind::SET_CLOCK);
                output.i64(*now_ms);
            }
            Command::Reclaim { limit } => {
                output.u8(kind::RECLAIM);
                output.u32(*limit);
            }
            Command::ExpireDocuments {
                index_id,
                now_ms,
                entries,
            } => {
                output.u8(kind::EXPIRE_DOCUMENTS);
                output.u32(*index_id);
                output.i64(*now_ms);
                output.count(entries.len());
                entries.iter().for_each(|entry| output.bytes(entry));
            }
            Command::CommitTransaction(commit) => {
                output.u8(kind::COMMIT_TRANSACTION);
                transaction::encode(&mut output, commit, version);
            }
            Command::CommitPart { position, bytes } => {
                output.u8(kind::COMMIT_PART);
                output.u32(*position);
                output.bytes(bytes);
            }
            Command::CommitParts(joined) => {
                output.u8(kind::COMMIT_PARTS);
                output.i64(joined.txn_number);
                output.u64(joined.digest.0);
            }
            Command::DrawNumbers {
                namespace,
                least,
                count,
            } => {
                output.u8(kind::DRAW_NUMBERS);
                output.namespace(namespace);
                output.i64(*least);
                output.u32(*count);
            }
        }
        output.bytes
    }

    /// Checks that this build can read the command's version. A member that cannot must not apply
    /// the command, or it would diverge from the others.
    ///
    /// # Errors
    /// [`DecodeError::Version`] when a newer build wrote it.
    pub fn check_version(bytes: &[u8]) -> Result<(), DecodeError> {
        match Timing::split(bytes).1.first() {
            Some(version) if *version > NEWEST.version => Err(DecodeError::Version(*version)),
            _ => Ok(()),
        }
    }

    /// Reads the planning time (milliseconds since the epoch) from an encoded command without
    /// decoding the rest; `None` if the command has no planning time.
    pub fn planned_ms(bytes: &[u8]) -> Option<i64> {
        let mut input = Input::new(Timing::split(bytes).1);
        let version = input.u8("version").ok()?;
        let kind = input.u8("kind").ok()?;
        if !(1..=NEWEST.version).contains(&version) {
            return None;
        }
        match kind {
            kind::WRITE => decode_write_head(&mut input).ok().map(|head| head.now_ms),
            kind::EXPIRE_DOCUMENTS => {
                input.u32("index id").ok()?;
                input.i64("time").ok()
            }
            kind::SET_CLOCK if version >= VERSION_OF_CLOCK => input.i64("time").ok(),
            kind::RESULTS | kind::EXPIRE_MEASUREMENTS if version >= VERSION_OF_IDENTITIES => {
                input.i64("time").ok()
            }
            kind::COMMIT_TRANSACTION => transaction::decode_time(&mut input).ok(),
            _ => None,
        }
    }

    /// The leader's time of an encoded command: [`Timing::appended_ms`], or else
    /// [`Command::planned_ms`]. The entry was not in the log before this time.
    pub fn time_ms(bytes: &[u8]) -> Option<i64> {
        match Timing::split(bytes) {
            (Some(timing), _) => Some(timing.appended_ms),
            (None, command) => Command::planned_ms(command),
        }
    }

    /// Whether an encoded command is a [`Command::Write`].
    pub fn has_statements(bytes: &[u8]) -> bool {
        matches!(bytes, [_, kind::WRITE, ..])
    }

    /// Whether an encoded command is a [`Command::Results`].
    pub fn has_results(bytes: &[u8]) -> bool {
        matches!(Timing::split(bytes).1, [_, kind::RESULTS, ..])
    }

    /// Whether an encoded command is a [`Command::time_mark`].
    pub fn is_time_mark(bytes: &[u8]) -> bool {
        matches!(Timing::split(bytes).1, [_, kind::EXPIRE_DOCUMENTS, index_id @ ..] if index_id.starts_with(&NO_INDEX.to_le_bytes()))
    }

    /// Whether an encoded command is a [`Command::CompareData`].
    pub fn is_comparison(bytes: &[u8]) -> bool {
        matches!(Timing::split(bytes).1, [_, kind::COMPARE_DATA, ..])
    }

    /// Clears [`super::Claims::may_pick_unnamed`] in an encoded command, so that it writes only
    /// documents in its [`crate::WriteSet`]. Required while a transaction may hold locks.
    pub fn restrict_to_named(bytes: &mut Arc<[u8]>) {
        // The flag is the last byte of a write with claims; a write without claims ends in 0.
        if let [VERSION_OF_CLAIMS..=u8::MAX, kind::WRITE, .., 1] = **bytes {
            let last = bytes.len() - 1;
            Arc::make_mut(bytes)[last] = 0;
        }
    }

    /// Decodes the output of [`Command::encode`] of this or an earlier version. Only the framing of
    /// BSON documents is checked, not their contents.
    pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
        let mut input = Input::new(Timing::split(bytes).1);
        let version = input.u8("version")?;
        if version == 0 || version > NEWEST.version {
            return Err(DecodeError::Version(version));
        }
        let kind = input.u8("kind")?;
        let command = decode_kind(&mut input, kind, version)?;
        input.finish()?;
        // Older members rejected a command whose content needs a newer version than its version
        // byte, so replay must reject it too. Writes to users and roles are exempt: those members
        // decoded them, and then rejected each statement.
        if command.oldest_version() > version && !command.is_about_access() {
            return Err(DecodeError::NewerContent(version));
        }
        Ok(command)
    }
}

fn decode_index_change(input: &mut Input<'_>, version: u8) -> Result<IndexChange, DecodeError> {
    let mut change = IndexChange {
        name: input.str("index name")?.to_owned(),
        hidden: input.optional("hidden", |input| input.bool("hidden"))?,
        expire_after_seconds: input.optional("expiry", |input| input.i32("expiry"))?,
        ..IndexChange::default()
    };
    if version >= VERSION_OF_UNIQUENESS {
        change.prepare_unique = input.optional("prepare", |input| input.bool("prepare"))?;
        change.unique = input.optional("unique", |input| input.bool("unique"))?;
    }
    Ok(change)
}

fn decode_kind(input: &mut Input<'_>, kind: u8, version: u8) -> Result<Command, DecodeError> {
    Ok(match kind {
        kind::WRITE if version < VERSION_OF_IDENTITIES => {
            Command::Write(decode_write(input, version)?)
        }
        kind::RESULTS if version >= VERSION_OF_IDENTITIES => {
            Command::Results(results::decode(input, version)?)
        }
        kind::CREATE_COLLECTION => Command::CreateCollection {
            namespace: input.namespace()?,
            options: input.document("options")?.to_owned(),
        },
        kind::MODIFY_COLLECTION => Command::ModifyCollection {
            namespace: input.namespace()?,
            changes: input.document("changes")?.to_owned(),
            index: input.optional("index", |input| decode_index_change(input, version))?,
        },
        kind::DROP_COLLECTION => Command::DropCollection {
            namespace: input.namespace()?,
        },
        kind::DROP_DATABASE => Command::DropDatabase {
            database: input.str("database name")?.to_owned(),
        },
        kind::RENAME_COLLECTION => Command::RenameCollection {
            from: input.namespace()?,
            to: input.namespace()?,
            drop_target: input.bool("drop target")?,
        },
        kind::CREATE_INDEXES => Command::CreateIndexes {
            namespace: input.namespace()?,
            specs: input.documents("index specifications")?,
        },
        kind::PUBLISH_COLLECTION if version >= VERSION_OF_IDENTITIES => {
            Command::PublishCollection {
                from: input.namespace()?,
                from_id: input.u32("collection id")?,
                to: input.namespace()?,
                replaces: input.optional("replaced collection", |input| {
                    Ok(CollectionDefinition {
                        options: input.document("options")?.to_owned(),
                        indexes: input.documents("index specifications")?,
                    })
                })?,
            }
        }
        kind::START_INDEX_BUILD if version >= VERSION_OF_IDENTITIES => Command::StartIndexBuild {
            namespace: input.namespace()?,
            specs: input.documents("index specifications")?,
        },
        kind::ABORT_INDEX_BUILD if version >= VERSION_OF_IDENTITIES => Command::AbortIndexBuild {
            index_id: input.u32("index id")?,
        },
        kind::COMPARE_DATA if version >= VERSION_OF_COMPARISONS => Command::CompareData {
            from: input.bytes("key")?.to_vec(),
            last: input.optional("key", |input| Ok(input.bytes("key")?.to_vec()))?,
        },
        kind::SCAN_FOR_ARRAYS if version >= VERSION_OF_IDENTITIES => Command::ScanForArrays {
            collection_id: input.u32("collection id")?,
        },
        kind::EXPIRE_MEASUREMENTS if version >= VERSION_OF_IDENTITIES => {
            Command::ExpireMeasurements {
                now_ms: input.i64("time")?,
                collection_id: input.u32("collection id")?,
                from: input.bytes("position")?.to_vec(),
            }
        }
        kind::CHANGE_SEARCH_INDEXES if version >= VERSION_OF_IDENTITIES => {
            Command::ChangeSearchIndexes {
                namespace: input.namespace()?,
                now_ms: input.i64("time")?,
                change: SearchIndexChange::decode(input)?,
            }
        }
        kind::INDEX_BUILD_CHUNK => Command::IndexBuildChunk {
            index_id: input.u32("index id")?,
            limit: input.u32("limit")?,
        },
        kind::INDEX_BUILD_FINISH => Command::IndexBuildFinish {
            index_id: input.u32("index id")?,
        },
        kind::DROP_INDEXES => Command::DropIndexes {
            namespace: input.namespace()?,
            indexes: decode_selection(input)?,
        },
        kind::EXPIRE_SESSIONS => Command::ExpireSessions {
            last_used_before_ms: input.i64("time")?,
            after: input.bytes("position")?.to_vec(),
            limit: input.u32("limit")?,
        },
        kind::SET_CLOCK if version >= VERSION_OF_CLOCK => Command::SetClock {
            now_ms: input.i64("time")?,
        },
        kind::RECLAIM => Command::Reclaim {
            limit: input.u32("limit")?,
        },
        kind::EXPIRE_DOCUMENTS => Command::ExpireDocuments {
            index_id: input.u32("index id")?,
            now_ms: input.i64("time")?,
            entries: {
                let count = input.count(4, "entries")?;
                (0..count)
                    .map(|_| Ok(input.bytes("entry")?.to_vec()))
                    .collect::<Result<_, DecodeError>>()?
            },
        },
        kind::COMMIT_TRANSACTION => {
            Command::CommitTransaction(transaction::decode(input, version)?)
        }
        kind::COMMIT_PART if version >= VERSION_OF_LARGE_COMMITS => Command::CommitPart {
            position: input.u32("position")?,
            bytes: input.bytes("part")?.to_vec(),
        },
        kind::COMMIT_PARTS if version >= VERSION_OF_LARGE_COMMITS => {
            Command::CommitParts(JoinedCommit {
                txn_number: input.i64("transaction number")?,
                digest: Digest(input.u64("digest")?),
            })
        }
        kind::DRAW_NUMBERS => Command::DrawNumbers {
            namespace: input.namespace()?,
            least: input.i64("least number")?,
            count: input.u32("count")?,
        },
        value => {
            return Err(DecodeError::UnknownValue {
                field: "kind",
                value,
            });
        }
    })
}

fn encode_write(output: &mut Output, write: &WriteCommand, version: u8) {
    output.u8(kind::WRITE);
    output.namespace(&write.namespace);
    output.optional(write.session.as_ref(), |output, session| {
        output.bytes(&session.lsid);
        output.i64(session.txn_number);
    });
    output.bool(write.ordered);
    output.i64(write.now_ms);
    output.count(write.statements.len());
    for statement in &write.statements {
        output.i32(statement.statement_id);
        operations::encode(output, &statement.operation);
    }
    if version >= VERSION_OF_TERMS {
        output.bool(write.terms.bypass_validation);
        output.document(&write.terms.variables);
        output.documents(&write.terms.constants);
        output.bool(write.terms.supplied);
        output.documents(&write.terms.collations);
    }
    // `Command::restrict_to_named` relies on the claims being encoded last.
    if version >= VERSION_OF_CLAIMS {
        output.optional(write.terms.claims.as_ref(), claims::encode);
    }
}

/// Decodes the fields that precede a write's statements.
fn decode_write_head(input: &mut Input<'_>) -> Result<WriteCommand, DecodeError> {
    let namespace = input.namespace()?;
    let session = input.optional("session", |input| {
        Ok(SessionStamp {
            lsid: input.bytes("lsid")?.to_vec(),
            txn_number: input.i64("transaction number")?,
        })
    })?;
    Ok(WriteCommand {
        namespace,
        session,
        ordered: input.bool("ordered")?,
        now_ms: input.i64("time")?,
        terms: WriteTerms::default(),
        statements: Vec::new(),
    })
}

fn decode_write(input: &mut Input<'_>, version: u8) -> Result<WriteCommand, DecodeError> {
    let head = decode_write_head(input)?;
    let count = input.count(5, "statements")?;
    let statements = (0..count)
        .map(|_| {
            Ok(Statement {
                statement_id: input.i32("statement id")?,
                operation: operations::decode(input)?,
            })
        })
        .collect::<Result<_, DecodeError>>()?;
    let terms = match version {
        VERSION_OF_TERMS.. => WriteTerms {
            bypass_validation: input.bool("bypass validation")?,
            variables: input.document("variables")?.to_owned(),
            constants: input.documents("constants")?,
            supplied: input.bool("supplied")?,
            collations: input.documents("collations")?,
            claims: match version {
                VERSION_OF_CLAIMS.. => input.optional("claims", claims::decode)?,
                _ => None,
            },
            ..WriteTerms::default()
        },
        _ => WriteTerms::default(),
    };
    Ok(WriteCommand {
        terms,
        statements,
        ..head
    })
}

fn encode_selection(output: &mut Output, selection: &IndexSelection) {
    match selection {
        IndexSelection::All => output.u8(0),
        IndexSelection::Names(names) => {
            output.u8(1);
            output.count(names.len());
            names.iter().for_each(|name| output.str(name));
        }
        IndexSelection::Key(key) => {
            output.u8(2);
            output.document(key);
        }
    }
}

fn decode_selection(input: &mut Input<'_>) -> Result<IndexSelection, DecodeError> {
    Ok(match input.u8("index selection")? {
        0 => IndexSelection::All,
        1 => {
            let count = input.count(4, "index names")?;
            let names = (0..count)
                .map(|_| Ok(input.str("index name")?.to_owned()))
                .collect::<Result<_, DecodeError>>()?;
            IndexSelection::Names(names)
        }
        2 => IndexSelection::Key(input.document("key pattern")?.to_owned()),
        value => {
            return Err(DecodeError::UnknownValue {
                field: "index selection",
                value,
            });
        }
    })
}
