//! Restores a dump into a running cluster.
//!
//! Before it changes anything, a restore checks that the server supports every collection and that
//! the whole dump is readable (unless the dump is a stream). It then creates the collections with
//! their indexes, which are deferred if an oplog is replayed. Documents are sent in batches over a
//! few connections, several collections in parallel and each in dump order. Documents that the
//! server rejects are counted, and the others are written.

mod access;
mod content;
mod deferred_accounts;
mod deferred_indexes;
mod diff;
mod legacy_indexes;
mod oplog;
mod options;
mod plan;
mod source;
mod time_series;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bson::raw::cstr;
use bson::{RawArrayBuf, RawDocumentBuf, doc, rawdoc};
use client::{Client, ClientError};
use state_machine::Namespace;

use crate::progress::{TransferProgress, Unit};
use crate::senders::{Destination, Senders};
use crate::supported::raw;
use crate::{Connect, TransferError};
pub use access::add_accounts;
use content::Content;
use deferred_accounts::DeferredAccounts;
use deferred_indexes::DeferredIndexes;
pub use options::RestoreOptions;
use plan::{Plan, Target};
use source::Source;
use time_series::TimeSeries;

/// A batch is sent when it reaches this size or `--batch-size` documents.
const BATCH_BYTES_MAX: usize = 4 << 20;
const NAMESPACE_EXISTS: i32 = 48;
const FAILURES_SHOWN: usize = 5;

/// Restores the dump at `from`. `warn` receives one line for each part that was skipped.
pub fn run(
    from: &Path,
    dump: &RestoreOptions,
    quiet: bool,
    connect: Connect<'_>,
    warn: &dyn Fn(&str),
) -> Result<Restored, TransferError> {
    let mut source = Source::open(from, dump)?;
    if let Some(file) = &dump.oplog_file {
        source.set_oplog(file)?;
    }
    for file in &source.ambiguous {
        let file = file.display();
        warn(&format!(
            "skipped {file}, which exists with and without .gz; --gzip decides which is read"
        ));
    }
    let mut plan = Plan::new(&source.entries, dump)?;

    if plan.targets.is_empty() && (plan.oplog.is_none() || !dump.oplog_replay) {
        let error = TransferError::file(from, "no collection in the dump matches the selection");
        if !dump.mongo_tool {
            return Err(error);
        }
        warn(&error.to_string());
    }
    if dump.oplog_replay && plan.oplog.is_none() {
        return Err(TransferError::file(
            from,
            "the dump has no oplog; mongodump --oplog adds one, and cstore dump is \
             consistent without one",
        ));
    }
    let (unit, total) = match source.is_stream() {
        true => (Unit::Pieces, None),
        false => (Unit::Bytes, Some(2 * source.bytes)),
    };
    let progress = TransferProgress::of(unit, total, quiet).logged(quiet);
    let restored = restore(dump, connect, &mut source, &mut plan, &progress, warn);
    progress.finish();
    for what in &plan.left_out {
        warn(&format!("skipped {what}"));
    }
    if plan.oplog.is_some() && !dump.oplog_replay {
        warn("skipped the oplog (writes made during the dump); use --oplog-replay to apply it");
    }
    restored
}

/// The result of a restore or a dry run.
#[derive(Debug, Default)]
pub struct Restored {
    /// Collections and views.
    pub collections: usize,
    /// Documents written, or validated by a dry run.
    pub documents: u64,
    /// Oplog entries applied.
    pub entries: u64,
    /// Documents that were rejected.
    pub refused: u64,
    /// Whether all rejected documents violate constraints of collections that existed before.
    pub is_tolerable: bool,
    /// The errors of the first rejected documents.
    pub failures: Vec<String>,
    /// One error for each index that could not be built.
    pub refused_indexes: Vec<String>,
    /// Whether the oplog shows that data are missing from the dump. The warnings name them.
    pub is_incomplete: bool,
}

/// Whether the path is a dump: a directory, an archive or a file of documents.
pub fn is_dump(path: &Path) -> Result<bool, TransferError> {
    if !path.is_file() {
        return Ok(path.is_dir());
    }
    Ok(matches!(
        source::kind(path)?,
        Content::Archive | Content::Documents
    ))
}

