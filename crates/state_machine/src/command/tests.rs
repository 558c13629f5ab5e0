//! Codec tests: every command round-trips, and invalid input is rejected without a panic.

use bson::oid::ObjectId;
use bson::{Bson, Document, RawBson, RawDocumentBuf, doc};
use document::Edition;
use proptest::prelude::*;

use super::format::{FORMATS, NEWEST};
use super::{
    COMMAND_FEATURE_LEVEL, CollectionChanges, CollectionDefinition, Command, Delta, Digest,
    DocumentChange, DocumentUpdate, DocumentVersion, Ending, EvaluatedStatement, EventOrder,
    FormatTooNew, Image, IndexChange, IndexSelection, JoinedCommit, KnownCollection, MatchChange,
    NewSearchIndex, Operation, SearchIndexChange, SessionStamp, Statement, StatementEvent,
    TransactionCommit, UpdateEvent, Upsert, WriteCommand, WriteResults, WriteStep, WriteTerms,
};
use crate::catalog::{IdKey, Namespace, SearchIndexKind};
use crate::fields::DecodeError;

/// Any value of a request must round-trip, because an entry that does not decode stops every member.
fn rare_values() -> Vec<Bson> {
    let binary = |subtype: u8, bytes: &[u8]| {
        Bson::Binary(bson::Binary {
            subtype: subtype.into(),
            bytes: bytes.to_vec(),
        })
    };
    let (code, scope) = (String::new(), doc! {});
    let empty = || bson::raw::cstr!("").to_owned();
    vec![
        Bson::Null,
        Bson::Undefined,
        Bson::MinKey,
        Bson::MaxKey,
        Bson::Boolean(true),
        Bson::Double(f64::INFINITY),
        Bson::Decimal128(bson::Decimal128::from_bytes([0xff; 16])),
        Bson::DateTime(bson::DateTime::MIN),
        Bson::Timestamp(bson::Timestamp {
            time: 0,
            increment: 0,
        }),
        Bson::Array(Vec::new()),
        Bson::String("\0".to_owned()),
        Bson::Symbol(String::new()),
        Bson::JavaScriptCode(String::new()),
        Bson::JavaScriptCodeWithScope(bson::JavaScriptCodeWithScope { code, scope }),
        Bson::RegularExpression(bson::Regex {
            pattern: empty(),
            options: empty(),
        }),
        binary(2, b""),
        binary(2, b"old"),
        binary(4, b"no UUID"),
        binary(0x7f, b""),
    ]
}

fn value() -> impl Strategy<Value = Bson> {
    prop_oneof![
        any::<i32>().prop_map(Bson::Int32),
        any::<i64>().prop_map(Bson::Int64),
        "[a-zé]{0,9}".prop_map(Bson::String),
        any::<[u8; 12]>().prop_map(|bytes| Bson::ObjectId(ObjectId::from_bytes(bytes))),
        prop::sample::select(rare_values()),
        (any::<i32>(), any::<bool>()).prop_map(|(a, b)| Bson::Document(doc! { "a": a, "b": b })),
    ]
}

fn document() -> impl Strategy<Value = RawDocumentBuf> {
    prop::collection::vec(("[a-z$.]{1,5}", value()), 0..4).prop_map(|fields| {
        let document: Document = fields.into_iter().collect();
        RawDocumentBuf::try_from(&document).expect("names hold no null characters")
    })
}

fn raw_value() -> impl Strategy<Value = RawBson> {
    value().prop_map(|value| RawBson::try_from(value).expect("it can be encoded"))
}

fn namespace() -> impl Strategy<Value = Namespace> {
    ("[a-z]{0,5}", "[a-zü.]{0,5}")
        .prop_map(|(database, collection)| Namespace::new(database, collection))
}

fn image() -> impl Strategy<Value = Image> {
    prop_oneof![Just(Image::None), Just(Image::Before), Just(Image::After)]
}

