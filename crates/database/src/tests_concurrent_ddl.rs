//! Tests of operations that span several log entries, while another client changes their
//! collections. The expected results are those of MongoDB 8.0.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bson::{RawBson, RawDocumentBuf, rawdoc};
use query::{FindRequest, Row};
use query_language::Context as Evaluation;
use state_machine::{
    CollectionDefinition, Command, CommandError, FEATURE_LEVEL_ANALYZERS, FEATURE_LEVEL_IDENTITIES,
    IndexChange, IndexSelection, Namespace, Snapshot,
};
use writes::{
    DeleteStatement, InsertRequest, UpdateStatement, WriteOptions, WriteOutcome, WritePlanner,
};

use crate::cursors::Rows;
use crate::index_build::{self, IndexesCreated};
use crate::pipeline_output::{self, Output};
use crate::supervision::Supervisor;
use crate::supervision::scan_pacer::{Round, ScanPacer};
use crate::tests_cluster::{Members, depose, with_cluster_at, write};
use crate::{
    Caller, Database, Error, ErrorKind, Leftover, OperationContext, Uninterrupted, capped, catalog,
    leftovers, proposals, search_definitions, transactions, write_path,
};

/// More documents than fit in one entry of a multi-document write, `$out` or an index build.
const DOCUMENTS: i32 = 1_100;

/// Runs `test` at two feature levels: the one at which apply checks a command's preconditions on
/// collections, and the one below, at which the leader checks them.
fn at_both_levels(test: impl Fn(&mut Members, &Arc<Database>)) {
    for level in [FEATURE_LEVEL_IDENTITIES, FEATURE_LEVEL_IDENTITIES - 1] {
        with_cluster_at(level, |members| {
            let database = members.all[0].database.clone();
            assert_eq!(database.feature_level(), level);
            test(members, &database);
        });
    }
}

pub fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Runs a future to completion without advancing the clocks, so the leader's housekeeping does not
/// run.
pub fn complete<T>(members: &mut Members, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    for _ in 0..100 {
        if let Poll::Ready(result) = members.drive(future.as_mut()) {
            return result;
        }
    }
    panic!("the operation does not end");
}

/// Runs `operation` until one of its log entries has made `condition` true, and stops before the
/// operation sees the reply to that entry.
fn advance<T>(
    members: &mut Members,
    mut operation: Pin<&mut impl Future<Output = T>>,
    condition: impl Fn() -> bool,
) {
    while !condition() {
        assert!(poll(operation.as_mut()).is_pending(), "it ended too early");
        members.settle();
    }
}

/// Lets `operation` continue while `command` is in the log but not yet applied.
fn race<T>(
    members: &mut Members,
    mut operation: Pin<&mut impl Future<Output = T>>,
    command: &Command,
) -> T {
    let database = members.all[0].database.clone();
    let mut other = pin!(change(&database, command));
    assert!(poll(other.as_mut()).is_pending());
    assert!(poll(operation.as_mut()).is_pending());
    complete(members, other);
    complete(members, operation)
}

async fn change(database: &Database, command: &Command) {
    let reply = proposals::propose(database, command).await;
    catalog::catalog_reply(reply.expect("it is applied")).expect("it succeeds");
}

fn named(name: &str) -> Namespace {
    Namespace::new("shop", name)
}

fn documents(count: i32) -> impl Iterator<Item = RawDocumentBuf> + Send {
    // Only the first and the last document have the same `b`.
    (0..count).map(|id| rawdoc! { "_id": id, "a": id, "b": id % (DOCUMENTS - 1) })
}

fn fill(members: &mut Members, name: &str, count: i32) {
    let documents = documents(count).collect();
    let options = WriteOptions::new(named(name));
    let planner = WritePlanner::insert(options, InsertRequest { documents });
    assert_eq!(members.write(0, planner), count as u64);
}

