//! Natural order: a scan, and an index among equal keys, return a document after all those whose
//! inserts were acknowledged before its own began, and after earlier ones of the same job. Updates
//! do not move a document, also in a transaction and under a unique index; a reinserted one is new.
//!
//! A client cannot tell that a collection is clustered because of the cluster's feature level, so a
//! run may instead return `_id` order throughout. The `changes` checker knows the layout.

use std::collections::BTreeMap;

use bson::{RawDocumentBuf, doc};
use state_machine::Namespace;

use super::documents::{create_index, delete, insert, namespace, number, read, update};
use super::lists::transaction;
use super::{Activity, Answer, Change, Job, Request};
use crate::history::Outcome;
use crate::random::Random;

const COLLECTION: &str = "arrivals";
/// Values of the indexed field `group`.
const GROUPS: u64 = 2;

pub(super) struct InsertionOrder {
    ids: u64,
    /// By job number.
    jobs: Vec<Span>,
    /// The last number drawn. Each is used once, for a unique `key` or as an insert's `serial`.
    serial: i64,
    outcomes: [usize; 3],
    /// The first read that was not in insertion order.
    disorder: Option<String>,
    is_in_id_order: bool,
}

/// When a job ran, in the orders of [`Activity`].
struct Span {
    began: u64,
    /// `None` while it may still take effect.
    acknowledged: Option<u64>,
}

/// What a document says about its insert.
#[derive(Clone, Copy, Debug)]
struct Arrival {
    id: i64,
    job: usize,
    serial: i64,
}

impl InsertionOrder {
    pub(super) fn new(random: &mut Random) -> InsertionOrder {
        InsertionOrder {
            ids: random.within(6..40),
            jobs: Vec::new(),
            serial: 0,
            outcomes: [0; 3],
            disorder: None,
            is_in_id_order: true,
        }
    }

    fn job(&mut self, request: Request, began: u64) -> Job {
        let number = self.jobs.len() as u64;
        self.jobs.push(Span {
            began,
            acknowledged: None,
        });
        Job {
            number,
            stamped: matches!(request, Request::Write { .. }),
            request,
        }
    }

    /// The fields of a document that the next job inserts, except `_id`.
    fn fields(&mut self, random: &mut Random) -> bson::Document {
        self.serial += 1;
        let (job, group) = (self.jobs.len() as i64, random.below(GROUPS) as i64);
        doc! { "job": job, "serial": self.serial, "key": self.serial, "group": group }
    }

    fn insert(&mut self, ids: &[i64], random: &mut Random) -> Request {
        let documents = ids.iter().map(|id| {
            let mut document = doc! { "_id": id };
            document.extend(self.fields(random));
            document
        });
        insert(namespace(COLLECTION), documents)
    }

    fn statement(&mut self, random: &mut Random) -> Request {
        let ids = [(); 3].map(|()| random.below(self.ids) as i64);
        let by_id = doc! { "_id": ids[0] };
        let group = random.below(GROUPS) as i64;
        match random.below(10) {
            0..=2 => self.insert(&ids[..=random.index(ids.len())], random),
            3 => {
                let change = doc! { "$setOnInsert": self.fields(random) };
                write(Change::Update(vec![update(&by_id, &change, true)]))
            }
            4..=6 => {
                self.serial += 1;
                let change = doc! { "$set": { "key": self.serial, "group": group } };
                write(Change::Update(vec![update(&by_id, &change, false)]))
            }
            7 => write(Change::Delete(vec![delete(&by_id)])),
            8 => read(&namespace(COLLECTION), &doc! { "group": group }),
            _ => read(&namespace(COLLECTION), &doc! {}),
        }
    }

    fn check(&mut self, answer: &Answer) -> Result<(), String> {
        match answer {
            Answer::Documents(documents) => self.check_read(documents),
            Answer::Transaction { answers, .. } => answers.iter().try_for_each(|it| self.check(it)),
            _ => Ok(()),
        }
    }

    fn check_read(&mut self, documents: &[RawDocumentBuf]) -> Result<(), String> {
        let mut seen: BTreeMap<i64, Arrival> = BTreeMap::new();
        for document in documents {
            let later = Arrival {
                id: number(document, "_id")?,
                job: number(document, "job")? as usize,
                serial: number(document, "serial")?,
            };
            self.is_in_id_order &= seen.keys().all(|id| *id < later.id);
            if let Some(earlier) = seen.values().find(|it| self.must_precede(later, **it)) {
                let finding = format!("{earlier:?} is returned before the older {later:?}");
                self.disorder.get_or_insert(finding);
            }
            if seen.insert(later.id, later).is_some() {
                return Err(format!("_id {} is returned twice", later.id));
            }
        }
        self.judge()
    }

    fn must_precede(&self, first: Arrival, second: Arrival) -> bool {
        if first.job == second.job {
            return first.serial < second.serial;
        }
        let acknowledged = self.jobs[first.job].acknowledged;
        acknowledged.is_some_and(|order| order < self.jobs[second.job].began)
    }
}

fn write(change: Change) -> Request {
    let namespace = namespace(COLLECTION);
    Request::Write { namespace, change }
}

impl Activity for InsertionOrder {
    fn name(&self) -> &'static str {
        "insertion order"
    }

    fn collections(&self) -> Vec<Namespace> {
        vec![namespace(COLLECTION)]
    }

    fn setup(&mut self) -> Vec<Request> {
        let unique = doc! { "key": { "key": 1 }, "name": "key_1", "unique": true };
        let ties = doc! { "key": { "group": 1 }, "name": "group_1" };
        [unique, ties]
            .map(|it| create_index(COLLECTION, &it))
            .into()
    }

    fn next(&mut self, _: u32, random: &mut Random, order: u64) -> Option<Job> {
        if random.chance(2, 3) {
            let request = self.statement(random);
            return Some(self.job(request, order));
        }
        let mut statements = vec![self.statement(random)];
        if random.chance(1, 2) {
            let id = random.below(self.ids) as i64;
            statements.push(write(Change::Delete(vec![delete(&doc! { "_id": id })])));
            statements.push(self.insert(&[id], random));
        }
        statements.push(self.statement(random));
        let request = transaction(statements.into_iter(), false, random);
        Some(self.job(request, order))
    }

    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, order: u64) -> Result<(), String> {
        match outcome {
            Outcome::Done(answer) => {
                self.outcomes[0] += 1;
                // A delayed earlier attempt may still do what this one has failed to do.
                let failed = matches!(&answer, Answer::Written(it) if it.errors().next().is_some());
                self.jobs[job as usize].acknowledged = (!failed).then_some(order);
                return self.check(&answer);
            }
            Outcome::Failed => self.outcomes[1] += 1,
            Outcome::Unknown => self.outcomes[2] += 1,
        }
        Ok(())
    }

    fn closing(&mut self, order: u64) -> Vec<Job> {
        let groups = (0..GROUPS as i64).map(|group| doc! { "group": group });
        let filters = groups.chain([doc! {}]);
        filters
            .map(|filter| self.job(read(&namespace(COLLECTION), &filter), order))
            .collect()
    }

    fn judge(&self) -> Result<(), String> {
        match &self.disorder {
            Some(finding) if !self.is_in_id_order => Err(finding.clone()),
            _ => Ok(()),
        }
    }

    fn outcomes(&self) -> [usize; 3] {
        self.outcomes
    }
}