fn update() -> impl Strategy<Value = RawBson> {
    prop_oneof![
        document().prop_map(RawBson::Document),
        prop::collection::vec(document(), 0..3)
            .prop_map(|stages| RawBson::Array(stages.into_iter().collect())),
        raw_value(),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let candidates = || prop::collection::vec(raw_value(), 0..4);
    prop_oneof![
        document().prop_map(|document| Operation::Insert { document }),
        (
            document(),
            update(),
            prop::collection::vec(document(), 0..2),
            candidates(),
            any::<bool>(),
            prop::option::of(prop::option::of(value())),
            image(),
        )
            .prop_map(
                |(filter, update, array_filters, candidates, multi, upsert, image)| {
                    Operation::Update {
                        filter,
                        update,
                        array_filters,
                        candidates,
                        multi,
                        upsert: upsert.map(|generated_id| Upsert { generated_id }),
                        image,
                    }
                }
            ),
        (document(), candidates(), any::<bool>(), image()).prop_map(
            |(filter, candidates, multi, image)| Operation::Delete {
                filter,
                candidates,
                multi,
                image,
            }
        ),
    ]
}

fn session() -> impl Strategy<Value = SessionStamp> {
    (prop::collection::vec(any::<u8>(), 0..20), any::<i64>())
        .prop_map(|(lsid, txn_number)| SessionStamp { lsid, txn_number })
}

fn write() -> impl Strategy<Value = Command> {
    let statement = (any::<i32>(), operation()).prop_map(|(statement_id, operation)| Statement {
        statement_id,
        operation,
    });
    (
        namespace(),
        prop::option::of(session()),
        any::<bool>(),
        any::<i64>(),
        (
            any::<bool>(),
            document(),
            prop::collection::vec(document(), 0..3),
            any::<bool>(),
            prop::collection::vec(document(), 0..3),
        ),
        prop::collection::vec(statement, 0..5),
    )
        .prop_map(|(namespace, session, ordered, now_ms, terms, statements)| {
            Command::Write(WriteCommand {
                namespace,
                session,
                ordered,
                now_ms,
                terms: WriteTerms {
                    request_ms: None,
                    keeps_id_type: false,
                    random_seed: 0,
                    restricting_indexes: Vec::new(),
                    empty_timestamps: super::EmptyTimestamps::Fill,
                    bypass_validation: terms.0,
                    variables: terms.1,
                    constants: terms.2,
                    supplied: terms.3,
                    collations: terms.4,
                    claims: None,
                    collection_id: None,
                },
                statements,
            })
        })
}

fn collection_changes() -> impl Strategy<Value = CollectionChanges> {
    let known = prop_oneof![
        any::<u32>().prop_map(KnownCollection::Present),
        (document(), prop::collection::vec(document(), 0..3))
            .prop_map(|(options, indexes)| KnownCollection::Created { options, indexes }),
    ];
    let change = prop_oneof![
        document().prop_map(DocumentChange::Insert),
        document().prop_map(DocumentChange::Replace),
        prop::collection::vec(any::<u8>(), 0..9).prop_map(DocumentChange::Delete),
        any::<(Vec<u8>, u64, u64, Vec<u8>)>().prop_map(|(id, digest, read_at, delta)| {
            DocumentChange::Update(Box::new(DocumentUpdate {
                id,
                digest: Digest(digest),
                read_at,
                delta: Delta(delta),
                document: None,
            }))
        }),
    ];
    (namespace(), known, prop::collection::vec(change, 0..4)).prop_map(
        |(namespace, collection, documents)| CollectionChanges {
            namespace,
            collection,
            documents,
        },
    )
}

fn statement_event() -> impl Strategy<Value = StatementEvent<DocumentVersion>> {
    let version = || {
        prop_oneof![
            any::<u32>().prop_map(DocumentVersion::Final),
            document().prop_map(DocumentVersion::Superseded),
        ]
    };
    let id = || any::<i32>().prop_map(RawBson::Int32);
    prop_oneof![
        Just(StatementEvent::Create),
        version().prop_map(StatementEvent::Insert),
        version().prop_map(StatementEvent::Replace),
        id().prop_map(|id| StatementEvent::Delete(Box::new(id))),
        (id(), document(), prop::option::of(version())).prop_map(|(id, diff, after)| {
            let diff = query_language::update::Diff::from_document(diff);
            StatementEvent::Update(Box::new(UpdateEvent { id, diff, after }))
        }),
    ]
}

fn commit() -> impl Strategy<Value = Command> {
    let collections = prop::collection::vec(collection_changes(), 0..3);
    let order = prop_oneof![
        prop::collection::vec(any::<u32>(), 0..4).prop_map(EventOrder::Documents),
        prop::collection::vec((any::<u32>(), statement_event()), 0..4)
            .prop_map(EventOrder::Statements),
    ];
    (session(), any::<u64>(), any::<i64>(), collections, order).prop_map(
        |(session, term, now_ms, collections, order)| {
            Command::CommitTransaction(TransactionCommit {
                session,
                term,
                now_ms,
                collections,
                order,
            })
        },
    )
}

fn selection() -> impl Strategy<Value = IndexSelection> {
    prop_oneof![
        Just(IndexSelection::All),
        prop::collection::vec("[a-z_]{0,4}", 0..3).prop_map(IndexSelection::Names),
        document().prop_map(IndexSelection::Key),
    ]
}

fn index_change() -> impl Strategy<Value = IndexChange> {
    let expiry = prop::option::of(0..=i32::MAX);
    let flag = || prop::option::of(any::<bool>());
    ("[a-z_]{0,4}", flag(), expiry, flag(), flag()).prop_map(
        |(name, hidden, expire_after_seconds, prepare_unique, unique)| IndexChange {
            name,
            hidden,
            expire_after_seconds,
            prepare_unique,
            unique,
        },
    )
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        8 => write(),
        4 => commit(),
        1 => (namespace(), any::<i64>(), any::<u32>())
            .prop_map(|(namespace, least, count)| Command::DrawNumbers { namespace, least, count }),
        1 => (namespace(), document())
            .prop_map(|(namespace, options)| Command::CreateCollection { namespace, options }),
        1 => (namespace(), document(), prop::option::of(index_change()))
            .prop_map(|(namespace, changes, index)| Command::ModifyCollection { namespace, changes, index }),
        1 => namespace().prop_map(|namespace| Command::DropCollection { namespace }),
        1 => "[a-z]{0,5}".prop_map(|database| Command::DropDatabase { database }),
        1 => (namespace(), namespace(), any::<bool>())
            .prop_map(|(from, to, drop_target)| Command::RenameCollection { from, to, drop_target }),
        1 => (namespace(), prop::collection::vec(document(), 0..3))
            .prop_map(|(namespace, specs)| Command::CreateIndexes { namespace, specs }),
        1 => any::<(u32, u32)>()
            .prop_map(|(index_id, limit)| Command::IndexBuildChunk { index_id, limit }),
        1 => any::<u32>().prop_map(|index_id| Command::IndexBuildFinish { index_id }),
        1 => (namespace(), selection())
            .prop_map(|(namespace, indexes)| Command::DropIndexes { namespace, indexes }),
        1 => (any::<i64>(), prop::collection::vec(any::<u8>(), 0..20), any::<u32>()).prop_map(
            |(last_used_before_ms, after, limit)| Command::ExpireSessions {
                last_used_before_ms,
                after,
                limit,
            }
        ),
        1 => any::<u32>().prop_map(|limit| Command::Reclaim { limit }),
        1 => (any::<u32>(), any::<i64>(), prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 0..4))
            .prop_map(|(index_id, now_ms, entries)| Command::ExpireDocuments { index_id, now_ms, entries }),
    ]
}