fn count(database: &Database, name: &str, filter: RawDocumentBuf) -> usize {
    let snapshot = database.local_snapshot();
    let found = query::find(&snapshot, FindRequest::new(named(name), filter));
    found.expect("a valid filter").count()
}

fn rename(from: &str, to: &str) -> Command {
    Command::RenameCollection {
        from: named(from),
        to: named(to),
        drop_target: true,
    }
}

fn mark_all(name: &str, filter: RawDocumentBuf) -> WritePlanner {
    let statement = UpdateStatement {
        filter,
        update: RawBson::Document(rawdoc! { "$inc": { "marks": 1 } }),
        array_filters: Vec::new(),
        multi: true,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    };
    WritePlanner::update(WriteOptions::new(named(name)), vec![statement])
}

fn marked(database: &Database, name: &str) -> usize {
    count(database, name, rawdoc! { "marks": 1 })
}

fn write_error(outcome: Result<WriteOutcome, Error>) -> String {
    let outcome = outcome.expect("the error is the statement's");
    match outcome.errors().next() {
        Some((0, error @ CommandError::CollectionGone { .. })) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_multi_document_write_fails_when_its_collection_is_renamed_or_replaced() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        fill(members, "b", DOCUMENTS);
        let mut update = pin!(write(database.clone(), mark_all("a", rawdoc! {})));
        advance(members, update.as_mut(), || marked(database, "a") > 0);
        let outcome = race(members, update, &rename("b", "a"));
        assert_eq!(write_error(outcome), "collection dropped: 'shop.a'");
        assert_eq!(marked(database, "a"), 0);

        let statement = DeleteStatement {
            filter: rawdoc! {},
            multi: true,
            hint: None,
            collation: None,
        };
        let planner = WritePlanner::delete(WriteOptions::new(named("a")), vec![statement]);
        let mut delete = pin!(write(database.clone(), planner));
        let left = |name| count(database, name, rawdoc! {});
        advance(members, delete.as_mut(), || left("a") < DOCUMENTS as usize);
        assert_eq!(
            write_error(race(members, delete, &rename("a", "c"))),
            "collection renamed from 'shop.a' to 'shop.c'"
        );
        assert_eq!(left("c"), 100);
    });
}

#[test]
fn a_write_that_has_changed_nothing_restarts_on_the_replacement_collection() {
    at_both_levels(|members, database| {
        for (before, after) in [(3, 5), (200, 300)] {
            fill(members, "a", before);
            fill(members, "b", after);
            let update = pin!(write(database.clone(), mark_all("a", rawdoc! {})));
            let outcome = race(members, update, &rename("b", "a"));
            assert_eq!(outcome.expect("it succeeds").n(), after as u64);
            assert_eq!(marked(database, "a"), after as usize);
            complete(members, change(database, &rename("a", "done")));
        }
    });
}

#[test]
fn a_write_that_waits_for_a_lock_does_not_continue_on_the_replacement() {
    at_both_levels(|members, database| {
        fill(members, "a", 4);
        fill(members, "b", 4);
        let mut context = OperationContext::new(database, &Uninterrupted);
        let begun = complete(members, transactions::begin(&context, &[1; 16], 1, None));
        context.transaction = Some(begun.expect("it begins"));
        let lock = write_path::run(&context, mark_all("a", rawdoc! { "_id": 3 }));
        assert_eq!(complete(members, lock).expect("it succeeds").n(), 1);

        let listed = rawdoc! { "_id": { "$in": [0, 1, 2, 3] } };
        let mut update = pin!(write(database.clone(), mark_all("a", listed)));
        advance(members, update.as_mut(), || marked(database, "a") > 0);
        transactions::abort(database, &[1; 16], 1).expect("it is open");
        let outcome = race(members, update, &rename("b", "a"));
        assert_eq!(write_error(outcome), "collection dropped: 'shop.a'");
        assert_eq!(marked(database, "a"), 0);
    });
}