impl Restored {
    /// Counts one document of a dry run.
    fn count(&mut self, target: &Target, verdict: Result<(), requests::DryRunError>) {
        let Err(error) = verdict else {
            self.documents += 1;
            return;
        };
        self.reject(target.name(), 1, [error.to_string()]);
    }

    /// Adds the results of a collection's inserts. If the restore created the collection, a
    /// rejected document is lost, not merely present already.
    fn add(&mut self, name: impl Display, destination: &Destination, existed: bool) {
        let totals = destination.totals();
        self.documents += totals.written;
        self.is_tolerable &= totals.failed == 0 || existed && totals.violations == totals.failed;
        self.reject(name, totals.failed, totals.failures);
    }

    fn reject(
        &mut self,
        name: impl Display,
        count: u64,
        reasons: impl IntoIterator<Item = String>,
    ) {
        self.refused += count;
        let shown = reasons
            .into_iter()
            .take(FAILURES_SHOWN - self.failures.len());
        self.failures
            .extend(shown.map(|why| format!("{name}: {why}")));
    }
}

fn restore(
    dump: &RestoreOptions,
    connect: Connect<'_>,
    source: &mut Source,
    plan: &mut Plan,
    progress: &TransferProgress,
    warn: &dyn Fn(&str),
) -> Result<Restored, TransferError> {
    let oplog = plan.oplog.filter(|_| dump.oplog_replay);
    let mut places = vec![None; source.entries.len()];
    for (number, target) in plan.targets.iter().enumerate() {
        places[target.place] = Some(number);
    }
    let is_wanted = |place: usize| places[place].is_some() || oplog == Some(place);
    let mut restored = Restored {
        collections: plan.targets.len(),
        is_tolerable: !dump.stops(),
        ..Restored::default()
    };
    progress.say("checking");
    if dump.dry_run {
        let collections = plan.targets.iter().map(Target::dry_run);
        let collections = collections.collect::<Result<Vec<_>, _>>()?;
        source.read(&is_wanted, progress, &mut |place, document| {
            if let (Some(target), Some(document)) = (places[place], document) {
                let verdict =
                    collections[target].check_insert(document, dump.bypass_document_validation);
                restored.count(&plan.targets[target], verdict);
            }
            Ok(())
        })?;
        return Ok(restored);
    }
    if !source.is_stream() {
        source.read(&is_wanted, progress, &mut |_, _| Ok(()))?;
    }
    let access = connect()?;
    let mut client = Client::new(&access);
    client.primary()?;
    plan.adapt_collations(&mut client)?;
    let plan = &*plan;
    progress.say("creating collections");
    let mut cleanup = access::Cleanup(None);
    if plan.targets.iter().any(Target::holds_accounts) {
        access::remove(&mut client)?;
        cleanup.0 = Some(&access);
    }
    let existing = if dump.mongo_tool && !dump.drop {
        existing_collections(&mut client, plan)?
    } else {
        BTreeSet::new()
    };
    make_collections(&mut client, plan, dump)?;
    progress.say("restoring");
    source.parallel_files = dump.senders();
    let destinations: Vec<_> = plan
        .targets
        .iter()
        .map(|it| destination(&it.namespace(), &it.options, dump))
        .collect();
    let senders = Senders::start(client.sibling(), dump.senders());
    let mut batches = Batches::new(&senders, &destinations, dump);
    let mut entries = tempfile::tempfile().map_err(TransferError::Output)?;
    let mut series = TimeSeries::new()?;
    // For each target whose buckets wait for the oplog, its number in `series`.
    let held_back: Vec<_> = plan
        .targets
        .iter()
        .map(|target| {
            let entry = &source.entries[target.place];
            let options = entry.metadata.as_ref().map(|it| it.options.clone());
            (oplog.is_some() && entry.has_buckets())
                .then(|| series.create(target.namespace(), options))
        })
        .collect();
    let mut accounts = DeferredAccounts::default();
    let mut take = |place: usize, document: Option<RawDocumentBuf>| match (places[place], document)
    {
        (Some(target), Some(document)) => match held_back[target] {
            Some(number) => series.add_dumped(number, &document),
            None if oplog.is_some() && plan.targets[target].holds_accounts() => {
                accounts.add_dumped(&plan.targets[target].collection, &document);
                restored.documents += 1;
                Ok(())
            }
            None => batches.push(target, document),
        },
        (Some(target), None) => batches.flush(target),
        (None, Some(entry)) if is_beyond_limit(&entry, dump) => Ok(()),
        (None, Some(entry)) => entries
            .write_all(entry.as_bytes())
            .map_err(TransferError::Output),
        (None, None) => Ok(()),
    };
    let sent = match oplog {
        Some(_) => source.read_packed(&is_wanted, progress, &mut take),
        None => source.read(&is_wanted, progress, &mut take),
    };
    senders.finish()?;
    let mut filled = Vec::new();
    for (target, destination) in plan.targets.iter().zip(&destinations) {
        if destination.totals().written > 0 {
            filled.push(target);
        }
        let existed = existing.contains(&(&*target.database, target.collection.clone()));
        restored.add(target.name(), destination, existed);
    }
    if dump.stops() && restored.refused > 0 {
        // The sender has exited on purpose, so its closed queue is not the error to report.
        return Ok(restored);
    }
    sent?;
    let of_database = match dump.restore_db_users_and_roles {
        true => dump.db.as_deref().unwrap_or_default(),
        false => "",
    };
    restored.refused_indexes = create_search_indexes(&mut client, plan)?;
    let mut indexes = DeferredIndexes::default();
    for target in &plan.targets {
        for index in target.indexes.iter().filter(|it| is_deferred(it, dump)) {
            indexes.add(&target.database, &target.collection, index.clone());
        }
    }
    let warn = |line: &str| progress.aside(|| warn(line));
    if oplog.is_some() {
        progress.say("applying the oplog");
        let replayed = oplog::replay(
            &mut client,
            entries,
            &mut indexes,
            &mut series,
            &mut accounts,
            progress,
        )?;
        restored.entries = replayed.entries;
        replayed.warnings.iter().for_each(|line| warn(line));
        replayed
            .missing
            .iter()
            .for_each(|what| warn(&format!("could not restore {what}")));
        restored.is_incomplete = !replayed.missing.is_empty() && !dump.skip_unsupported;
        progress.say("restoring time series");
        fill_time_series(&client, series, dump, &mut restored, &warn)?;
    }
    if !dump.no_index_restore && indexes.iter().next().is_some() {
        restored
            .refused_indexes
            .extend(build(&mut client, &indexes, progress)?);
    }
    // Last, because `--drop` may remove the user who runs the restore.
    access::merge_restored_accounts(&mut client, &filled, of_database, dump.drop)?;
    accounts.import(&mut client, dump.drop, &warn)?;
    cleanup.0.take();
    Ok(restored)
}