fn step() -> impl Strategy<Value = WriteStep> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..9);
    let id = || bytes().prop_map(IdKey::from_bytes);
    let digest = || bytes().prop_map(|bytes| Digest::of_document(&bytes, 0));
    let read_at = || prop::option::of(0..2u64);
    let change = prop_oneof![
        Just(MatchChange::Keep),
        Just(MatchChange::Delete),
        (bytes(), prop::option::of(document())).prop_map(|(delta, diff)| MatchChange::Update {
            delta: Delta(delta),
            diff: diff.map(query_language::update::Diff::from_document),
        }),
    ];
    prop_oneof![
        document().prop_map(WriteStep::Insert),
        (id(), prop::option::of(digest()), read_at()).prop_map(|(id, digest, read_at)| {
            WriteStep::Skip {
                id,
                digest,
                read_at,
            }
        }),
        (id(), digest(), read_at(), change).prop_map(|(id, digest, read_at, change)| {
            WriteStep::Match {
                id,
                digest,
                read_at,
                change,
            }
        }),
        (raw_value(), prop::option::of(id()))
            .prop_map(|(id, found)| WriteStep::Equivalent { id, found }),
        any::<(i64, i64)>().prop_map(|(from, to)| WriteStep::Sequence { from, to }),
    ]
}