/// Runs a pipeline whose last stage receives [`DOCUMENTS`] documents.
async fn output(database: &Arc<Database>, stage: RawDocumentBuf) -> Result<(), Error> {
    let evaluation = Evaluation::at(0, 0);
    let output = Output::parse("shop", &[&stage], &evaluation)?.expect("the stage writes");
    let context = OperationContext::new(database, &Uninterrupted);
    let rows = |_: &Snapshot| {
        let rows: Rows = Box::new(documents(DOCUMENTS).map(|it| Ok(Row::from(it))));
        Ok(rows)
    };
    pipeline_output::run(&context, output, &named("source"), &evaluation, rows).await
}

/// The temporary collection and the number of its documents.
fn temporary(database: &Database) -> Option<(Namespace, usize)> {
    let catalog = database.catalog();
    let mut names = catalog.collections().map(|it| &it.namespace);
    let name = names.find(|name| name.collection.starts_with("tmp."))?;
    Some((name.clone(), count(database, &name.collection, rawdoc! {})))
}

fn has_copied(database: &Database, least: i32) -> bool {
    temporary(database).is_some_and(|(_, count)| count >= least as usize)
}

fn spec(field: &str, unique: bool) -> RawDocumentBuf {
    let mut key = RawDocumentBuf::new();
    key.append(bson::raw::CString::try_from(field).expect("a name"), 1);
    rawdoc! { "key": key, "name": field, "unique": unique }
}

/// The secondary indexes, and whether each is ready.
fn indexes(database: &Database, name: &str) -> Vec<(String, bool)> {
    let catalog = database.catalog();
    let collection = catalog.collection(&named(name));
    let indexes = collection.iter().flat_map(|it| &it.indexes[1..]);
    indexes.map(|it| (it.name.clone(), it.is_ready())).collect()
}

#[test]
fn out_fails_when_its_target_gains_an_index_or_a_validator() {
    at_both_levels(|members, database| {
        fill(members, "a", 1);
        let validator = Command::ModifyCollection {
            namespace: named("a"),
            changes: rawdoc! { "validator": { "a": { "$gte": 0 } } },
            index: None,
        };
        let index = Command::CreateIndexes {
            namespace: named("a"),
            specs: vec![spec("a", true)],
        };
        for (command, what) in [(validator, "collection options"), (index, "indexes")] {
            let mut out = pin!(output(database, rawdoc! { "$out": "a" }));
            advance(members, out.as_mut(), || has_copied(database, DOCUMENTS));
            let error = race(members, out, &command).expect_err("the target has changed");
            let expected = format!("{what} of target collection shop.a changed during processing.");
            assert_eq!(error.to_string(), expected);
            assert_eq!(count(database, "a", rawdoc! {}), 1);
            assert_eq!(temporary(database), None);
        }
        assert_eq!(indexes(database, "a").len(), 1);
    });
}

#[test]
fn out_keeps_index_collations_so_that_a_concurrent_out_succeeds() {
    with_cluster_at(FEATURE_LEVEL_IDENTITIES, |members| {
        let database = &members.all[0].database.clone();
        let create = Command::CreateCollection {
            namespace: named("a"),
            options: rawdoc! { "collation": { "locale": "de" } },
        };
        let simple =
            rawdoc! { "key": { "a": 1 }, "name": "a", "collation": { "locale": "simple" } };
        let index = Command::CreateIndexes {
            namespace: named("a"),
            specs: vec![simple, spec("b", false)],
        };
        complete(members, change(database, &create));
        complete(members, change(database, &index));
        let definition = || CollectionDefinition::of(&database.catalog(), &named("a"));
        let before = definition();

        let mut first = pin!(output(database, rawdoc! { "$out": "a" }));
        advance(members, first.as_mut(), || has_copied(database, 1));
        complete(members, output(database, rawdoc! { "$out": "a" })).expect("it succeeds");
        assert_eq!(definition(), before);
        complete(members, first).expect("the target has the same definition");
    });
}

