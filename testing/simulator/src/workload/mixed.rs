//! Clients that behave as drivers do, and do jobs of all activities by turns.

use std::collections::{BTreeMap, VecDeque};

use bson::oid::ObjectId;
use bson::{RawDocumentBuf, Timestamp};
use query::write::{Environment, Step, WritePlanner};
use query::{FindRequest, QueryError};
use state_machine::{Command, ReadableState, Reader, Reply, SessionStamp};

use super::client_transaction::{ClientTransaction, Next};
use super::{Activity, Answer, Request};
use crate::client::{ClientId, End, Kind, Member, Proceed, Workload};
use crate::history::Outcome;
use crate::random::Random;

/// How long a client tries one operation, in microseconds.
const OPERATION_TIMEOUT: u64 = 8_000_000;
/// From this feature level on, sorted writes are linearizable.
const CLAIMS_FEATURE_LEVEL: u32 = 7;

/// All activities, and the clients that do them.
pub struct Mixed {
    activities: Vec<Box<dyn Activity>>,
    /// Places of activities, each as often as its share says: an operation is of one of these.
    turns: Vec<usize>,
    clients: BTreeMap<ClientId, Client>,
    setup: VecDeque<Request>,
    /// Operations to begin yet.
    left: u32,
    /// Counts beginnings and ends of operations: the time of histories.
    order: u64,
    ids: u64,
    judged: bool,
}

#[derive(Default)]
struct Client {
    operation: Option<Operation>,
    txn_number: i64,
}

/// An operation, over all its attempts.
struct Operation {
    purpose: Purpose,
    request: Request,
    session: Option<SessionStamp>,
    give_up: u64,
    /// The next request waits until then.
    pause_until: u64,
    /// An earlier attempt may have happened.
    maybe_done: bool,
    /// The cluster's feature level is too low for it.
    is_withdrawn: bool,
    /// Of the present attempt.
    planner: Option<WritePlanner>,
    answer: Option<Answer>,
    /// Of a transaction, all requests so far.
    transaction: Option<ClientTransaction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Setup,
    Job { activity: usize, number: u64 },
}

impl Mixed {
    /// Activities of drawn sizes; clients begin about `operations` operations together.
    pub fn new(random: &mut Random, operations: u32) -> Mixed {
        Mixed::of(super::all(random), operations)
    }

    pub(super) fn of(mut activities: Vec<Box<dyn Activity>>, operations: u32) -> Mixed {
        let setup = activities.iter_mut().flat_map(|it| it.setup()).collect();
        let shares = activities.iter().map(|it| it.share()).enumerate();
        let turns = shares.flat_map(|(place, share)| std::iter::repeat_n(place, share));
        Mixed {
            turns: turns.collect(),
            activities,
            clients: BTreeMap::new(),
            setup,
            left: operations,
            order: 0,
            ids: 0,
            judged: false,
        }
    }

    /// Operations that ended done, failed and unknown.
    pub fn outcomes(&self) -> [usize; 3] {
        let mut sum = [0; 3];
        for activity in &self.activities {
            for (sum, count) in sum.iter_mut().zip(activity.outcomes()) {
                *sum += count;
            }
        }
        sum
    }

    /// A new operation for this client, if there is one.
    fn operation(&mut self, client: ClientId, random: &mut Random, now: u64) -> Option<Operation> {
        let busy = |it: &Client| it.operation.is_some();
        let (purpose, request, stamped) = if let Some(request) = self.setup.front() {
            if self.clients.values().any(busy) {
                return None;
            }
            (Purpose::Setup, request.clone(), false)
        } else {
            if self.left == 0 {
                return None;
            }
            self.left -= 1;
            self.order += 1;
            let activity = self.turns[random.index(self.turns.len())];
            let job = self.activities[activity].next(client.0, random, self.order)?;
            let number = job.number;
            (Purpose::Job { activity, number }, job.request, job.stamped)
        };
        let state = self.clients.entry(client).or_default();
        let mut stamp = || {
            state.txn_number += 1;
            SessionStamp {
                lsid: session_id(client),
                txn_number: state.txn_number,
            }
        };
        let transaction = match &request {
            Request::Transaction(request) => Some(ClientTransaction::new(request.clone(), stamp())),
            _ => None,
        };
        let session = stamped.then(stamp);
        Some(Operation {
            purpose,
            request,
            session,
            give_up: now + OPERATION_TIMEOUT,
            pause_until: now,
            maybe_done: false,
            is_withdrawn: false,
            planner: None,
            answer: None,
            transaction,
        })
    }