/// Inserts the measurements that the oplog has left. A bucket that cannot be restored counts as one
/// rejected document, unless `--skip-unsupported` allows leaving it out.
fn fill_time_series(
    client: &Client,
    series: TimeSeries,
    dump: &RestoreOptions,
    restored: &mut Restored,
    warn: &dyn Fn(&str),
) -> Result<(), TransferError> {
    let names = series.names();
    let destinations: Vec<_> = names
        .iter()
        .map(|it| destination(it, &doc! {}, dump))
        .collect();
    let senders = Senders::start(client.sibling(), dump.senders());
    let mut batches = Batches::new(&senders, &destinations, dump);
    let mut current = None;
    let sent = series.unpack(|number, unpacked| {
        // Keep one pending batch, however many series there are.
        if let Some(previous) = current.replace(number).filter(|it| *it != number) {
            batches.flush(previous)?;
        }
        let name = &names[number];
        match unpacked {
            Ok(all) => all
                .into_iter()
                .try_for_each(|it| batches.push(number, it))?,
            Err(why) if dump.skip_unsupported => {
                warn(&format!("skipped a bucket of {name}: {why}"))
            }
            Err(why) => {
                restored.is_tolerable = false;
                restored.reject(name, 1, [why]);
            }
        }
        Ok(())
    });
    let sent = sent.and_then(|()| current.map_or(Ok(()), |last| batches.flush(last)));
    senders.finish()?;
    for (name, destination) in names.iter().zip(&destinations) {
        restored.add(name, destination, false);
    }
    if dump.stops() && restored.refused > 0 {
        Ok(())
    } else {
        sent
    }
}