fn results() -> impl Strategy<Value = Command> {
    let ending = prop_oneof![
        Just(Ending::Inserted),
        image().prop_map(Ending::Updated),
        image().prop_map(Ending::Deleted),
        Just(Ending::Rejected),
        Just(Ending::Unfinished),
    ];
    let statement = (any::<i32>(), prop::collection::vec(step(), 0..3), ending);
    let statement = statement.prop_map(|(statement_id, steps, ending)| EvaluatedStatement {
        statement_id,
        steps,
        ending,
    });
    (
        namespace(),
        prop::option::of(session()),
        any::<(i64, Option<u32>, bool, bool)>(),
        prop::collection::vec(statement, 0..4),
    )
        .prop_map(
            |(namespace, session, (now_ms, collection_id, exists, ordered), statements)| {
                Command::Results(WriteResults {
                    now_ms,
                    namespace,
                    collection_id,
                    definition: exists.then(|| Digest::of_document(&[], now_ms)),
                    session,
                    ordered,
                    statements,
                })
            },
        )
}

fn search_index_change() -> impl Strategy<Value = SearchIndexChange> {
    let kind = prop::sample::select(vec![SearchIndexKind::Search, SearchIndexKind::VectorSearch]);
    let index = (".{0,5}", kind, document()).prop_map(|(name, kind, definition)| NewSearchIndex {
        name,
        kind,
        definition,
    });
    prop_oneof![
        prop::collection::vec(index, 0..3).prop_map(SearchIndexChange::Create),
        (any::<u32>(), document())
            .prop_map(|(id, definition)| SearchIndexChange::Update { id, definition }),
        any::<u32>().prop_map(|id| SearchIndexChange::Drop { id }),
    ]
}

/// Commands that only format 7 can encode in full.
fn format_7_command() -> impl Strategy<Value = Command> {
    let specs = || prop::collection::vec(document(), 0..3);
    let definition = (document(), specs())
        .prop_map(|(options, indexes)| CollectionDefinition { options, indexes });
    prop_oneof![
        results(),
        (
            namespace(),
            any::<u32>(),
            namespace(),
            prop::option::of(definition)
        )
            .prop_map(|(from, from_id, to, replaces)| Command::PublishCollection {
                from,
                from_id,
                to,
                replaces
            }),
        (namespace(), specs())
            .prop_map(|(namespace, specs)| Command::StartIndexBuild { namespace, specs }),
        any::<u32>().prop_map(|index_id| Command::AbortIndexBuild { index_id }),
        (namespace(), any::<i64>(), search_index_change()).prop_map(
            |(namespace, now_ms, change)| {
                Command::ChangeSearchIndexes {
                    namespace,
                    now_ms,
                    change,
                }
            }
        ),
    ]
}

