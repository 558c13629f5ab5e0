//! Increments of several documents at once, one of which differs between the members. Every
//! acknowledged increment of the others must remain. In half of the runs the writes are verified,
//! and so must that document's increments.

use std::collections::BTreeMap;

use bson::doc;
use state_machine::Namespace;

use super::documents::{documents, namespace, number, read, update};
use super::{Activity, Answer, Change, Job, Request};
use crate::history::Outcome;
use crate::random::Random;

/// The documents have the `_id`s below this, and exist before the clients start.
pub(crate) const DOCUMENTS: i64 = 5;
/// The `_id` of the document that differs.
pub(crate) const ALTERED: i64 = 2;

pub(crate) fn collection() -> Namespace {
    namespace("increments")
}

#[derive(Default)]
pub(super) struct Increments {
    /// The documents of each running job.
    running: BTreeMap<u64, Vec<i64>>,
    acknowledged: BTreeMap<i64, i64>,
    outcomes: [usize; 3],
    /// Chosen with the first job.
    is_verified: Option<bool>,
}

impl Activity for Increments {
    fn name(&self) -> &'static str {
        "increments"
    }

    fn collections(&self) -> Vec<Namespace> {
        vec![collection()]
    }

    fn setup(&mut self) -> Vec<Request> {
        Vec::new()
    }

    fn next(&mut self, _: u32, random: &mut Random, order: u64) -> Option<Job> {
        let increment = |filter| update(&filter, &doc! { "$inc": { "count": 1_i64 } }, false);
        let mut ids: Vec<i64> = (0..DOCUMENTS).collect();
        let multi = random.chance(1, 3);
        let statements = if multi {
            let mut all = increment(doc! {});
            all.multi = true;
            vec![all]
        } else {
            random.shuffle(&mut ids);
            ids.truncate(1 + random.index(3));
            ids.iter().map(|id| increment(doc! { "_id": id })).collect()
        };
        self.running.insert(order, ids);
        let (namespace, change) = (collection(), Change::Update(statements));
        let request = if *self.is_verified.get_or_insert_with(|| random.chance(1, 2)) {
            Request::VerifiedWrite { namespace, change }
        } else {
            Request::Write { namespace, change }
        };
        Some(Job {
            number: order,
            request,
            stamped: !multi,
        })
    }

    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, _: u64) -> Result<(), String> {
        match (outcome, self.running.remove(&job)) {
            (Outcome::Done(_), Some(ids)) => {
                self.outcomes[0] += 1;
                let is_verified = self.is_verified == Some(true);
                for id in ids.into_iter().filter(|id| is_verified || *id != ALTERED) {
                    *self.acknowledged.entry(id).or_default() += 1;
                }
            }
            (Outcome::Done(closing), None) => {
                for document in documents(closing)? {
                    let (id, count) = (number(&document, "_id")?, number(&document, "count")?);
                    if let Some(least) = self.acknowledged.remove(&id).filter(|it| count < *it) {
                        return Err(format!(
                            "document {id} keeps {count} of {least} acknowledged increments"
                        ));
                    }
                }
            }
            (Outcome::Failed, _) => self.outcomes[1] += 1,
            (Outcome::Unknown, _) => self.outcomes[2] += 1,
        }
        Ok(())
    }

    fn closing(&mut self, order: u64) -> Vec<Job> {
        vec![Job {
            number: order,
            request: read(&collection(), &doc! {}),
            stamped: false,
        }]
    }

    fn judge(&self) -> Result<(), String> {
        let missing = self.acknowledged.keys().next();
        missing.map_or(Ok(()), |id| Err(format!("document {id} is missing")))
    }

    fn outcomes(&self) -> [usize; 3] {
        self.outcomes
    }
}
