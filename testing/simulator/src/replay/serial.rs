//! Replays a history: first the changes in log order, then the operations that changed nothing.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{AddAssign, Range};
use std::rc::Rc;
use std::slice;

use bson::Bson;

use super::deletes::{self, Mismatch, Quota};
use super::execution::Execution;
use super::history::{
    Action, Ddl, Event, EventKind, History, Modify, Mutation, Position, Record, Reply, Scope,
    Statement,
};
use super::model::{Id, Index, Query, State, parsed, raw};
use crate::history::Outcome;

/// How often a history reached each case, so that tests notice a workload that no longer does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    /// The count of a case.
    pub fn of(&self, case: &str) -> u64 {
        self.0.get(case).copied().unwrap_or(0)
    }

    pub(crate) fn note(&mut self, case: &'static str, is_reached: bool) {
        *self.0.entry(case).or_default() += u64::from(is_reached);
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Coverage) {
        for (case, count) in other.0 {
            *self.0.entry(case).or_default() += count;
        }
    }
}

/// Checks the rules of the [module](super). An error describes the first violation.
pub fn check(history: &History) -> Result<Coverage, String> {
    let mut replay = Replay::new(history);
    let is_same_commit = |one: &Event, next: &Event| {
        one.transaction.is_some() && one.transaction == next.transaction
    };
    for events in history.events.chunk_by(is_same_commit) {
        let position = events[events.len() - 1].position;
        let state = replay.commit(position, events);
        let state = state.map_err(|why| format!("at position {}: {why}", position.0))?;
        replay.states.push((position, state));
        replay.narrow_bulk(events[0].marker);
    }
    replay.check_deletes()?;
    replay.check_bulks()?;
    for record in &history.records {
        let checked = replay.check_replies(record);
        checked.map_err(|why| format!("{why}: {record}"))?;
    }
    replay.check_final_state()?;
    Ok(replay.coverage())
}

struct Replay<'a> {
    history: &'a History,
    records: BTreeMap<i64, &'a Record>,
    /// The deletes outside transactions.
    deletes: Vec<&'a Record>,
    requested: Vec<(String, Rc<Index>)>,
    /// The state after each commit so far, starting with the empty one.
    states: Vec<(Position, State)>,
    /// The part of `states` that the other statements of its bulk leave to an operation.
    bulk_windows: BTreeMap<i64, Range<usize>>,
    /// The changes of each operation, except `deletions`.
    changes: BTreeMap<i64, Vec<&'a Event>>,
    /// The deletions outside transactions, with their possible authors.
    deletions: Vec<(&'a Event, Vec<i64>)>,
}

/// The statement of an operation outside a transaction.
fn single(record: &Record) -> Option<&Statement> {
    let operation = &record.operation;
    (operation.statements.first()).filter(|_| !operation.is_transaction)
}

fn single_modify(record: &Record) -> Option<&Modify> {
    match &single(record)?.action {
        Action::Modify(modify) => Some(modify),
        _ => None,
    }
}

fn may_take_effect(record: &Record, position: Position) -> bool {
    record.after < position
        && match record.outcome {
            Outcome::Done(()) => position <= record.until,
            Outcome::Unknown => true,
            Outcome::Failed => false,
        }
}

