//! A member that has prepared a commit ends with the same bytes as one that has not.

use bson::{Bson, doc, rawdoc};
use proptest::prelude::*;
use state_machine::{
    Command, IndexChange, Namespace, Operation, PreparedCommit, Reply, WriteCommand,
};

use super::host::{Host, create_index, delete, insert, places, under_session, write};
use super::large_commits::in_parts;
use super::transactions::{begin, change, people, run, set, written};

/// Two members that apply the same log. Only the leader prepares.
struct Pair {
    leader: Host,
    follower: Host,
}

impl Pair {
    fn new(is_clustered: bool) -> Pair {
        let [leader, follower] = [Host::new(), Host::new()].map(|host| {
            let mut host = if is_clustered { host.clustered() } else { host };
            host.apply(&create_index(doc! { "u": 1 }, "u", doc! { "unique": true }));
            host.apply(&create_index(doc! { "n": 1 }, "n", doc! {}));
            for id in 0..4 {
                // The larger documents are committed as deltas.
                let text = "x".repeat(1_000 * id as usize);
                host.one(insert(doc! { "_id": id, "u": id, "n": id, "text": text }));
            }
            // This puts the record of the commit's session into the cache.
            host.write(under_session(write(vec![set(0, "other", 0)]), 0));
            host
        });
        Pair { leader, follower }
    }

    fn commit_of(&self, namespace: Namespace, operations: Vec<Operation>) -> Command {
        let mut transaction = begin(&self.leader);
        change(&mut transaction, namespace, operations);
        Command::CommitTransaction(written(&transaction, 1))
    }

    fn prepare(&self, commit: &Command) -> Option<PreparedCommit> {
        PreparedCommit::new(&self.leader.machine.reader(), &commit.encode())
    }

    fn apply(&mut self, command: &Command) -> Reply {
        let Pair { leader, follower } = self;
        let reply = leader.apply(command);
        assert_eq!(reply, follower.apply(command));
        assert_eq!(leader.contents(), follower.contents());
        assert_eq!(leader.machine.checksum(), follower.machine.checksum());
        assert_eq!(leader.machine.changes(), follower.machine.changes());
        for namespace in [places(), people()] {
            let counts = |host: &Host| {
                let counts = host.snapshot().counts(&namespace);
                counts.map(|counts| (counts.documents, counts.bytes))
            };
            assert_eq!(counts(leader), counts(follower));
        }
        reply
    }

    fn finish_builds(&mut self) {
        while let Some(step) = self.leader.machine.reader().background_command() {
            self.apply(&step);
        }
    }
}

fn single(operation: Operation) -> Command {
    Command::Write(write(vec![operation]))
}

fn insert_elsewhere() -> Command {
    Command::Write(WriteCommand {
        namespace: people(),
        ..write(vec![insert(doc! { "_id": 0 })])
    })
}

fn new_index() -> Command {
    create_index(doc! { "n": 1, "u": 1 }, "both", doc! {})
}

fn newer_write_of_session() -> Command {
    Command::Write(under_session(write(vec![set(0, "other", 1)]), 2))
}

#[test]
fn a_preparation_is_used_unless_its_inputs_have_changed() {
    let added = |id: i32| insert(doc! { "_id": id, "u": id });
    for (own, other, is_used) in [
        (set(3, "u", 9), insert_elsewhere(), true),
        (set(3, "u", 9), single(set(2, "u", 8)), true),
        (set(3, "u", 9), single(added(8)), true),
        (set(3, "n", vec![1, 2]), single(added(8)), true),
        (set(3, "n", vec![1, 2]), insert_elsewhere(), false),
        (set(3, "u", 9), single(set(2, "u", 9)), false),
        (set(3, "u", 9), single(set(3, "n", 9)), false),
        (set(3, "u", 9), new_index(), false),
        (set(3, "u", 9), newer_write_of_session(), false),
        (added(9), single(added(8)), false),
    ] {
        let mut pair = Pair::new(false);
        pair.finish_builds();
        let commit = pair.commit_of(places(), vec![own]);
        let prepared = pair.prepare(&commit).expect("it can be prepared");
        pair.apply(&other);
        pair.apply(&commit);
        assert_eq!(prepared.is_used(), is_used, "{other:?}");
        // A repeated commit is answered from the session's record.
        pair.apply(&commit);
    }
}

