//! The work of a request does not grow with the number of other collections.

use bson::{RawDocumentBuf, doc, rawdoc};
use state_machine::catalog::Property;
use state_machine::{
    Command, ComparisonScope, Edition, IndexSelection, Namespace, Reply, SessionStamp, Transaction,
    TransactionCommit, WriteCommand, plan_comparison,
};

use super::host::{Host, create_index, insert, places, write};

fn named(collection: &str) -> Namespace {
    Namespace::new("tenant", collection)
}

fn run(host: &mut Host, command: Command) {
    let reply = host.apply(&command);
    assert!(!matches!(reply, Reply::Failed(_)), "{command:?}: {reply:?}");
}

fn create(host: &mut Host, namespace: Namespace) {
    let options = RawDocumentBuf::new();
    run(host, Command::CreateCollection { namespace, options });
}

fn rename(host: &mut Host, from: Namespace, to: Namespace) {
    run(
        host,
        Command::RenameCollection {
            from,
            to,
            drop_target: true,
        },
    );
}

fn insert_into(transaction: &mut Transaction, namespace: Namespace) {
    let command = WriteCommand {
        namespace,
        ..write(vec![insert(doc! { "_id": 1 })])
    };
    let executed = test_writes::execute(transaction, Command::Write(command));
    transaction.keep(executed.expect("no fault"));
}

fn commit(transaction: &Transaction) -> TransactionCommit {
    let session = SessionStamp {
        lsid: vec![7; 16],
        txn_number: 1,
    };
    let commit = transaction.commit(session, 1, 0).expect("no fault");
    commit.expect("it has written")
}

/// The bytes that each kind of request allocates beside this many collections.
fn allocations(collections: u32) -> Vec<(&'static str, u64)> {
    let mut host = Host::new();
    for number in 0..collections {
        create(&mut host, named(&number.to_string()));
    }
    let earlier = host.snapshot().as_of();
    let mut bytes = Vec::new();
    let mut measure = |name: &'static str, request: &dyn Fn(&mut Host)| {
        // The first run may fill caches and grow buffers.
        request(&mut host);
        let allocated = allocation_counter::measure(|| request(&mut host));
        bytes.push((name, allocated.bytes_total));
    };
    measure("create and rename", &|host| {
        run(host, create_index(doc! { "a": 1 }, "a", doc! {}));
        rename(host, places(), named("0"));
    });
    measure("transaction", &|host| {
        let mut transaction = Transaction::new(host.snapshot());
        insert_into(&mut transaction, named("1"));
        assert_eq!(commit(&transaction).collections.len(), 1);
    });
    measure("strict transaction", &|host| {
        let mut transaction = Transaction::strict(host.snapshot());
        insert_into(&mut transaction, named("1"));
        assert!(transaction.reads().is_some());
    });
    measure("comparison", &|host| {
        let (reader, scope) = (host.machine.reader(), ComparisonScope::default());
        run(
            host,
            plan_comparison(&reader, scope, Vec::new()).expect("no fault"),
        );
    });
    measure("repeated read before a catalog change", &|host| {
        let snapshot = host.machine.reader().snapshot_at(earlier);
        let snapshot = snapshot.expect("no fault").expect("readable");
        let replaced = snapshot.collection(&named("0")).expect("it existed");
        assert!(replaced.index("a").is_none());
    });
    bytes
}

#[test]
fn allocations_do_not_grow_with_the_number_of_collections() {
    for ((name, few), (_, many)) in allocations(150).into_iter().zip(allocations(3_000)) {
        // The maps of the larger catalog have one more level.
        assert!(many <= 2 * few, "{name}: {few} bytes, then {many}");
    }
}

#[test]
fn a_commit_lists_the_written_and_created_collections_in_order_of_name() {
    let mut host = Host::new();
    for name in ["e", "d", "c", "a"] {
        create(&mut host, named(name));
    }
    let mut transaction = Transaction::new(host.snapshot());
    for name in ["d", "a", "e"] {
        insert_into(&mut transaction, named(name));
    }
    let (namespace, options) = (named("b"), rawdoc! {});
    let create = Command::CreateCollection { namespace, options };
    let executed = transaction.execute(create, Edition::CURRENT);
    transaction.keep(executed.expect("no fault"));
    let changes = commit(&transaction).collections.into_iter();
    let names: Vec<_> = changes.map(|it| it.namespace.collection).collect();
    assert_eq!(names, ["a", "b", "d", "e"]);
}

#[test]
fn lookups_by_index_and_property_follow_renames_and_drops() {
    let drop_index = Command::DropIndexes {
        namespace: named("new"),
        indexes: IndexSelection::Names(vec!["at".to_owned()]),
    };
    for removal in [
        drop_index,
        Command::DropCollection {
            namespace: named("new"),
        },
    ] {
        let mut host = Host::new();
        let ttl = doc! { "expireAfterSeconds": 1 };
        run(&mut host, create_index(doc! { "at": 1 }, "at", ttl));
        let created = host.snapshot();
        let index_id = created.expiring_indexes()[0].1.id;
        rename(&mut host, places(), named("new"));
        let renamed = host.snapshot();
        run(&mut host, removal);
        for (snapshot, name) in [
            (created, Some(places())),
            (renamed, Some(named("new"))),
            (host.snapshot(), None),
        ] {
            let owner = snapshot.catalog().collection_of_index(index_id);
            assert_eq!(owner.map(|it| &it.namespace), name.as_ref());
            let with_ttl = snapshot.catalog().collections_with(Property::Ttl);
            assert!(with_ttl.map(|it| &it.namespace).eq(&name));
        }
    }
}