proptest! {
    #[test]
    fn format_7_commands_round_trip(command in format_7_command(), cut in any::<prop::sample::Index>()) {
        prop_assert_eq!(Command::decode(&command.encode()), Ok(command.clone()));
        let bytes = command.encode_for(9).expect("the level has it");
        prop_assert_eq!(bytes[0], 7);
        // Format 7 lacks the log indexes of reads.
        let mut command = command;
        if let Command::Results(results) = &mut command {
            for step in results.statements.iter_mut().flat_map(|it| &mut it.steps) {
                if let WriteStep::Skip { read_at, .. } | WriteStep::Match { read_at, .. } = step {
                    *read_at = None;
                }
            }
        }
        prop_assert_eq!(Command::decode(&bytes), Ok(command));
        prop_assert!(Command::decode(&bytes[..cut.index(bytes.len())]).is_err());
    }

    #[test]
    fn commands_round_trip_in_each_frozen_edition(command in command()) {
        // A command that an edition cannot express is written in the oldest one that can.
        let oldest = FORMATS[usize::from(command.version_in(Edition::First)) - 1].edition;
        for edition in [Edition::First, Edition::Second, Edition::Third] {
            let bytes = command.encode_in(edition);
            let decoded = Command::decode(&bytes);
            let rules = edition.max(oldest);
            prop_assert_eq!(Command::edition(&bytes), rules);
            prop_assert_eq!(decoded.as_ref(), Ok(&command));
        }
    }

    #[test]
    fn planned_ms_returns_the_time_of_an_encoded_command(command in prop_oneof![command(), results()]) {
        let planned = match &command {
            Command::Write(write) => Some(write.now_ms),
            Command::Results(results) => Some(results.now_ms),
            Command::ExpireDocuments { now_ms, .. } => Some(*now_ms),
            Command::CommitTransaction(commit) => Some(commit.now_ms),
            _ => None,
        };
        prop_assert_eq!(Command::planned_ms(&command.encode()), planned);
    }

    #[test]
    fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Command::planned_ms(&bytes);
        let _ = Command::decode(&bytes);
    }

    #[test]
    fn changed_bytes_never_panic(
        command in prop_oneof![command(), results()],
        places in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = command.encode();
        for (place, byte) in places {
            let place = place.index(bytes.len());
            bytes[place] = byte;
        }
        let _ = Command::decode(&bytes);
    }

    #[test]
    fn a_truncated_command_is_rejected(command in command(), cut in any::<prop::sample::Index>()) {
        let bytes = command.encode();
        prop_assert!(Command::decode(&bytes[..cut.index(bytes.len())]).is_err());
    }
}

#[test]
fn a_newer_version_is_distinguished_from_corruption() {
    let mut bytes = Command::Reclaim { limit: 1 }.encode();
    let newer = NEWEST.version + 1;
    bytes[0] = newer;
    assert_eq!(Command::decode(&bytes), Err(DecodeError::Version(newer)));
    bytes[0] = 1;
    bytes.push(0);
    assert_eq!(Command::decode(&bytes), Err(DecodeError::TrailingBytes(1)));
}

/// Members that read only format 1 must be able to decode every command that they support.
#[test]
fn a_command_is_written_in_the_oldest_format_that_holds_it() {
    let index = |options: Document| {
        let mut spec = doc! { "key": { "at": 1 }, "name": "at" };
        spec.extend(options);
        Command::CreateIndexes {
            namespace: Namespace::new("d", "c"),
            specs: vec![RawDocumentBuf::try_from(&spec).expect("it can be encoded")],
        }
    };
    let encode = |command: &Command| command.encode_in(Edition::First);
    assert_eq!(encode(&index(doc! { "unique": true }))[0], 1);
    assert_eq!(encode(&Command::Reclaim { limit: 1 })[0], 1);
    let expiring = index(doc! { "expireAfterSeconds": 5 });
    let mut bytes = encode(&expiring);
    assert_eq!(bytes[0], 2);
    assert_eq!(Command::decode(&bytes), Ok(expiring));
    let hashed = Command::CreateIndexes {
        namespace: Namespace::new("d", "c"),
        specs: vec![
            RawDocumentBuf::try_from(&doc! { "key": { "a": "hashed" }, "name": "a" })
                .expect("it can be encoded"),
        ],
    };
    let newest = encode(&hashed);
    assert_eq!(newest[0], 3);
    assert_eq!(Command::decode(&newest), Ok(hashed));
    // A command that format 1 members rejected stays rejected when a newer member replays the log.
    bytes[0] = 1;
    assert_eq!(Command::decode(&bytes), Err(DecodeError::NewerContent(1)));
}

/// A sample command for several format versions, each paired with the oldest version that can
/// encode it.
fn one_of_each_format() -> Vec<(u8, Command)> {
    let index = |key: Document, options: Document| {
        let mut spec = doc! { "key": key, "name": "a" };
        spec.extend(options);
        Command::CreateIndexes {
            namespace: Namespace::new("d", "c"),
            specs: vec![RawDocumentBuf::try_from(&spec).expect("it can be encoded")],
        }
    };
    let namespace = Namespace::new("d", "c");
    vec![
        (1, Command::Reclaim { limit: 1 }),
        (2, index(doc! { "a": 1 }, doc! { "expireAfterSeconds": 5 })),
        (3, index(doc! { "a": "hashed" }, doc! {})),
        (
            5,
            Command::DrawNumbers {
                namespace,
                least: 0,
                count: 1,
            },
        ),
        (7, Command::AbortIndexBuild { index_id: 1 }),
        (
            8,
            Command::CompareData {
                from: vec![3],
                last: Some(vec![4]),
            },
        ),
        (
            8,
            Command::CommitPart {
                position: 1,
                bytes: vec![2],
            },
        ),
        (8, Command::CommitParts(JoinedCommit::of(1, &[2]))),
    ]
}