#[test]
fn a_prepared_commit_still_needs_its_parts_and_its_term() {
    for (keeps_parts, term) in [(true, 1), (false, 1), (true, 2)] {
        let mut pair = Pair::new(false);
        pair.finish_builds();
        let mut parts = in_parts(&pair.commit_of(places(), vec![set(0, "n", 9)]), 50);
        let last = parts.pop().expect("a last command");
        assert!(pair.prepare(&last).is_none());
        for part in &parts {
            pair.apply(part);
        }
        let prepared = pair.prepare(&last).expect("its parts are stored");
        if !keeps_parts {
            pair.apply(&Command::no_commit_parts());
        }
        let index = pair.leader.machine.applied().index + 1;
        let reply = pair.leader.machine.apply(index, term, &last.encode());
        let commits = keeps_parts && term == 1;
        assert_eq!(reply.expect("no fault") == Reply::Committed, commits);
        assert_eq!(prepared.is_used(), commits);
    }
}

#[test]
fn a_commit_that_creates_a_collection_is_not_prepared() {
    let pair = Pair::new(false);
    let commit = pair.commit_of(people(), vec![insert(doc! { "_id": 0 })]);
    assert!(pair.prepare(&commit).is_none());
}

#[test]
fn only_inserts_compete_for_record_ids() {
    let added = |id: i32| insert(doc! { "_id": id, "u": id });
    for (own, other, competes) in [
        (added(8), added(9), true),
        (added(8), set(0, "n", 9), false),
        (set(0, "n", 9), added(9), false),
    ] {
        let mut host = Pair::new(false).leader;
        let mut transaction = begin(&host);
        change(&mut transaction, places(), vec![own]);
        host.one(other);
        let found = transaction.competes_for_record_ids(&host.snapshot());
        assert_eq!(found.expect("no fault"), competes);
    }
}

fn any_write() -> impl Strategy<Value = Command> {
    (0..6_i32, 0..5, 0..8_i32).prop_map(|(id, kind, value)| {
        single(match kind {
            0 => delete(doc! { "_id": id }, vec![]),
            1 => insert(doc! { "_id": id, "u": value }),
            2 => set(id, "u", value),
            3 => set(id, "n", vec![Bson::Int32(value), Bson::Null]),
            _ => set(id, "n", value),
        })
    })
}

fn any_command() -> impl Strategy<Value = Command> {
    let others = vec![
        insert_elsewhere(),
        new_index(),
        newer_write_of_session(),
        Command::no_commit_parts(),
        Command::DropCollection {
            namespace: places(),
        },
        Command::RenameCollection {
            from: places(),
            to: people(),
            drop_target: true,
        },
        Command::ModifyCollection {
            namespace: places(),
            changes: rawdoc! { "changeStreamPreAndPostImages": { "enabled": true } },
            index: None,
        },
        Command::ModifyCollection {
            namespace: places(),
            changes: rawdoc! {},
            index: Some(IndexChange {
                name: "n".to_owned(),
                hidden: None,
                expire_after_seconds: None,
                prepare_unique: Some(true),
                unique: None,
            }),
        },
    ];
    prop_oneof![any_write(), prop::sample::select(others)]
}

proptest! {
    #[test]
    fn preparing_changes_no_reply_key_event_or_checksum(
        before in prop::collection::vec(any_command(), 0..3),
        own in prop::collection::vec(any_write(), 1..5),
        between in prop::collection::vec(any_command(), 0..3),
        (is_clustered, has_parts, builds_first) in any::<(bool, bool, bool)>(),
    ) {
        let mut pair = Pair::new(is_clustered);
        pair.finish_builds();
        for command in &before {
            pair.apply(command);
        }
        if builds_first {
            pair.finish_builds();
        }
        let mut transaction = begin(&pair.leader);
        for command in own {
            run(&mut transaction, command);
        }
        if !transaction.has_written() {
            return Ok(());
        }
        let commit = Command::CommitTransaction(written(&transaction, 1));
        let mut entries = if has_parts { in_parts(&commit, 500) } else { vec![commit] };
        let last = entries.pop().expect("a last command");
        for part in &entries {
            pair.apply(part);
        }
        let prepared = pair.prepare(&last);
        for command in &between {
            pair.apply(command);
        }
        pair.finish_builds();
        pair.apply(&last);
        if between.is_empty() {
            prop_assert!(prepared.as_ref().is_none_or(PreparedCommit::is_used));
        }
        pair.apply(&last);
        pair.leader.check();
    }
}