    fn finish(&mut self, operation: Operation, outcome: Outcome<Answer>) -> Result<(), String> {
        match operation.purpose {
            Purpose::Setup => match outcome {
                Outcome::Done(Answer::Reply(Reply::Failed(error))) => {
                    Err(format!("the setup was refused: {error}"))
                }
                Outcome::Done(_) => {
                    self.setup.pop_front();
                    Ok(())
                }
                // The next client tries again.
                Outcome::Failed | Outcome::Unknown => Ok(()),
            },
            Purpose::Job { activity, number } => {
                self.order += 1;
                let activity = &mut self.activities[activity];
                activity
                    .completed(number, outcome, self.order)
                    .map_err(|finding| format!("{}: {finding}", activity.name()))
            }
        }
    }
}

impl Workload for Mixed {
    fn begin(&mut self, client: ClientId, random: &mut Random, now: u64) -> Option<Kind> {
        let again = self
            .clients
            .get(&client)
            .is_some_and(|it| it.operation.is_some());
        if !again {
            let operation = self.operation(client, random, now)?;
            self.clients.entry(client).or_default().operation = Some(operation);
        }
        let operation = self.clients.get_mut(&client)?.operation.as_mut()?;
        if now < operation.pause_until {
            return None;
        }
        if let Some(transaction) = &mut operation.transaction {
            transaction.begin_request();
            return Some(match transaction.is_pinned() {
                true => Kind::WriteAgain,
                false => Kind::Write,
            });
        }
        operation.answer = None;
        operation.planner = match &operation.request {
            Request::Write { namespace, change } => {
                Some(change.planner(namespace, operation.session.clone()))
            }
            Request::Catalog(_) | Request::Read { .. } | Request::Transaction(_) => None,
        };
        Some(match operation.request {
            Request::Read { .. } => Kind::Read,
            Request::Write { .. } | Request::Catalog(_) | Request::Transaction(_) => Kind::Write,
        })
    }

    fn proceed(
        &mut self,
        client: ClientId,
        member: &Member<'_>,
        reply: Option<Reply>,
    ) -> Result<Proceed, String> {
        let operation = self
            .clients
            .get_mut(&client)
            .and_then(|it| it.operation.as_mut());
        let operation = operation.ok_or("a request is worked on that its client has forgotten")?;
        let answer = match &operation.request {
            Request::Read { namespace, filter } => {
                let request = FindRequest::new(namespace.clone(), filter.clone());
                match find(&member.reader.snapshot(), request)? {
                    Some(documents) => Answer::Documents(documents),
                    None => return Ok(Proceed::Done),
                }
            }
            Request::Catalog(command) => match reply {
                None => return Ok(Proceed::Propose(command.clone())),
                Some(reply) => Answer::Reply(reply),
            },
            Request::Transaction(_) => {
                let transaction = operation.transaction.as_mut();
                let transaction = transaction.expect("made with the operation");
                return transaction.proceed(member, reply, &mut self.ids);
            }
            Request::Write { .. } => {
                let planner = operation.planner.as_mut().expect("made when it began");
                if let Some(reply) = reply {
                    planner
                        .applied(reply)
                        .map_err(|error| format!("{:?}: {error}", operation.request))?;
                }
                // No activity's answer depends on how fresh this is: what is found is checked again when it is applied.
                let snapshot = member.reader.snapshot();
                match plan(planner, &snapshot, member.now_ms, &mut self.ids)? {
                    // Older formats do not make claims linearizable, so the client does without.
                    PlanStep::Command(Command::Write(write))
                        if write.terms.claims.is_some()
                            && member.feature_level < CLAIMS_FEATURE_LEVEL =>
                    {
                        operation.is_withdrawn = true;
                        return Ok(Proceed::Done);
                    }
                    PlanStep::Command(command) => return Ok(Proceed::Propose(command)),
                    PlanStep::MemberFailed => return Ok(Proceed::Done),
                    PlanStep::Finished => {
                        let planner = operation.planner.take().expect("it was there above");
                        Answer::Written(planner.outcome())
                    }
                }
            }
        };
        operation.answer = Some(answer);
        Ok(Proceed::Done)
    }

