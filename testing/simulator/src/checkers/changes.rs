//! What members tell of changes: of each entry the same, once, in the order of the log. At every machine somebody reads on from
//! where he was, also when its process was started again or sent the whole state: as a client does with nothing but his token. In
//! the end the changes alone make the documents that are there, and their natural order.
//!
//! History that a member has fetched is compared too, and consumers of change streams must have
//! received exactly these changes.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use node::{ChangeBatch, HistoryError};

use state_machine::{Change, ChangeKind, ChangedEntry, Layout, Namespace, Snapshot};

use crate::machine::{Machine, SimulatedNode};
use crate::view::{CheckResult, Checker, Consumed, WorldView};
use crate::workload::DATABASE;

/// Entries that a watcher lets pass before he looks again.
const STRIDE: u64 = 16;
const BATCH_BYTES: usize = 64 << 10;

/// The `_id`s of a collection, each with the position of its insert among all changes.
type Inserts = BTreeMap<Vec<u8>, usize>;

/// The checker.
#[derive(Default)]
pub(super) struct Changes {
    /// What each entry has changed, and which machine told it first.
    told: BTreeMap<u64, (ChangedEntry, usize)>,
    /// Nothing is missing in `told` up to this index.
    complete: u64,
    /// Up to where the watcher at each machine has seen everything.
    seen: BTreeMap<usize, u64>,
    /// Where each machine's history started when it was last read.
    since: BTreeMap<usize, u64>,
}

impl Checker for Changes {
    fn needs_equal_states(&self) -> bool {
        true
    }

    fn stepped(&mut self, view: &WorldView<'_>, machine: usize) -> CheckResult {
        let Some(node) = view.machines[machine].data_node() else {
            return Ok(());
        };
        let seen = self.seen.get(&machine).copied().unwrap_or_default();
        match node.indices().applied < seen + STRIDE {
            true => Ok(()),
            false => self.read(node, machine),
        }
    }

    fn at_rest(&mut self, view: &WorldView<'_>) -> CheckResult {
        for machine in view.machines {
            if let Some(node) = machine.data_node() {
                self.read(node, machine.index)?;
            }
        }
        self.check_times()?;
        let mut running = view.machines.iter().filter_map(Machine::data_node);
        match running.next() {
            Some(node) => self.rebuild(&node.reader().snapshot()),
            None => Ok(()),
        }
    }

    fn consumed(&mut self, stream: &Consumed) -> CheckResult {
        let is_watched = |change: &&Change| {
            change.namespace.database == DATABASE
                && (stream.collection).is_none_or(|it| it == change.namespace.collection)
        };
        let mut events = stream.events.iter();
        for (index, (changed, _)) in self.told.range(stream.start..) {
            if *index > self.complete {
                return Ok(());
            }
            let changes = changed.changes.iter().filter(is_watched);
            for expected in changes.filter_map(|change| expected_event(*index, change)) {
                let event = events.next();
                if event.is_none() && *index > stream.complete {
                    return Ok(());
                }
                let received = event.and_then(|event| received_event(event));
                if received.as_ref() != Some(&expected) {
                    let start = stream.start;
                    return Err(format!(
                        "a change stream from entry {start} delivers {received:?} in place of {expected:?}"
                    ));
                }
            }
        }
        match events.next().map(|event| received_event(event)) {
            Some(extra) if extra.is_none_or(|it| it.index <= self.complete) => Err(format!(
                "a change stream delivers {extra:?} after the last change"
            )),
            _ => Ok(()),
        }
    }
}

/// What identifies a change event.
#[derive(Clone, Copy, Debug, PartialEq)]
struct EventKey<'a> {
    index: u64,
    operation: &'a str,
    collection: &'a str,
    id: RawBsonRef<'a>,
}

/// `None` for changes of the catalog, which the consumers do not ask for.
fn expected_event(index: u64, change: &Change) -> Option<EventKey<'_>> {
    let (operation, id) = match &change.kind {
        ChangeKind::Insert { document } => ("insert", document.get("_id").ok()??),
        ChangeKind::Replace { document, .. } => ("replace", document.get("_id").ok()??),
        ChangeKind::Update { id, .. } => ("update", id.as_raw_bson_ref()),
        ChangeKind::Delete { id, .. } => ("delete", id.as_raw_bson_ref()),
        _ => return None,
    };
    Some(EventKey {
        index,
        operation,
        collection: &change.namespace.collection,
        id,
    })
}

fn received_event(event: &RawDocument) -> Option<EventKey<'_>> {
    Some(EventKey {
        index: database::change_streams::log_index_of(event.get_document("_id").ok()?)?,
        operation: event.get_str("operationType").ok()?,
        collection: event.get_document("ns").ok()?.get_str("coll").ok()?,
        id: event.get_document("documentKey").ok()?.get("_id").ok()??,
    })
}

impl Changes {
    /// Lets the watcher at this machine catch up.
    fn read(&mut self, node: &SimulatedNode, machine: usize) -> CheckResult {
        let since = node.change_history().since;
        if self.since.insert(machine, since) > Some(since) {
            // A backfill has completed.
            self.seen.insert(machine, since);
        }
        loop {
            let seen = *self.seen.entry(machine).or_default();
            let until = match node.changes_after(seen, BATCH_BYTES) {
                Ok(batch) if batch.until > seen => {
                    self.compare(&batch, seen, machine)?;
                    batch.until
                }
                // It says that something is missing, which others can tell.
                Err(HistoryError::Lost { since }) if since > seen => since,
                _ => return Ok(()),
            };
            self.seen.insert(machine, until);
        }
    }

