//! Timestamps that the leader fills in. They are unique, and greater than those of every write that
//! was acknowledged before their own write began, whatever the members' wall clocks show.
//!
//! Each job writes a document of its own, and the final state is judged.

use std::collections::BTreeMap;

use bson::{Document, Timestamp, doc};
use state_machine::{FEATURE_LEVEL_TIMING, Namespace};

use super::documents::{documents, insert, namespace, number, read, update};
use super::{Activity, Answer, Change, Job, Request, TransactionRequest};
use crate::history::{History, OperationId, Outcome};
use crate::machine::SimulatedNode;
use crate::random::Random;

const COLLECTION: &str = "timestamps";
const CLOSING_JOB: u64 = u64::MAX;
/// Many per document, so that the timestamps outrun the cluster time's one increment per change.
const FIELDS: u32 = 16;
const EMPTY: Timestamp = Timestamp {
    time: 0,
    increment: 0,
};

#[derive(Default)]
pub(super) struct Timestamps {
    /// Whether the cluster has reached the feature level of the guarantee.
    is_promised: bool,
    history: History<(), (), ()>,
    running: BTreeMap<u64, OperationId>,
    /// The timestamps of the final state, each with the job that wrote it.
    stored: BTreeMap<Timestamp, usize>,
}

impl Activity for Timestamps {
    fn name(&self) -> &'static str {
        COLLECTION
    }

    fn collections(&self) -> Vec<Namespace> {
        vec![namespace(COLLECTION)]
    }

    fn setup(&mut self) -> Vec<Request> {
        Vec::new()
    }

    fn observe(&mut self, node: &SimulatedNode) -> Result<(), String> {
        let status = node.status();
        // The level can still fall while the cluster is being formed.
        if status.writable && status.settled {
            self.is_promised = status.feature_level >= FEATURE_LEVEL_TIMING;
        }
        Ok(())
    }

    fn next(&mut self, client: u32, random: &mut Random, order: u64) -> Option<Job> {
        if !self.is_promised {
            return None;
        }
        let begun = self.history.invoke(client, (), (), order);
        let number = begun.index() as u64;
        self.running.insert(number, begun);
        let mut request = write(number as i64, random);
        let stamped = random.chance(3, 4);
        if !stamped {
            request = Request::Transaction(TransactionRequest {
                statements: vec![request],
                is_strict: false,
                commits: true,
                pauses_after: 1,
                pause: random.below(20_000),
                is_stubborn: false,
            });
        }
        Some(Job {
            number,
            request,
            stamped,
        })
    }

    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, order: u64) -> Result<(), String> {
        let outcome = match outcome {
            Outcome::Done(answer) if job == CLOSING_JOB => return self.collect(answer),
            Outcome::Done(Answer::Transaction {
                is_committed: false,
                ..
            })
            | Outcome::Failed => Outcome::Failed,
            Outcome::Done(_) => Outcome::Done(()),
            Outcome::Unknown => Outcome::Unknown,
        };
        let begun = self.running.remove(&job).expect("a job ends once");
        self.history.end(begun, outcome, order);
        Ok(())
    }

    fn closing(&mut self, _order: u64) -> Vec<Job> {
        vec![Job {
            number: CLOSING_JOB,
            request: read(&namespace(COLLECTION), &doc! {}),
            stamped: false,
        }]
    }

    fn judge(&self) -> Result<(), String> {
        // Among the jobs with smaller timestamps, the one that began last.
        let (mut invoked, mut later) = (0, 0);
        for (timestamp, job) in &self.stored {
            let (_, write) = &self.history.operations()[*job];
            if write.outcome == Outcome::Done(()) && write.returned < invoked {
                return Err(format!(
                    "write {job} has {timestamp}, and the later write {later} a smaller one"
                ));
            }
            (invoked, later) = (invoked, later).max((write.invoked, *job));
        }
        Ok(())
    }

    fn outcomes(&self) -> [usize; 3] {
        self.history.outcomes()
    }
}

impl Timestamps {
    fn collect(&mut self, answer: Answer) -> Result<(), String> {
        for document in documents(answer)? {
            let job = number(&document, "_id")? as usize;
            for field in fields() {
                let timestamp = document
                    .get_timestamp(&field)
                    .ok()
                    .filter(|it| *it != EMPTY);
                let timestamp =
                    timestamp.ok_or_else(|| format!("write {job} left {field} empty"))?;
                if let Some(other) = self.stored.insert(timestamp, job) {
                    return Err(format!("writes {other} and {job} both have {timestamp}"));
                }
            }
        }
        Ok(())
    }
}

fn fields() -> impl Iterator<Item = String> {
    (0..FIELDS).map(|number| format!("t{number}"))
}

/// An insert, a replacement or a `$currentDate` that creates the document `id`.
fn write(id: i64, random: &mut Random) -> Request {
    let (namespace, filter) = (namespace(COLLECTION), doc! { "_id": id });
    let mut empty = filter.clone();
    empty.extend(fields().map(|it| (it, EMPTY.into())));
    let change = match random.below(3) {
        0 => return insert(namespace, std::iter::once(empty)),
        1 => empty,
        _ => {
            let current = fields().map(|it| (it, doc! { "$type": "timestamp" }.into()));
            doc! { "$currentDate": current.collect::<Document>() }
        }
    };
    let change = Change::Update(vec![update(&filter, &change, true)]);
    Request::Write { namespace, change }
}
