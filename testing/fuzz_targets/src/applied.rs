//! A short log with its change records and final state, from which the seeds of backups, archives
//! and change history are made.

use std::sync::Arc;

use bson::{RawDocumentBuf, rawdoc};
use state_machine::command::{Operation, Statement, WriteCommand};
use state_machine::{Command, IndexChange, IndexSelection, Namespace, StateMachine};
use storage_engine::MemoryEngine;

pub(crate) const TERM: u64 = 1;
pub(crate) const NOW_MS: i64 = 1_700_000_000_000;

pub(crate) struct Applied {
    /// The encoded commands, from log index 1.
    pub commands: Vec<Vec<u8>>,
    /// The change record of each; empty if it changed nothing.
    pub records: Vec<Vec<u8>>,
    pub machine: StateMachine,
}

/// Applies every command that `feature_level` allows, in that level's format.
pub(crate) fn applied(feature_level: u32) -> Applied {
    let opened = StateMachine::open(Arc::new(MemoryEngine::new()));
    let mut machine = opened.expect("an engine in memory has no faults");
    let commands = crate::stored::commands()
        .into_iter()
        .chain(catalog_changes());
    let commands = commands.filter_map(|command| command.encode_for(feature_level).ok());
    let commands: Vec<Vec<u8>> = commands.collect();
    let mut records = Vec::new();
    for (command, index) in commands.iter().zip(1..) {
        let reply = machine.apply(index, TERM, command);
        reply.expect("an engine in memory has no faults");
        records.push(machine.changes().to_vec());
    }
    Applied {
        commands,
        records,
        machine,
    }
}

fn catalog_changes() -> Vec<Command> {
    let named = |name: &str| Namespace::new("e", name);
    let create = |name: &str, options: RawDocumentBuf| Command::CreateCollection {
        namespace: named(name),
        options,
    };
    let index = |spec: RawDocumentBuf| Command::CreateIndexes {
        namespace: named("plain"),
        specs: vec![spec],
    };
    let insert = |name: &str| {
        let date = bson::DateTime::from_millis(NOW_MS);
        let document = rawdoc! { "_id": 1, "at": date, "s": "two words", "p": [1, 2] };
        Command::Write(WriteCommand {
            namespace: named(name),
            session: None,
            ordered: true,
            now_ms: NOW_MS,
            terms: Default::default(),
            statements: vec![Statement {
                statement_id: 0,
                operation: Operation::Insert { document },
            }],
        })
    };
    vec![
        create(
            "plain",
            rawdoc! { "validator": { "s": { "$type": "string" } } },
        ),
        index(rawdoc! { "key": { "s": "text" }, "name": "text" }),
        index(rawdoc! { "key": { "p": "2dsphere" }, "name": "sphere" }),
        index(rawdoc! { "key": { "p.$**": 1 }, "name": "wildcard" }),
        index(rawdoc! { "key": { "s": "hashed" }, "name": "hashed" }),
        index(rawdoc! { "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": 9 }),
        create("capped", rawdoc! { "capped": true, "size": 4096 }),
        create(
            "series",
            rawdoc! { "timeseries": { "timeField": "at", "metaField": "s" } },
        ),
        insert("plain"),
        insert("capped"),
        insert("series"),
        Command::ModifyCollection {
            namespace: named("plain"),
            changes: rawdoc! {},
            index: Some(IndexChange {
                name: "ttl".to_owned(),
                hidden: Some(true),
                ..IndexChange::default()
            }),
        },
        Command::DropIndexes {
            namespace: named("plain"),
            indexes: IndexSelection::Names(vec!["hashed".to_owned()]),
        },
        Command::DropDatabase {
            database: "d".to_owned(),
        },
    ]
}