    fn compare(&mut self, batch: &ChangeBatch, seen: u64, machine: usize) -> CheckResult {
        let mut told_here = BTreeSet::new();
        for (index, record) in &batch.records {
            let changed = ChangedEntry::decode(record);
            let changed = changed.map_err(|error| format!("entry {index}: {error}"))?;
            if !told_here.insert(*index) || *index <= seen || *index > batch.until {
                return Err(format!("machine {machine} tells entry {index} out of turn"));
            }
            match self.told.get(index) {
                Some((first, who)) if !are_same(first, &changed) => {
                    return Err(format!(
                        "of entry {index} machine {who} tells {first:?}, and machine {machine} {changed:?}"
                    ));
                }
                Some(_) => {}
                None if *index <= self.complete => {
                    return Err(format!(
                        "machine {machine} tells {changed:?} of entry {index}, and others nothing"
                    ));
                }
                None => drop(self.told.insert(*index, (changed, machine))),
            }
        }
        let known = self
            .told
            .range(seen + 1..=batch.until.min(self.complete).max(seen + 1));
        for (index, (changed, who)) in known {
            if *index <= self.complete && !told_here.contains(index) {
                return Err(format!(
                    "machine {machine} tells nothing of entry {index}, and machine {who} {changed:?}"
                ));
            }
        }
        if seen <= self.complete {
            self.complete = self.complete.max(batch.until);
        }
        Ok(())
    }

    /// Cluster times increase, and each record names the time of the one before it.
    fn check_times(&self) -> CheckResult {
        let mut last = None;
        for (index, (changed, _)) in self.told.range(..=self.complete) {
            let follows = match changed.times {
                Some(times) => {
                    last.is_none_or(|last| last == times.previous) && times.previous < times.at(0)
                }
                None => last.is_none(),
            };
            if !follows {
                let times = changed.times;
                return Err(format!("entry {index} has {times:?} after {last:?}"));
            }
            last = changed.times.map(|times| times.last());
        }
        Ok(())
    }

    /// Whether all changes, one after the other, come to the documents of this state.
    fn rebuild(&self, snapshot: &Snapshot) -> CheckResult {
        if self.complete < snapshot.as_of() {
            return Ok(());
        }
        let mut all: BTreeMap<Namespace, Inserts> = BTreeMap::new();
        let mut position = 0;
        for (index, (changed, _)) in self.told.range(..=snapshot.as_of()) {
            for change in &changed.changes {
                position += 1;
                let done = apply(&mut all, change, position);
                done.map_err(|what| format!("entry {index} is told to {what}: {change:?}"))?;
            }
        }
        for collection in snapshot.catalog().collections().filter(|it| !it.is_view()) {
            let mut there = Vec::new();
            for entry in snapshot.scan(collection.id) {
                // The storage failed: the process is about to end.
                let Ok((_, document)) = entry else {
                    return Ok(());
                };
                let document = RawDocument::from_bytes(&document[..]);
                there.push(id_of(document.map_err(|error| error.to_string())?)?);
            }
            let told = all.remove(&collection.namespace).unwrap_or_default();
            if !told.keys().eq(BTreeSet::from_iter(&there)) || told.len() != there.len() {
                return Err(format!(
                    "{} has {} documents, and its changes come to {}",
                    collection.namespace,
                    there.len(),
                    told.len()
                ));
            }
            let positions: Vec<usize> = there.iter().map(|id| told[id]).collect();
            if collection.layout != Layout::Clustered && !positions.is_sorted() {
                return Err(format!(
                    "{} is not in the order of its insert events: {positions:?}",
                    collection.namespace
                ));
            }
        }
        Ok(())
    }
}

/// All but the planning time: of a command that does not say it, a member that was just started knows none.
fn are_same(one: &ChangedEntry, other: &ChangedEntry) -> bool {
    one.times == other.times && one.transaction == other.transaction && one.changes == other.changes
}

fn key(id: RawBsonRef<'_>) -> Vec<u8> {
    let mut key = RawDocumentBuf::new();
    key.append(bson::raw::cstr!("_id"), id);
    key.into_bytes()
}

fn id_of(document: &RawDocument) -> Result<Vec<u8>, String> {
    match document.get("_id") {
        Ok(Some(id)) => Ok(key(id)),
        other => Err(format!("{document:?} has no _id: {other:?}")),
    }
}

/// Follows one change in the `_id`s of each collection.
fn apply(
    all: &mut BTreeMap<Namespace, Inserts>,
    change: &Change,
    position: usize,
) -> Result<(), String> {
    let there = all.entry(change.namespace.clone()).or_default();
    let is_right = match &change.kind {
        ChangeKind::Insert { document } => there.insert(id_of(document)?, position).is_none(),
        ChangeKind::Replace { document, .. } => there.contains_key(&id_of(document)?),
        ChangeKind::Update { id, .. } => there.contains_key(&key(id.as_raw_bson_ref())),
        ChangeKind::Delete { id, .. } => there.remove(&key(id.as_raw_bson_ref())).is_some(),
        ChangeKind::Drop => {
            all.remove(&change.namespace);
            true
        }
        ChangeKind::Rename { to, .. } => {
            let moved = std::mem::take(there);
            all.insert(to.clone(), moved);
            true
        }
        _ => true,
    };
    match is_right {
        true => Ok(()),
        false => Err("change what is not there, or put in what is".to_owned()),
    }
}