#[test]
fn a_search_definition_that_older_members_cannot_parse_needs_their_upgrade() {
    let field = |analyzer: &str| rawdoc! { "fields": { "f": [{ "type": "string", "analyzer": analyzer }] } };
    let custom = rawdoc! { "name": "a", "tokenizer": { "type": "keyword" } };
    let synonyms =
        rawdoc! { "name": "s", "analyzer": "lucene.simple", "source": { "collection": "s" } };
    let definitions = [
        rawdoc! { "mappings": field("lucene.swedish"), "analyzers": [], "synonyms": [] },
        rawdoc! { "mappings": field("lucene.czech") },
        rawdoc! { "mappings": {}, "analyzers": [custom] },
        rawdoc! { "mappings": {}, "synonyms": [synonyms] },
    ];
    for level in [FEATURE_LEVEL_ANALYZERS - 1, FEATURE_LEVEL_ANALYZERS] {
        with_cluster_at(level, |members| {
            let database = members.all[0].database.clone();
            fill(members, "a", 1);
            let (context, namespace) =
                (OperationContext::new(&database, &Uninterrupted), named("a"));
            for (at, definition) in definitions.iter().enumerate() {
                let model = rawdoc! { "name": at.to_string(), "definition": definition.clone() };
                let indexes = vec![search_definitions::parse(&model).expect("valid")];
                let first = search_definitions::Selector::Name("0");
                let created = complete(
                    members,
                    search_definitions::create(&context, &namespace, indexes),
                );
                let updated = complete(
                    members,
                    search_definitions::update(&context, &namespace, first, definition),
                );
                let is_allowed = at == 0 || level == FEATURE_LEVEL_ANALYZERS;
                assert_eq!([created.is_ok(), updated.is_ok()], [is_allowed; 2], "{at}");
            }
        });
    }
}

#[test]
fn out_keeps_a_concurrently_created_search_index_and_older_levels_reject_one() {
    at_both_levels(|members, database| {
        fill(members, "a", 1);
        let mut out = pin!(output(database, rawdoc! { "$out": "a" }));
        advance(members, out.as_mut(), || has_copied(database, 1));
        let model = rawdoc! { "definition": { "mappings": { "dynamic": true } } };
        let indexes = vec![search_definitions::parse(&model).expect("valid")];
        let (context, namespace) = (OperationContext::new(database, &Uninterrupted), named("a"));
        let created = complete(
            members,
            search_definitions::create(&context, &namespace, indexes),
        );
        complete(members, out).expect("it succeeds");
        let catalog = database.catalog();
        let listed = complete(
            members,
            search_definitions::list(database, &catalog, &namespace, None),
        );
        if database.feature_level() < FEATURE_LEVEL_IDENTITIES {
            for error in [created.expect_err("too new"), listed.expect_err("too new")] {
                assert!(error.to_string().contains("feature level 9"), "{error}");
            }
            return;
        }
        let (ids, rows) = (created.expect("created"), listed.expect("listed"));
        assert_eq!(rows.len(), 1);
        assert_ne!(rows[0].get_str("id").expect("an id"), ids[0]);
    });
}

#[test]
fn out_fails_when_its_temporary_collection_or_database_is_dropped() {
    at_both_levels(|members, database| {
        for drops_database in [false, true] {
            let mut out = pin!(output(database, rawdoc! { "$out": "a" }));
            advance(members, out.as_mut(), || has_copied(database, 1));
            let (namespace, _) = temporary(database).expect("it is being filled");
            let command = match drops_database {
                false => Command::DropCollection { namespace },
                true => Command::DropDatabase {
                    database: namespace.database,
                },
            };
            let error = race(members, out, &command).expect_err("documents are lost");
            assert!(matches!(
                error.kind(),
                ErrorKind::TemporaryCollectionGone(_)
            ));
            let catalog = database.catalog();
            assert_eq!(catalog.collections_of("shop").count(), 0);
        }
    });
}