impl<'a> Replay<'a> {
    fn new(history: &'a History) -> Replay<'a> {
        let records = history.records.iter();
        let requested = records.clone().filter_map(single).filter_map(|statement| {
            let Action::Ddl(Ddl::CreateIndex(spec)) = &statement.action else {
                return None;
            };
            Some((statement.collection.clone(), Rc::new(Index::new(spec))))
        });
        let is_delete =
            |it: &&Record| single_modify(it).is_some_and(|it| it.mutation == Mutation::Delete);
        Replay {
            history,
            requested: requested.collect(),
            deletes: records.clone().filter(is_delete).collect(),
            records: records.map(|it| (it.operation.number, it)).collect(),
            states: vec![Default::default()],
            bulk_windows: BTreeMap::new(),
            changes: BTreeMap::new(),
            deletions: Vec::new(),
        }
    }

    fn latest(&self) -> &State {
        &self.states[self.states.len() - 1].1
    }

    /// The states so far that an operation may have seen; at least one.
    fn window(&self, record: &Record) -> impl Iterator<Item = &State> {
        let until = match record.outcome {
            Outcome::Unknown => Position(u64::MAX),
            Outcome::Done(()) | Outcome::Failed => record.until.max(record.after),
        };
        let count = |end: Position| self.states.partition_point(|(at, _)| *at <= end);
        let (mut start, mut end) = (count(record.after) - 1, count(until));
        // The bounds are empty only if the bulk is out of order, which `check_bulks` reports.
        if let Some(bounds) = self.bulk_windows.get(&record.operation.number)
            && start.max(bounds.start) < end.min(bounds.end)
        {
            (start, end) = (start.max(bounds.start), end.min(bounds.end));
        }
        self.states[start..end].iter().map(|(_, state)| state)
    }

    /// The later statements of a bulk see the latest change, which has this marker, and the earlier
    /// ones do not.
    fn narrow_bulk(&mut self, marker: Option<i64>) {
        let Some(marker) = marker else { return };
        let latest = self.states.len() - 1;
        let bulk = self.history.bulks.iter().find(|it| it.contains(&marker));
        for &number in bulk.into_iter().flatten() {
            let bounds = self.bulk_windows.entry(number).or_insert(0..usize::MAX);
            match number.cmp(&marker) {
                Ordering::Less => bounds.end = bounds.end.min(latest),
                Ordering::Equal => {}
                Ordering::Greater => bounds.start = latest,
            }
        }
    }

    fn execution<'b>(
        &'b self,
        record: &Record,
        state: &State,
        events: Option<&'b [Event]>,
    ) -> Execution<'b> {
        // The search and the insert of an unsorted upsert are two steps, as in MongoDB.
        let upsert = single_modify(record).filter(|it| it.is_upsert() && it.sort.is_none());
        let updates =
            matches!(events, Some([first, ..]) if matches!(first.kind, EventKind::Update(_)));
        let has_missed = upsert.filter(|_| !updates).is_some_and(|upsert| {
            let query = Query::new(&upsert.filter, None);
            let name = &record.operation.statements[0].collection;
            (self.window(record)).any(|it| it.collection(name).matches(&query).is_empty())
        });
        let all = &self.history.events;
        let later = &all[all.partition_point(|it| it.position <= record.after)..];
        let end = events
            .and_then(<[Event]>::last)
            .map_or(record.until, |it| it.position);
        let during = later
            .iter()
            .take_while(|it| record.operation.is_transaction && it.position <= end);
        let new_indexes = during.filter_map(|event| match &event.kind {
            EventKind::CreateIndex(name) => Some(name.as_str()),
            _ => None,
        });
        Execution {
            new_indexes: new_indexes.collect(),
            state: state.clone(),
            events,
            requested: &self.requested,
            has_missed,
        }
    }

    /// The state after a transaction's events, or after one other event.
    fn commit(&mut self, position: Position, events: &'a [Event]) -> Result<State, String> {
        let first = &events[0];
        if position < self.states[self.states.len() - 1].0 {
            return Err(format!("{first:?} is out of order"));
        }
        match &first.kind {
            _ if first.transaction.is_some() => {}
            EventKind::Insert(_) | EventKind::Update(_) => {}
            EventKind::Delete(_) => return self.deletion(first),
            _ => return self.catalog_change(first),
        }
        let marker = events.iter().rev().find_map(|event| event.marker);
        let Some(&record) = marker.and_then(|number| self.records.get(&number)) else {
            return Err(format!("no operation causes {first:?}"));
        };
        let state = self.execute(record, position, events);
        let state = state.map_err(|why| format!("{why}: {record}"))?;
        let changes = self.changes.entry(record.operation.number).or_default();
        changes.extend(events);
        Ok(state)
    }

    /// Executes an operation on the latest state, where it must cause these events.
    fn execute(
        &self,
        record: &Record,
        position: Position,
        events: &[Event],
    ) -> Result<State, String> {
        let (operation, first) = (&record.operation, &events[0]);
        if !may_take_effect(record, position) {
            return Err("an operation takes effect that has failed, or is not running".to_owned());
        }
        let is_whole = record.replies.len() == operation.statements.len();
        if operation.is_transaction != first.transaction.is_some()
            || operation.is_transaction && !is_whole
        {
            return Err("a transaction is not atomic".to_owned());
        }
        let execution = self.execution(record, self.latest(), Some(events));
        let is_many = single_modify(record).is_some_and(|it| it.scope == Scope::Many);
        let state = match (single(record), &first.kind) {
            (Some(statement), EventKind::Update(id) | EventKind::Delete(id)) if is_many => {
                execution.run_part(statement, id)
            }
            (Some(statement), EventKind::Insert(id)) if single_modify(record).is_none() => {
                execution.run_part(statement, id)
            }
            _ if self.changes.contains_key(&operation.number) => {
                return Err("an operation takes effect twice".to_owned());
            }
            _ => execution.run(&operation.statements, &record.replies),
        };
        let state = state.map_err(|why| format!("serial execution differs ({why})"))?;
        for event in events.iter().filter(|_| operation.is_transaction) {
            if let EventKind::Insert(id) | EventKind::Update(id) = &event.kind {
                let collection = state.collection(&event.collection);
                collection.check_unique(Id::new(id)?, &[])?;
            }
        }
        Ok(state)
    }

    fn deletion(&mut self, event: &'a Event) -> Result<State, String> {
        let (mut state, mut authors, mut reasons) = (None, Vec::new(), String::new());
        let running = self.deletes.iter().filter(|record| {
            may_take_effect(record, event.position)
                && record.operation.statements[0].collection == event.collection
        });
        for record in running {
            match self.execute(record, event.position, slice::from_ref(event)) {
                Ok(after) => {
                    state = Some(after);
                    authors.push(record.operation.number);
                }
                Err(why) => reasons += &format!("\n{why}: {record}"),
            }
        }
        self.deletions.push((event, authors));
        state.ok_or_else(|| format!("no operation causes {event:?}{reasons}"))
    }

    fn catalog_change(&self, event: &Event) -> Result<State, String> {
        let (mut state, name) = (self.latest().clone(), &event.collection);
        let is_requested = |ddl: Ddl| {
            let action = Action::Ddl(ddl);
            self.history.records.iter().any(|record| {
                single(record).is_some_and(|it| it.action == action && it.collection == *name)
                    && may_take_effect(record, event.position)
            })
        };
        let requested_index = |index: &str| self.requested.iter().find(|(_, it)| it.name == index);
        match &event.kind {
            EventKind::Drop if is_requested(Ddl::Drop) => state.remove(name),
            EventKind::Rename(to) if is_requested(Ddl::Rename(to.clone())) => {
                state.rename(name, to)
            }
            EventKind::DropIndex(index) => drop(state.collection_mut(name).indexes.remove(index)),
            EventKind::CreateIndex(index) if let Some((_, index)) = requested_index(index) => {
                let collection = state.collection_mut(name);
                collection.indexes.insert(index.name.clone(), index.clone());
                let mut ids = collection.rows.keys();
                ids.try_for_each(|id| collection.check_unique(*id, &[]))?;
            }
            _ => return Err(format!("no operation causes {event:?}")),
        }
        Ok(state)
    }

    fn check_deletes(&self) -> Result<(), String> {
        let quotas = self.deletes.iter().map(|record| {
            let is_many = single_modify(record).is_some_and(|it| it.scope == Scope::Many);
            let quota = match record.replies.first() {
                Some(Reply::Count(count)) => Quota::Exactly(*count as usize),
                Some(Reply::Image(image)) => Quota::Exactly(usize::from(image.is_some())),
                _ if is_many => Quota::AtMost(usize::MAX),
                _ => Quota::AtMost(1),
            };
            (record.operation.number, quota)
        });
        let authors: Vec<_> = self.deletions.iter().map(|(_, it)| it.clone()).collect();
        deletes::assign(&authors, &quotas.collect()).map_err(|mismatch| match mismatch {
            Mismatch::Overcounted(number) => format!(
                "the log has fewer deletions than reported: {}",
                self.records[&number]
            ),
            Mismatch::Uncounted(place) => {
                let (event, authors) = &self.deletions[place];
                format!("no reply counts {event:?}: {}", self.records[&authors[0]])
            }
        })
    }

    fn check_bulks(&self) -> Result<(), String> {
        for bulk in &self.history.bulks {
            let markers = self.history.events.iter().filter_map(|it| it.marker);
            let places = markers.filter_map(|marker| bulk.iter().position(|it| *it == marker));
            if !places.is_sorted() {
                let first = self.records[&bulk[0]];
                return Err(format!("an ordered bulk runs out of order: {first}"));
            }
        }
        Ok(())
    }

    /// Checks the replies that no commit has been compared with.
    fn check_replies(&self, record: &Record) -> Result<(), String> {
        let changes = self.changes.get(&record.operation.number);
        let changes = changes.map_or(&[][..], Vec::as_slice);
        let answered = &record.operation.statements[..record.replies.len()];
        let (Some(statement), Some(reply)) = (single(record), record.replies.first()) else {
            return match changes {
                [] => self.check_in_window(record, answered),
                _ => Ok(()),
            };
        };
        let name = &statement.collection;
        match (&statement.action, reply) {
            (Action::Ddl(ddl), _) => self.check_ddl(record, name, ddl, reply),
            (Action::Insert(documents), _) => {
                let ids = documents.iter().filter_map(|it| it.get("_id").cloned());
                let expected = ids.map(EventKind::Insert).take(changes.len());
                let is_prefix = expected.eq(changes.iter().map(|it| it.kind.clone()));
                match documents.get(changes.len()) {
                    None if is_prefix && !reply.is_error() => Ok(()),
                    Some(next) if is_prefix && reply.is_error() => {
                        let rest = Statement {
                            collection: name.clone(),
                            action: Action::Insert(vec![next.clone()]),
                        };
                        self.check_in_window(record, &[rest])
                    }
                    _ => Err(format!("the log has {} of its inserts", changes.len())),
                }
            }
            (Action::Modify(modify), _) if modify.scope == Scope::Many => {
                self.check_many(record, modify, changes)
            }
            // `check_deletes` has found its deletion.
            (Action::Modify(modify), Reply::Count(1) | Reply::Image(Some(_)))
                if modify.mutation == Mutation::Delete =>
            {
                Ok(())
            }
            _ if changes.is_empty() => self.check_in_window(record, answered),
            _ => Ok(()),
        }
    }

    /// Looks for a state in which statements give their replies without a change in the log.
    fn check_in_window(&self, record: &Record, statements: &[Statement]) -> Result<(), String> {
        let events = (record.outcome == Outcome::Done(())).then_some(&[][..]);
        let mut reasons = BTreeSet::new();
        for state in self.window(record) {
            let execution = self.execution(record, state, events);
            match execution.run(statements, &record.replies) {
                Ok(_) => return Ok(()),
                Err(why) => reasons.insert(why),
            };
        }
        let reasons = Vec::from_iter(reasons).join("; ");
        Err(format!(
            "no state of its window gives the replies ({reasons})"
        ))
    }

    /// Checks the reply of a multi-document write outside a transaction.
    fn check_many(
        &self,
        record: &Record,
        modify: &Modify,
        changes: &[&Event],
    ) -> Result<(), String> {
        let statements = &record.operation.statements;
        let name = &statements[0].collection;
        let count = changes.len() as u64;
        let is_counted = match (&record.replies[0], changes) {
            (Reply::Rejected(_), _) if self.is_replaced_during(record, name) => return Ok(()),
            (Reply::Rejected(_) | Reply::DuplicateKey, _) => {
                return self.check_in_window(record, statements);
            }
            // The upsert was compared at its commit.
            (_, [only]) if matches!(only.kind, EventKind::Insert(_)) => true,
            (
                Reply::Updated {
                    matched,
                    modified,
                    upserted: None,
                },
                _,
            ) => *matched == count && *modified == count && (count > 0 || !modify.is_upsert()),
            (reply, _) => matches!(reply, Reply::Count(_)),
        };
        let ids: BTreeSet<String> = changes.iter().map(|it| format!("{:?}", it.kind)).collect();
        if !is_counted || ids.len() < changes.len() {
            let distinct = ids.len();
            return Err(format!(
                "the log has {count} changes of {distinct} documents"
            ));
        }
        let query = Query::new(&modify.filter, None);
        let mut window = self.window(record).map(|state| state.collection(name));
        let mut missed = window.next().map(|it| it.rows.clone()).unwrap_or_default();
        missed.retain(|_, row| query.matches(row));
        for later in window {
            missed.retain(|id, row| later.rows.get(id).is_some_and(|it| Rc::ptr_eq(it, row)));
        }
        match missed.values().next() {
            Some(row) => Err(format!("it misses {}", parsed(row))),
            None => Ok(()),
        }
    }

    /// Whether the collection or one of its indexes went away in the window, which may interrupt a
    /// multi-document write.
    fn is_replaced_during(&self, record: &Record, name: &str) -> bool {
        let events = self.history.events.iter();
        let mut during = events.filter(|it| may_take_effect(record, it.position));
        during.any(|event| match &event.kind {
            EventKind::Drop | EventKind::DropIndex(_) => event.collection == *name,
            EventKind::Rename(to) => event.collection == *name || to == name,
            _ => false,
        })
    }

    /// An acknowledged DDL statement is in effect in some state of its window.
    fn check_ddl(
        &self,
        record: &Record,
        name: &str,
        ddl: &Ddl,
        reply: &Reply,
    ) -> Result<(), String> {
        let is_in_effect = |state: &State| {
            let collection = state.collection(name);
            match ddl {
                Ddl::Create { .. } => true,
                Ddl::DropIndex(index) => !collection.indexes.contains_key(index),
                Ddl::Drop | Ddl::Rename(_) => {
                    collection.rows.is_empty() && collection.indexes.is_empty()
                }
                // The build follows a renamed collection.
                Ddl::CreateIndex(spec) => state.collections().any(|(current, it)| {
                    (current == name || it.former_names.contains(name))
                        && it.indexes.contains_key(&Index::new(spec).name)
                }),
            }
        };
        match reply.is_error() || self.window(record).any(is_in_effect) {
            true => Ok(()),
            false => Err("an acknowledged DDL statement has no effect".to_owned()),
        }
    }

    fn check_final_state(&self) -> Result<(), String> {
        let modelled = self.latest().collections().map(|(name, _)| name);
        for name in modelled.chain(self.history.documents.keys()) {
            let mut expected = self.latest().collection(name).rows.clone();
            for document in self.history.documents.get(name).into_iter().flatten() {
                let row = raw(document);
                let own = expected.remove(&Id::of(&row)?);
                if own.as_deref() != Some(&row) {
                    let own = own.map_or(Bson::Null, |it| parsed(&it).into());
                    return Err(format!("in the end {name} has {document} instead of {own}"));
                }
            }
            if let Some(row) = expected.values().next() {
                return Err(format!("in the end {name} lacks {}", parsed(row)));
            }
        }
        Ok(())
    }

    fn coverage(&self) -> Coverage {
        let mut coverage = Coverage::default();
        for record in &self.history.records {
            let operation = &record.operation;
            let changes = self.changes.get(&operation.number).map_or(0, Vec::len);
            let is_answered = record.replies.len() == operation.statements.len()
                && !record.replies.iter().any(Reply::is_error);
            let is_unknown = record.outcome == Outcome::Unknown;
            coverage.note("unknown outcomes", is_unknown);
            coverage.note("unknown outcomes with an effect", is_unknown && changes > 0);
            let is_duplicate = record.replies.contains(&Reply::DuplicateKey);
            coverage.note("duplicate keys", is_duplicate);
            if operation.is_transaction {
                coverage.note("commits", changes > 0);
                let is_failed = record.outcome == Outcome::Failed;
                coverage.note("conflicts at commit", is_answered && is_failed);
            }
            if let Some(modify) = single_modify(record) {
                coverage.note("sorted writes", modify.sort.is_some() && changes > 0);
                coverage.note("upserts", modify.is_upsert() && changes > 0);
                coverage.note("multi-document updates", changes > 1);
            }
        }
        for event in &self.history.events {
            let kind = &event.kind;
            coverage.note("indexes built", matches!(kind, EventKind::CreateIndex(_)));
            coverage.note("indexes dropped", matches!(kind, EventKind::DropIndex(_)));
            coverage.note("drops", matches!(kind, EventKind::Drop));
            coverage.note("renames", matches!(kind, EventKind::Rename(_)));
        }
        for bulk in &self.history.bulks {
            let writers = bulk.iter().filter(|it| self.changes.contains_key(it));
            coverage.note("bulks with several changes", writers.count() > 1);
        }
        coverage.0.insert("deletions", self.deletions.len() as u64);
        coverage
    }
}