fn is_beyond_limit(entry: &RawDocumentBuf, dump: &RestoreOptions) -> bool {
    dump.oplog_limit
        .is_some_and(|limit| entry.get_timestamp("ts").is_ok_and(|time| time >= limit))
}

/// Whether an index is built after the documents are restored. An index with `prepareUnique` is
/// always deferred: it may contain duplicates, but would reject them on insert.
fn is_deferred(index: &bson::Document, dump: &RestoreOptions) -> bool {
    dump.oplog_replay || index.contains_key("prepareUnique")
}

/// Builds the deferred indexes one at a time, and returns an error message for each rejected index.
fn build(
    client: &mut Client,
    indexes: &DeferredIndexes,
    progress: &TransferProgress,
) -> Result<Vec<String>, TransferError> {
    progress.say("building indexes");
    progress.count(Unit::Pieces);
    progress.at_of(0, indexes.iter().count() as u64);
    let mut refused = Vec::new();
    for (database, collection, index) in indexes.iter() {
        let command = doc! { "createIndexes": collection, "indexes": [index] };
        client.remove_reply_timeout()?;
        match client.run(database, &raw(&command)?) {
            Ok(_) => {}
            Err(error @ ClientError::Command { .. }) => {
                let name = index.get_str("name").unwrap_or_default();
                refused.push(format!(
                    "{database}.{collection}: the index {name} was not built: {error}"
                ));
            }
            Err(error) => return Err(error.into()),
        }
        progress.add(1);
    }
    Ok(refused)
}