#[test]
fn out_replaces_a_target_of_the_same_definition_and_merge_follows_the_name() {
    at_both_levels(|members, database| {
        fill(members, "a", 1);
        fill(members, "b", 2);
        let mut out = pin!(output(database, rawdoc! { "$out": "a" }));
        advance(members, out.as_mut(), || has_copied(database, DOCUMENTS));
        race(members, out, &rename("b", "a")).expect("nothing is lost");
        assert_eq!(count(database, "a", rawdoc! {}), DOCUMENTS as usize);

        let stage = rawdoc! { "$merge": { "into": "c", "whenMatched": "fail" } };
        let mut merge = pin!(output(database, stage));
        let size = |name| count(database, name, rawdoc! {});
        advance(members, merge.as_mut(), || size("c") > 0);
        race(members, merge, &rename("c", "d")).expect("it succeeds");
        assert_eq!((size("d"), size("c")), (1_000, 100));
    });
}

#[test]
fn a_capped_clone_is_not_published_after_its_copy_was_replaced() {
    at_both_levels(|members, database| {
        fill(members, "a", 3);
        fill(members, "other", 1);
        let (context, source) = (OperationContext::new(database, &Uninterrupted), named("a"));
        let size = RawBson::Int64(4_096);
        let mut clone = pin!(capped::clone_as_capped(&context, &source, named("b"), size));
        advance(members, clone.as_mut(), || has_copied(database, 3));
        let (copy, _) = temporary(database).expect("it is filled");
        let error = race(members, clone, &rename("other", &copy.collection)).expect_err("it fails");
        assert!(error.to_string().ends_with("during the copy"), "{error}");
        assert_eq!(count(database, "b", rawdoc! {}), 0);
    });
}

/// Creates indexes on the collection `a`.
async fn create(
    database: &Arc<Database>,
    caller: &dyn Caller,
    specs: Vec<RawDocumentBuf>,
) -> Result<IndexesCreated, Error> {
    let context = OperationContext::new(database, caller);
    index_build::create_indexes(&context, named("a"), specs).await
}

fn valid() -> Vec<RawDocumentBuf> {
    vec![spec("a", true), spec("b", false)]
}

/// Index specifications whose build fails: the last document is a duplicate in the second index.
fn failing() -> Vec<RawDocumentBuf> {
    vec![spec("a", true), spec("b", true)]
}

fn assert_duplicate(result: Result<IndexesCreated, Error>) {
    let error = result.expect_err("b is not unique");
    assert!(error.to_string().contains("index: b dup key"), "{error}");
}

#[test]
fn a_build_fails_as_a_whole_whether_the_request_or_housekeeping_drives_it() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        let has_begun = || !indexes(database, "a").is_empty();
        assert_duplicate(complete(
            members,
            create(database, &Uninterrupted, failing()),
        ));
        assert_eq!(indexes(database, "a"), []);

        let mut build = pin!(create(database, &Uninterrupted, failing()));
        advance(members, build.as_mut(), has_begun);
        // The request is not polled, so the leader's housekeeping proposes all build steps.
        members.tick_until(|_| (indexes(database, "a").len() < 2).then_some(()));
        assert_duplicate(complete(members, build));
        assert_eq!(indexes(database, "a"), []);
    });
}

#[test]
fn a_build_succeeds_or_fails_as_a_whole_after_a_failover() {
    for (specs, expected) in [(failing(), 0), (valid(), 2)] {
        with_cluster_at(FEATURE_LEVEL_IDENTITIES, |members| {
            let database = members.all[0].database.clone();
            fill(members, "a", DOCUMENTS);
            let mut build = pin!(create(&database, &Uninterrupted, specs));
            advance(members, build.as_mut(), || {
                indexes(&database, "a").len() == 2
            });
            let successor = depose(members);
            let successor = members.all[successor].database.clone();
            let built = members.tick_until(|_| {
                let indexes = indexes(&successor, "a");
                let ready = indexes.iter().filter(|(_, is_ready)| *is_ready).count();
                assert!(ready == 0 || ready == 2, "{indexes:?}");
                (ready == indexes.len()).then_some(ready)
            });
            assert_eq!(built, expected);
        });
    }
}

