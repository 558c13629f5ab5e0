//! Sorted claims on a priority queue: each must take the job that is first at its place in a serial
//! order, while other clients insert jobs and move them ahead.

use std::collections::BTreeMap;

use bson::{RawDocument, doc};
use state_machine::Namespace;
use writes::{FindAndModifyOperation, FindAndModifyRequest, StatementOutcome};

use super::documents::{
    create_index, documents, find_and_modify, namespace, number, raw, read, statement,
};
use super::{Activity, Answer, Change, Job, Request};
use crate::history::{History, OperationId, Outcome};
use crate::linearizability::{Model, check_history};
use crate::random::Random;

/// Ranks are drawn below this.
const RANKS: u64 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Call {
    /// Inserts the job, or moves it.
    Put {
        id: i64,
        rank: i64,
    },
    /// Adds 1 to the rank of the first job.
    Postpone,
    /// Removes the first job.
    Take,
    Read,
}

/// Ranks by `_id`.
type Jobs = BTreeMap<i64, i64>;

/// Each call returns the jobs that it has written, removed or read.
struct PriorityQueue;

impl Model for PriorityQueue {
    type State = Jobs;
    type Call = Call;
    type Return = Jobs;

    fn initial(&self) -> Jobs {
        Jobs::new()
    }

    fn step(&self, state: &Jobs, call: &Call, returned: Option<&Jobs>) -> Option<Jobs> {
        let first = state.iter().map(|(id, rank)| (*rank, *id)).min();
        let answer = match (*call, first) {
            (Call::Put { id, rank }, _) | (Call::Take, Some((rank, id))) => [(id, rank)].into(),
            (Call::Postpone, Some((rank, id))) => [(id, rank + 1)].into(),
            (Call::Postpone | Call::Take, None) => Jobs::new(),
            (Call::Read, _) => state.clone(),
        };
        let mut after = state.clone();
        match call {
            Call::Take => after.retain(|id, _| !answer.contains_key(id)),
            Call::Put { .. } | Call::Postpone => after.extend(&answer),
            Call::Read => {}
        }
        returned.is_none_or(|it| *it == answer).then_some(after)
    }

    fn only_observes(&self, call: &Call, returned: &Jobs) -> bool {
        *call == Call::Read || returned.is_empty()
    }
}

pub(super) struct Claims {
    ids: u64,
    is_indexed: bool,
    history: History<(), Call, Jobs>,
    running: BTreeMap<u64, (OperationId, Call)>,
}

impl Claims {
    pub(super) fn new(random: &mut Random) -> Claims {
        Claims {
            ids: random.within(2..8),
            is_indexed: random.chance(1, 2),
            history: History::default(),
            running: BTreeMap::new(),
        }
    }

    fn job(&mut self, client: u32, call: Call, order: u64) -> Job {
        let write = |request| Request::Write {
            namespace: namespace("claims"),
            change: Change::FindAndModify(request),
        };
        let postpone = || FindAndModifyRequest {
            sort: Some(raw(&doc! { "rank": 1, "_id": 1 })),
            ..find_and_modify(&doc! {}, &doc! { "$inc": { "rank": 1 } }, false)
        };
        let request = match call {
            Call::Put { id, rank } => {
                let change = doc! { "$set": { "rank": rank } };
                write(find_and_modify(&doc! { "_id": id }, &change, true))
            }
            Call::Postpone => write(postpone()),
            Call::Take => write(FindAndModifyRequest {
                operation: FindAndModifyOperation::Remove,
                ..postpone()
            }),
            Call::Read => read(&namespace("claims"), &doc! {}),
        };
        let begun = self.history.invoke(client, (), call, order);
        let number = self.history.operations().len() as u64;
        self.running.insert(number, (begun, call));
        Job {
            number,
            request,
            stamped: call != Call::Read,
        }
    }
}

impl Activity for Claims {
    fn name(&self) -> &'static str {
        "claims"
    }

    fn share(&self) -> usize {
        2
    }

    fn collections(&self) -> Vec<Namespace> {
        vec![namespace("claims")]
    }

    fn setup(&mut self) -> Vec<Request> {
        let spec = doc! { "key": { "rank": 1, "_id": 1 }, "name": "order" };
        let index = create_index("claims", &spec);
        self.is_indexed.then_some(index).into_iter().collect()
    }

    fn next(&mut self, client: u32, random: &mut Random, order: u64) -> Option<Job> {
        let call = match random.below(10) {
            0..=2 => Call::Put {
                id: random.below(self.ids) as i64,
                rank: random.below(RANKS) as i64,
            },
            3..=7 => Call::Postpone,
            8 => Call::Take,
            _ => Call::Read,
        };
        Some(self.job(client, call, order))
    }

    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, order: u64) -> Result<(), String> {
        let (begun, call) = self.running.remove(&job).expect("a job ends once");
        let outcome = match outcome {
            Outcome::Failed => Outcome::Failed,
            Outcome::Unknown => Outcome::Unknown,
            Outcome::Done(answer) => Outcome::Done(returned(call, answer)?),
        };
        self.history.end(begun, outcome, order);
        Ok(())
    }

    fn closing(&mut self, order: u64) -> Vec<Job> {
        vec![self.job(u32::MAX, Call::Read, order)]
    }

    fn judge(&self) -> Result<(), String> {
        check_history(&PriorityQueue, &self.history).map_err(|finding| finding.to_string())
    }

    fn outcomes(&self) -> [usize; 3] {
        self.history.outcomes()
    }
}

fn returned(call: Call, answer: Answer) -> Result<Jobs, String> {
    let found = match call {
        Call::Read => documents(answer)?,
        _ => match statement(answer)? {
            (StatementOutcome::Failed(error), _) => return Err(format!("{call:?}: {error}")),
            (_, image) => image.into_iter().collect(),
        },
    };
    let job = |job: &RawDocument| Ok((number(job, "_id")?, number(job, "rank")?));
    found.iter().map(|document| job(document)).collect()
}
