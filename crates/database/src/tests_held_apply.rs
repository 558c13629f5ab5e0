//! Which linearizable reads a member serves while committed entries wait for its apply worker.

use std::pin::pin;
use std::task::Poll;

use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use state_machine::{Command, Namespace, Snapshot};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::read_point::{self, ReadScope};
use crate::tests_cluster::{Members, depose, insert, with_cluster, with_cluster_at, write};
use crate::{
    Error, OperationContext, ReadConcern, ReadLevel, Uninterrupted, cluster_time, early_read,
};

const LINEARIZABLE: ReadConcern = ReadConcern {
    level: Some(ReadLevel::Linearizable),
    allows_follower: true,
    after_time: None,
    at_time: None,
};

fn namespace(collection: &str) -> Namespace {
    Namespace::new("test", collection)
}

fn insert_into(namespace: Namespace) -> WritePlanner {
    let documents = vec![rawdoc! { "k": 1 }];
    WritePlanner::insert(WriteOptions::new(namespace), InsertRequest { documents })
}

/// Ticks until every reachable member knows that the whole log is committed.
fn announce_commit(members: &mut Members) {
    members.tick_until(|members| {
        let nodes = members.all.iter().map(|member| &member.node);
        let mut reachable = nodes.filter(|node| Some(node.status().id) != members.isolated);
        reachable
            .all(|node| node.indices().commit == node.indices().last)
            .then_some(())
    });
}

fn propose(members: &mut Members, command: &Command) {
    members.all[0]
        .node
        .propose(command.encode(), Box::new(drop));
    announce_commit(members);
}

/// Holds the member's apply worker, and commits a write.
fn hold_before(members: &mut Members, member: usize, planner: WritePlanner) {
    members.held_apply = None;
    announce_commit(members);
    members.held_apply = Some(members.all[member].node.status().id);
    let written = pin!(write(members.all[0].database.clone(), planner));
    assert_eq!(members.drive(written).is_pending(), member == 0);
    announce_commit(members);
    let indices = members.all[member].node.indices();
    assert!(indices.applied < indices.commit);
}

fn served(result: Poll<Result<Snapshot, Error>>) -> Option<Snapshot> {
    match result {
        Poll::Ready(result) => Some(result.expect("the read succeeds")),
        Poll::Pending => None,
    }
}

fn waits_with(
    members: &mut Members,
    member: usize,
    scope: ReadScope<'_>,
    concern: ReadConcern,
) -> bool {
    let database = members.all[member].database.clone();
    let mut context = OperationContext::new(&database, &Uninterrupted);
    context.read_concern = concern;
    let read = pin!(read_point::snapshot_of(&context, scope));
    let waits = served(members.drive(read)).is_none();
    let reads_early = early_read::begin(&context, scope).is_some();
    assert_eq!(reads_early, !waits && database.view().is_primary());
    waits
}

fn waits(members: &mut Members, member: usize, collection: &str) -> bool {
    let namespace = namespace(collection);
    waits_with(
        members,
        member,
        ReadScope::Collection(&namespace),
        LINEARIZABLE,
    )
}

#[test]
fn a_read_waits_only_for_the_writes_of_its_collection() {
    for level in [8, node::FEATURE_LEVEL] {
        with_cluster_at(level, |members| {
            members.write(0, insert_into(namespace("other")));
            for member in [0, 1] {
                hold_before(members, member, insert(2));
                assert!(!waits(members, member, "other"));
                assert!(waits(members, member, "things"));

                let database = members.all[member].database.clone();
                let mut context = OperationContext::new(&database, &Uninterrupted);
                context.read_concern = LINEARIZABLE;
                let things = namespace("things");
                let scope = ReadScope::Collection(&things);
                let mut read = pin!(read_point::snapshot_of(&context, scope));
                assert!(members.drive(read.as_mut()).is_pending());
                members.held_apply = None;
                let snapshot = served(members.drive(read)).expect("the write is applied");
                assert_eq!(snapshot.as_of(), database.node.indices().commit);
            }
        });
    }
}