#[test]
fn a_drop_aborts_a_build() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        let drop_indexes = |indexes| Command::DropIndexes {
            namespace: named("a"),
            indexes,
        };
        let commands = [
            drop_indexes(IndexSelection::All),
            drop_indexes(IndexSelection::Names(vec!["b".to_owned()])),
            Command::DropCollection {
                namespace: named("a"),
            },
        ];
        for command in commands {
            let mut build = pin!(create(database, &Uninterrupted, valid()));
            advance(members, build.as_mut(), || {
                indexes(database, "a").len() == 2
            });
            let error = race(members, build, &command).expect_err("it is aborted");
            assert!(matches!(error.kind(), ErrorKind::IndexBuildAborted(_)));
            assert_eq!(indexes(database, "a"), []);
        }
        assert!(database.catalog().collection(&named("a")).is_none());
    });
}

#[derive(Default)]
struct Killable(AtomicBool);

impl Caller for Killable {
    fn is_killed(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[test]
fn an_interrupted_request_aborts_its_own_build_only() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        let has_begun = || indexes(database, "a").len() == 2;
        let is_interrupted = |error: Error| matches!(error.kind(), ErrorKind::Interrupted);
        let owner = Killable::default();
        let mut build = pin!(create(database, &owner, valid()));
        advance(members, build.as_mut(), has_begun);
        owner.0.store(true, Ordering::Relaxed);
        assert!(complete(members, build).is_err_and(is_interrupted));
        assert_eq!(indexes(database, "a"), []);

        let mut build = pin!(create(database, &Uninterrupted, valid()));
        advance(members, build.as_mut(), has_begun);
        let waiter = Killable::default();
        let mut waiting = pin!(create(database, &waiter, valid()));
        assert!(poll(waiting.as_mut()).is_pending());
        waiter.0.store(true, Ordering::Relaxed);
        let (waited, built) = complete(members, async { tokio::join!(waiting, build) });
        assert!(waited.is_err_and(is_interrupted));
        assert_eq!(built.expect("it continues").after, 3);
    });
}

#[test]
fn a_request_that_waited_for_an_aborted_build_starts_its_own() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        let owner = Killable::default();
        let mut build = pin!(create(database, &owner, failing()));
        advance(members, build.as_mut(), || {
            indexes(database, "a").len() == 2
        });
        let mut waiting = pin!(create(database, &Uninterrupted, vec![spec("a", true)]));
        assert!(poll(waiting.as_mut()).is_pending());
        owner.0.store(true, Ordering::Relaxed);
        let (built, waited) = complete(members, async { tokio::join!(build, waiting) });
        assert!(built.is_err());
        let created = waited.expect("its index is valid");
        assert_eq!((created.before, created.after), (1, 2));
        assert_eq!(indexes(database, "a"), [("a".to_owned(), true)]);
    });
}

#[test]
fn a_failing_build_does_not_drop_an_index_that_another_request_has_reported() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        let mut build = pin!(create(database, &Uninterrupted, failing()));
        advance(members, build.as_mut(), || {
            indexes(database, "a").len() == 2
        });
        let mut other = pin!(create(database, &Uninterrupted, vec![spec("a", true)]));
        // The second request runs as far as it can before the first continues.
        let early = members.drive(other.as_mut());
        assert_duplicate(complete(members, build));
        let created = match early {
            Poll::Ready(created) => created,
            Poll::Pending => complete(members, other),
        };
        created.expect("its index is valid");
        assert_eq!(indexes(database, "a"), [("a".to_owned(), true)]);
    });
}