/// No command is encoded in a format above the cluster's feature level.
#[test]
fn no_member_is_sent_a_format_that_it_does_not_read() {
    let newest_read_by = |level: u32| {
        let read = FORMATS
            .iter()
            .filter(|format| format.feature_level <= level);
        read.map(|format| format.version).max().expect("the first")
    };
    for level in 0..=COMMAND_FEATURE_LEVEL + 1 {
        for (version, command) in one_of_each_format() {
            let needed = FORMATS[usize::from(version) - 1].feature_level;
            assert_eq!(command.feature_level(), needed);
            match command.encode_for(level) {
                Ok(bytes) => {
                    assert!(level >= needed && bytes[0] <= newest_read_by(level));
                    assert_eq!(Command::decode(&bytes), Ok(command));
                }
                Err(error) => {
                    assert!(level < needed, "{error}");
                    let present = level;
                    assert_eq!(error, FormatTooNew { needed, present });
                }
            }
        }
    }
}

/// When adding a format, update this table and the feature levels in the upgrade documentation.
#[test]
fn the_format_table_is_stable() {
    let table = FORMATS.iter();
    let table: Vec<_> = table
        .map(|format| (format.version, format.feature_level, format.edition))
        .collect();
    let known = [
        (1, 0, Edition::First),
        (2, 3, Edition::First),
        (3, 4, Edition::First),
        (4, 5, Edition::Second),
        (5, 6, Edition::Second),
        (6, 7, Edition::Third),
        (7, 9, Edition::Fourth),
        (8, 10, Edition::Fourth),
        (9, 11, Edition::Fourth),
    ];
    assert_eq!(table[..known.len()], known);
    assert_eq!(Command::Reclaim { limit: 1 }.encode()[0], 7);
}

#[test]
fn the_timing_envelope_is_stable_and_needs_level_10() {
    let (command, time, increment) = (Command::SetClock { now_ms: 1 }, 4, 3);
    let timing = super::Timing {
        appended_ms: 2,
        last_timestamp: Some(bson::Timestamp { time, increment }),
    };
    assert_eq!(timing.wrap(command.encode(), 9), command.encode());
    for level in [9, 10] {
        let wrapped = timing.wrap(command.encode(), level);
        assert_eq!(command.encode_timed(level, Some(timing)), Ok(wrapped));
    }
    let mut bytes = timing.wrap(command.encode(), 10).into();
    super::Timing::refresh(&mut bytes, 5);
    assert_eq!(
        bytes[..18],
        [8, 41, 5, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 4, 0, 0, 0]
    );
    assert_eq!(Command::planned_ms(&bytes), Some(1));
    assert_eq!(Command::time_ms(&bytes), Some(5));
    assert_eq!(Command::decode(&bytes), Ok(command));
    assert!((0..bytes.len()).all(|cut| Command::decode(&bytes[..cut]).is_err()));
    assert!(Command::decode(&timing.wrap(bytes.to_vec(), 10)).is_err());
    let newer = Command::check_version(&timing.wrap(vec![u8::MAX, 1], 10));
    assert_eq!(newer, Err(DecodeError::Version(u8::MAX)));
}

/// Digests are part of the log format, so an upgrade of the hash library must not change them.
#[test]
fn document_digests_are_stable() {
    let digest = |bytes: usize| format!("{:x?}", Digest::of_document(&vec![7; bytes], 1_000));
    let expected = ["348869b3ac72e88d", "ce9489500ba6a49c", "e64ca37f89b1a0bd"];
    assert_eq!(
        [5, 100, 5_000].map(digest),
        expected.map(|it| format!("Digest({it})"))
    );
}