/// Creates the search indexes, which the server builds in the background. Returns an error message
/// for each rejected index.
fn create_search_indexes(client: &mut Client, plan: &Plan) -> Result<Vec<String>, TransferError> {
    let mut refused = Vec::new();
    for target in &plan.targets {
        for index in &target.search_indexes {
            let command = doc! { "createSearchIndexes": &target.collection, "indexes": [index] };
            match client.run(&target.database, &raw(&command)?) {
                Ok(_) => {}
                Err(error @ ClientError::Command { .. }) => {
                    let (namespace, name) =
                        (target.name(), index.get_str("name").unwrap_or_default());
                    refused.push(format!(
                        "{namespace}: the search index {name} was not created: {error}"
                    ));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(refused)
}

/// The database and name of each collection that the user can see in the target databases.
fn existing_collections<'a>(
    client: &mut Client,
    plan: &'a Plan,
) -> Result<BTreeSet<(&'a str, String)>, TransferError> {
    let command = rawdoc! {
        "listCollections": 1, "nameOnly": true, "authorizedCollections": true,
        "cursor": { "batchSize": i32::MAX },
    };
    let mut existing = BTreeSet::new();
    for database in BTreeSet::from_iter(plan.targets.iter().map(|it| &*it.database)) {
        let reply = match client.run(database, &command) {
            Err(ClientError::Unauthorized { .. }) => continue,
            reply => reply?,
        };
        let rows = reply
            .get_document("cursor")
            .and_then(|it| it.get_array("firstBatch"));
        for row in rows.into_iter().flatten().flatten() {
            let name = row.as_document().and_then(|it| it.get_str("name").ok());
            existing.extend(name.map(|it| (database, it.to_owned())));
        }
    }
    Ok(existing)
}

/// Creates all collections with their indexes, several at a time, and then the views.
fn make_collections(
    client: &mut Client,
    plan: &Plan,
    dump: &RestoreOptions,
) -> Result<(), TransferError> {
    // Deferred accounts get their temporary collections when they are imported.
    let targets = plan
        .targets
        .iter()
        .filter(|it| !(dump.oplog_replay && it.holds_accounts()));
    // Views may depend on collections and on each other; the server checks them for cycles.
    let (views, collections): (Vec<_>, Vec<_>) = targets.partition(|it| it.is_view);
    let next = AtomicUsize::new(0);
    let work = &|mut client: Client| {
        while let Some(target) = collections.get(next.fetch_add(1, Ordering::Relaxed)) {
            make(&mut client, target, dump)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let jobs = usize::from(dump.connections).min(collections.len());
        let clients = (0..jobs).map(|_| client.sibling());
        let threads: Vec<_> = clients.map(|it| scope.spawn(move || work(it))).collect();
        threads.into_iter().try_for_each(|thread| {
            let broke = |_| Err(TransferError::Failed("a worker thread panicked".to_owned()));
            thread.join().unwrap_or_else(broke)
        })
    })?;
    views
        .into_iter()
        .try_for_each(|view| make(client, view, dump))
}

fn make(client: &mut Client, target: &Target, dump: &RestoreOptions) -> Result<(), TransferError> {
    let failed = |error: ClientError| TransferError::Failed(format!("{}: {error}", target.name()));
    if dump.drop && !target.holds_accounts() {
        let command = rawdoc! { "drop": &*target.collection };
        client.run(&target.database, &command).map_err(failed)?;
    }
    let mut create = doc! { "create": &target.collection };
    create.extend(target.options.clone());
    match client.run(&target.database, &raw(&create)?) {
        Ok(_) => {}
        // An existing collection is appended to, but only mongorestore keeps a different view.
        Err(ClientError::Command {
            code: NAMESPACE_EXISTS,
            ..
        }) if !target.is_view || dump.mongo_tool => {}
        Err(error) => return Err(failed(error)),
    }
    let mut indexes = RawArrayBuf::new();
    for index in target.indexes.iter().filter(|it| !is_deferred(it, dump)) {
        indexes.push(raw(index)?);
    }
    if indexes.is_empty() {
        return Ok(());
    }
    let command = rawdoc! { "createIndexes": &*target.collection, "indexes": indexes };
    client.run(&target.database, &command).map_err(failed)?;
    Ok(())
}

fn destination(
    target: &Namespace,
    options: &bson::Document,
    dump: &RestoreOptions,
) -> Arc<Destination> {
    let mut command = rawdoc! {
        "insert": &*target.collection,
        "ordered": dump.stops(),
        // Keep `Timestamp(0, 0)` values, which an insert would replace with the current time.
        "bypassEmptyTsReplacement": true,
    };
    if dump.bypass_document_validation {
        command.append(cstr!("bypassDocumentValidation"), true);
    }
    if let Some(concern) = &dump.write_concern {
        command.append(cstr!("writeConcern"), concern.clone());
    }
    // Parallel batches reorder documents. That is harmless in a clustered collection, which is
    // stored in `_id` order.
    let in_flight_max = if options.get_document("clusteredIndex").is_ok() {
        dump.senders()
    } else if options.contains_key("capped") {
        // Insertion order decides which documents a capped collection evicts.
        1
    } else {
        usize::from(dump.connections_per_collection)
    };
    let command = (command, "documents");
    Destination::new(&target.database, command, dump.stops(), in_flight_max)
}

/// The pending batch of each collection.
struct Batches<'a> {
    senders: &'a Senders,
    destinations: &'a [Arc<Destination>],
    waiting: Vec<(Vec<RawDocumentBuf>, usize)>,
    documents_max: usize,
}

impl<'a> Batches<'a> {
    fn new(
        senders: &'a Senders,
        destinations: &'a [Arc<Destination>],
        dump: &RestoreOptions,
    ) -> Self {
        Batches {
            senders,
            destinations,
            documents_max: dump.batch_size as usize,
            waiting: destinations.iter().map(|_| Default::default()).collect(),
        }
    }

    fn push(&mut self, target: usize, document: RawDocumentBuf) -> Result<(), TransferError> {
        let (documents, bytes) = &mut self.waiting[target];
        *bytes += document.as_bytes().len();
        documents.push(document);
        match documents.len() >= self.documents_max || *bytes >= BATCH_BYTES_MAX {
            true => self.flush(target),
            false => Ok(()),
        }
    }

    fn flush(&mut self, target: usize) -> Result<(), TransferError> {
        let (documents, _) = std::mem::take(&mut self.waiting[target]);
        match documents.is_empty() {
            true => Ok(()),
            false => self.senders.send(&self.destinations[target], documents),
        }
    }
}