#[test]
fn a_build_is_aborted_at_its_deadline() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        let mut context = OperationContext::new(database, &Uninterrupted);
        let limit = Duration::from_secs(3_600);
        context.deadline = Some(database.runtime.now() + limit);
        let mut build = pin!(index_build::create_indexes(&context, named("a"), valid()));
        advance(members, build.as_mut(), || {
            indexes(database, "a").len() == 2
        });
        members.skip(limit);
        let error = complete(members, build).expect_err("its time is up");
        assert!(matches!(error.kind(), ErrorKind::TimeLimit));
        assert_eq!(indexes(database, "a"), []);
    });
}

#[test]
fn a_new_leader_drops_only_abandoned_temporary_collections() {
    at_both_levels(|members, database| {
        let mut out = pin!(output(database, rawdoc! { "$out": "a" }));
        advance(members, out.as_mut(), || has_copied(database, 1));
        let (name, _) = temporary(database).expect("it is being filled");
        fill(members, "tmp.agg_out.mine", 1);
        complete(members, Supervisor::default().pass(database));
        assert!(database.catalog().collection(&name).is_some());
        assert!(
            members
                .all
                .iter()
                .all(|it| leftovers(&it.database).is_empty())
        );
        let successor = depose(members);
        let database = &members.all[successor].database.clone();
        assert_eq!(
            leftovers(database),
            [Leftover::TemporaryCollection(name.clone())]
        );
        complete(members, Supervisor::default().pass(database));
        assert_eq!(leftovers(database), []);
        assert!(database.catalog().collection(&name).is_none());
        assert_eq!(count(database, "tmp.agg_out.mine", rawdoc! {}), 1);
    });
}

#[test]
fn a_build_without_its_request_is_listed_and_can_be_killed() {
    at_both_levels(|members, database| {
        fill(members, "a", DOCUMENTS);
        let context = OperationContext::new(database, &Uninterrupted);
        let specs = vec![spec("a", false), spec("b", false)];
        let mut request = Box::pin(index_build::create_indexes(&context, named("a"), specs));
        advance(members, request.as_mut(), || {
            !indexes(database, "a").is_empty()
        });
        assert!(index_build::unattended(database).is_empty());
        assert!(poll(request.as_mut()).is_pending());
        assert!(index_build::unattended(database).is_empty());
        drop(request);
        complete(members, Supervisor::default().pass(database));
        let builds = index_build::unattended(database);
        assert_eq!(builds.iter().map(|it| it.indexes.len()).sum::<usize>(), 2);
        assert!(index_build::unattended(&members.all[1].database).is_empty());
        for build in builds {
            index_build::kill_unattended(database, build.id);
        }
        complete(members, Supervisor::default().pass(database));
        assert_eq!(indexes(database, "a"), []);
    });
}

#[test]
fn a_build_overtakes_inserts_that_are_faster_than_its_steps() {
    with_cluster_at(node::FEATURE_LEVEL, |members| {
        let database = &members.all[0].database.clone();
        fill(members, "a", 20);
        let (namespace, specs) = (named("a"), vec![spec("a", false)]);
        complete(
            members,
            change(database, &Command::StartIndexBuild { namespace, specs }),
        );
        let index_id = index_build::unattended(database)[0].id;
        let mut supervisor = Supervisor::default();
        for _ in 0..3 {
            let documents = vec![rawdoc! { "a": 1 }; 20];
            members.write(
                0,
                WritePlanner::insert(WriteOptions::new(named("a")), InsertRequest { documents }),
            );
            complete(
                members,
                change(
                    database,
                    &Command::IndexBuildChunk {
                        index_id,
                        limit: 10,
                    },
                ),
            );
            complete(members, supervisor.pass(database));
            members.poll_tasks();
        }
        complete(
            members,
            change(database, &Command::IndexBuildFinish { index_id }),
        );
        assert_eq!(indexes(database, "a"), [("a".to_owned(), true)]);
    });
}