#[test]
fn a_read_does_not_wait_until_the_local_wal_has_the_writes_of_other_collections() {
    with_cluster(|members| {
        members.write(0, insert_into(namespace("other")));
        for member in [0, 1] {
            announce_commit(members);
            members.held_log = Some(members.all[member].node.status().id);
            let written = pin!(write(members.all[0].database.clone(), insert(2)));
            assert_eq!(members.drive(written).is_pending(), member == 0);
            announce_commit(members);
            let replica = members.all[member].node.replica();
            assert!(replica.durable() < replica.commit());
            assert!(!waits(members, member, "other"));
            assert!(waits(members, member, "things"));
            members.held_log = None;
            assert!(!waits(members, member, "things"));
        }
    });
}

#[test]
fn a_read_that_may_see_other_collections_waits_for_every_entry() {
    with_cluster(|members| {
        let other = namespace("other");
        members.write(0, insert_into(other.clone()));
        let create_view = Command::CreateCollection {
            namespace: namespace("view"),
            options: rawdoc! { "viewOn": "things", "pipeline": [] },
        };
        propose(members, &create_view);
        assert!(
            members.all[0]
                .node
                .reader()
                .catalog()
                .is_view(&namespace("view"))
        );
        hold_before(members, 1, insert(2));
        for name in ["view", "missing", "system.views"] {
            assert!(waits(members, 1, name), "{name}");
        }
        let mut stage_waits = |stage: RawDocumentBuf| {
            let mut pipeline = RawArrayBuf::new();
            pipeline.push(stage);
            waits_with(
                members,
                1,
                ReadScope::of(&other, Some(&pipeline)),
                LINEARIZABLE,
            )
        };
        assert!(!stage_waits(rawdoc! { "$match": {} }));
        assert!(stage_waits(rawdoc! { "$unionWith": "things" }));
        assert!(stage_waits(rawdoc! { "$lookup": { "from": "things" } }));
        assert!(stage_waits(rawdoc! { "$search": {} }));

        let after_time = Some(cluster_time::now(&members.all[0].database));
        let level = Some(ReadLevel::Snapshot);
        for concern in [
            ReadConcern {
                after_time,
                ..LINEARIZABLE
            },
            ReadConcern {
                level,
                ..LINEARIZABLE
            },
        ] {
            assert!(waits_with(
                members,
                1,
                ReadScope::Collection(&other),
                concern
            ));
        }
    });
}

#[test]
fn a_read_waits_for_the_entries_that_name_its_collection_by_an_id() {
    with_cluster(|members| {
        members.write(0, insert_into(namespace("other")));
        let specs = vec![rawdoc! { "key": { "k": 1 }, "name": "k_1" }];
        let things = namespace("things");
        propose(
            members,
            &Command::CreateIndexes {
                namespace: things.clone(),
                specs,
            },
        );
        let (collection_id, index_id) = members.tick_until(|members| {
            let catalog = members.all[0].node.reader().catalog();
            let collection = catalog.collection(&things)?;
            let index = collection.index("k_1")?;
            index.is_ready().then_some((collection.id, index.id))
        });
        for command in [
            Command::IndexBuildChunk { index_id, limit: 1 },
            Command::ScanForArrays { collection_id },
        ] {
            hold_before(members, 1, insert_into(namespace("third")));
            assert!(!waits(members, 1, "things"));
            propose(members, &command);
            assert!(waits(members, 1, "things"));
            assert!(!waits(members, 1, "other"));
        }
    });
}

#[test]
fn every_read_waits_for_internal_databases_the_catalog_and_a_new_term() {
    with_cluster(|members| {
        for internal in [Namespace::new("admin", "any"), Namespace::settings()] {
            hold_before(members, 1, insert_into(internal));
            assert!(waits(members, 1, "things"));
        }

        hold_before(members, 1, insert_into(namespace("other")));
        assert!(!waits(members, 1, "things"));
        let rename = Command::RenameCollection {
            from: namespace("other"),
            to: namespace("things"),
            drop_target: true,
        };
        propose(members, &rename);
        assert!(waits(members, 1, "things"));

        hold_before(members, 1, insert_into(namespace("other")));
        assert!(!waits(members, 1, "things"));
        depose(members);
        announce_commit(members);
        assert!(waits(members, 1, "things"));
    });
}