    fn end(&mut self, client: ClientId, end: End, now: u64) -> Result<(), String> {
        let state = self.clients.entry(client).or_default();
        let Some(mut operation) = state.operation.take() else {
            return Ok(());
        };
        if let Some(transaction) = &mut operation.transaction {
            match transaction.ended(end, now >= operation.give_up) {
                Next::End(outcome) => return self.finish(operation, outcome),
                Next::GoOn(pause) => operation.pause_until = now + pause,
            }
            state.operation = Some(operation);
            return Ok(());
        }
        operation.planner = None;
        if std::mem::take(&mut operation.is_withdrawn) && !operation.maybe_done {
            return self.finish(operation, Outcome::Failed);
        }
        // Done without an answer: the member's storage failed it.
        operation.maybe_done |= end != End::Failed;
        let repeatable = match &operation.request {
            Request::Write { .. } => operation.session.is_some() || !operation.maybe_done,
            Request::Catalog(_) | Request::Read { .. } | Request::Transaction(_) => true,
        };
        let outcome = match (end, operation.answer.take()) {
            (End::Done, Some(answer)) => Outcome::Done(answer),
            _ if repeatable && now < operation.give_up => {
                state.operation = Some(operation);
                return Ok(());
            }
            _ if operation.maybe_done => Outcome::Unknown,
            _ => Outcome::Failed,
        };
        self.finish(operation, outcome)
    }

    fn is_over(&self) -> bool {
        let idle = |it: &Client| it.operation.is_none();
        self.left == 0 && self.clients.values().all(idle)
    }

    fn judge(&mut self, reader: &Reader) -> Result<(), String> {
        assert!(!self.judged, "a run is judged once");
        self.judged = true;
        let unfinished: Vec<Operation> = self
            .clients
            .values_mut()
            .filter_map(|it| it.operation.take())
            .collect();
        for operation in unfinished {
            self.finish(operation, Outcome::Unknown)?;
        }
        let snapshot = reader.snapshot();
        let set_up = self.setup.is_empty();
        for activity in self.activities.iter_mut().filter(|_| set_up) {
            self.order += 1;
            let jobs = activity.closing(self.order);
            self.order += 1;
            let mut judgement = Ok(());
            for job in jobs {
                let Request::Read { namespace, filter } = job.request else {
                    return Err("a run is closed by reads only".to_owned());
                };
                let found = find(&snapshot, FindRequest::new(namespace, filter))?;
                let answer = Answer::Documents(found.ok_or("the storage failed at rest")?);
                let completed = activity.completed(job.number, Outcome::Done(answer), self.order);
                judgement = judgement.and(completed);
            }
            judgement
                .and_then(|()| activity.judge())
                .map_err(|finding| format!("{}: {finding}", activity.name()))?;
        }
        Ok(())
    }
}

/// How planning a write goes on.
#[expect(
    clippy::large_enum_variant,
    reason = "returned once per command and never stored"
)]
pub(super) enum PlanStep {
    Command(Command),
    Finished,
    /// Its storage did: it is about to end.
    MemberFailed,
}

pub(super) fn plan(
    planner: &mut WritePlanner,
    state: &dyn ReadableState,
    now_ms: i64,
    ids: &mut u64,
) -> Result<PlanStep, String> {
    let mut generate_id = || {
        *ids += 1;
        let mut bytes = [0; 12];
        bytes[4..].copy_from_slice(&ids.to_be_bytes());
        ObjectId::from_bytes(bytes)
    };
    loop {
        let mut environment = Environment {
            now_ms,
            generate_id: &mut generate_id,
            next_timestamp: &mut || Timestamp {
                time: u32::try_from(now_ms / 1_000).unwrap_or(u32::MAX),
                increment: 1,
            },
        };
        match planner.next(&mut environment) {
            Err(QueryError::Command(error)) => {
                return Err(format!("a write cannot be planned: {error}"));
            }
            Err(_) => return Ok(PlanStep::MemberFailed),
            Ok(Step::Finished) => return Ok(PlanStep::Finished),
            Ok(Step::Propose(command)) => return Ok(PlanStep::Command(Command::Write(command))),
            Ok(Step::NeedSnapshot) => planner.snapshot(state),
        }
    }
}

/// What a read finds; `None` if the member's storage failed it.
pub(super) fn find(
    state: &dyn ReadableState,
    request: FindRequest,
) -> Result<Option<Vec<RawDocumentBuf>>, String> {
    let found = query::find(state, request).and_then(|rows| {
        rows.map(|row| row.map(|row| row.into_document()))
            .collect::<Result<_, _>>()
    });
    match found {
        Ok(documents) => Ok(Some(documents)),
        Err(QueryError::Command(error)) => Err(error.to_string()),
        Err(_) => Ok(None),
    }
}

fn session_id(client: ClientId) -> Vec<u8> {
    let mut id = vec![0x5e; 16];
    id[..4].copy_from_slice(&client.0.to_be_bytes());
    id
}