#[test]
fn unused_commit_parts_are_listed_until_they_are_discarded() {
    with_cluster_at(node::FEATURE_LEVEL, |members| {
        let database = &members.all[0].database.clone();
        let part = Command::CommitPart {
            position: 0,
            bytes: vec![1],
        };
        complete(members, proposals::propose(database, &part)).expect("it is stored");
        let successor = depose(members);
        let database = &members.all[successor].database.clone();
        assert_eq!(leftovers(database), [Leftover::CommitParts]);
        transactions::sweep(database);
        members.poll_tasks();
        assert_eq!(leftovers(database), [Leftover::CommitParts]);
        members.settle();
        assert_eq!(leftovers(database), []);
    });
}

fn pace(members: &mut Members, pacer: &mut ScanPacer) -> Round {
    let database = members.all[0].database.clone();
    let mut round = pin!(pacer.round(&database));
    let mut outcomes = (0..100).filter_map(|_| {
        members.poll_tasks();
        match members.drive(round.as_mut()) {
            Poll::Ready(round) => Some(round),
            Poll::Pending => None,
        }
    });
    outcomes.next().expect("the round ends")
}

fn insert_into_a(members: &mut Members, documents: Vec<RawDocumentBuf>) {
    let count = documents.len() as u64;
    let planner = WritePlanner::insert(WriteOptions::new(named("a")), InsertRequest { documents });
    assert_eq!(members.write(0, planner), count);
}

#[test]
fn a_uniqueness_conversion_gets_steps_for_new_index_keys() {
    let keys =
        |range: std::ops::Range<i32>| vec![rawdoc! { "a": bson::RawArrayBuf::from_iter(range) }];
    for (level, is_unique) in [
        (node::FEATURE_LEVEL, false),
        (FEATURE_LEVEL_IDENTITIES - 1, true),
    ] {
        with_cluster_at(level, |members| {
            let database = &members.all[0].database.clone();
            let creation = create(database, &Uninterrupted, vec![spec("a", is_unique)]);
            complete(members, creation).expect("a valid index");
            insert_into_a(members, keys(0..2_100));
            let conversion = Command::ModifyCollection {
                namespace: named("a"),
                changes: RawDocumentBuf::new(),
                index: Some(IndexChange {
                    name: "a".to_owned(),
                    prepare_unique: (!is_unique).then_some(true),
                    unique: is_unique.then_some(false),
                    ..IndexChange::default()
                }),
            };
            complete(members, change(database, &conversion));
            assert_eq!(
                index_build::unattended(database)[0].can_be_aborted(),
                !is_unique
            );
            let pacer = &mut ScanPacer::default();
            for start in [3_000, 4_000] {
                assert_eq!(pace(members, pacer), Round::Watching);
                insert_into_a(members, keys(start..start + 600));
            }
            assert_eq!(pace(members, pacer), Round::Advanced);
            assert_eq!(index_build::unattended(database).len(), 1);
            // The last step needs no further write.
            pace(members, pacer);
            assert!(index_build::unattended(database).is_empty());
            assert_eq!(pace(members, pacer), Round::Idle);
        });
    }
}

#[test]
fn the_conversion_of_an_index_per_series_gets_steps_for_new_measurements() {
    let at = bson::DateTime::from_millis(0);
    let measurement = |series: i32| rawdoc! { "at": at, "m": { "key": 1, "series": series } };
    with_cluster_at(node::FEATURE_LEVEL, |members| {
        let database = &members.all[0].database.clone();
        let collection = Command::CreateCollection {
            namespace: named("a"),
            options: rawdoc! { "timeseries": { "timeField": "at", "metaField": "m" } },
        };
        complete(members, change(database, &collection));
        let spec = rawdoc! { "key": { "m.key": 1, "at": 1 }, "name": "i", "perSeries": true };
        complete(members, create(database, &Uninterrupted, vec![spec])).expect("a valid index");
        insert_into_a(members, (0..40).map(measurement).collect());
        let pacer = &mut ScanPacer::default();
        assert_eq!(pace(members, pacer), Round::Watching);
        insert_into_a(members, vec![measurement(39); 1_010]);
        assert_eq!(pace(members, pacer), Round::Advanced);
        assert_eq!(database.catalog().building_indexes().count(), 0);
    });
}
