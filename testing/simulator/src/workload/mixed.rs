//! Clients that behave as drivers do, and do jobs of all activities by turns.

use std::collections::{BTreeMap, VecDeque};

use state_machine::{Reader, SessionStamp};

use super::client_transaction::{ClientTransaction, Next};
use super::documents::create_clustered;
use super::generated::Generated;
use super::increments::Increments;
use super::searches::Searches;
use super::{Activity, Answer, Call, Request, find};
use crate::history::Outcome;
use crate::machine::SimulatedNode;
use crate::random::Random;
use crate::replay::{Coverage, Reply};

/// How long a client tries one operation, in microseconds.
const OPERATION_TIMEOUT: u64 = 8_000_000;

/// A client. It has at most one operation under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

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
    /// Of a transaction, all requests so far.
    transaction: Option<ClientTransaction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Setup,
    Job { activity: usize, number: u64 },
}

impl Mixed {
    /// Activities of drawn sizes; clients begin about `operations` operations together. The
    /// seed makes none, about half or all of the collections clustered.
    pub fn new(random: &mut Random, operations: u32) -> Mixed {
        let mut mixed = Mixed::of(super::all(random), operations);
        let clustered_halves = [0, 0, 1, 2][random.index(4)];
        for namespace in mixed.activities.iter().flat_map(|it| it.collections()) {
            if random.chance(clustered_halves, 2) {
                mixed.setup.push_front(create_clustered(namespace));
            }
        }
        mixed
    }

    /// The serial replay workload alone.
    pub fn replay(random: &mut Random, operations: u32) -> Mixed {
        Mixed::of(vec![Box::new(Generated::new(random))], operations)
    }

    /// The search workload alone.
    pub fn searches(random: &mut Random, operations: u32) -> Mixed {
        Mixed::of(vec![Box::new(Searches::new(random))], operations)
    }

    /// The workload of a run with a divergent member.
    pub fn increments(operations: u32) -> Mixed {
        Mixed::of(vec![Box::new(Increments::default())], operations)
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

    /// The cases that the activities have reached, once the run is judged.
    pub fn coverage(&self) -> Coverage {
        let mut sum = Coverage::default();
        for activity in &self.activities {
            sum += activity.coverage();
        }
        sum
    }

    /// Shows the activities a member that has made progress.
    pub fn observe(&mut self, node: &SimulatedNode) -> Result<(), String> {
        (self.activities.iter_mut()).try_for_each(|activity| activity.observe(node))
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
            transaction,
        })
    }

    fn finish(&mut self, operation: Operation, outcome: Outcome<Answer>) -> Result<(), String> {
        match operation.purpose {
            Purpose::Setup => match outcome {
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
                if let (Outcome::Unknown, Some(transaction)) = (&outcome, &operation.transaction) {
                    activity.undecided(number, transaction.answers());
                }
                activity
                    .completed(number, outcome, self.order)
                    .map_err(|finding| format!("{}: {finding}", activity.name()))
            }
        }
    }

    /// The client's next call, and whether it goes to the same member as the last one. `None` while
    /// the client pauses. `now` is the simulated time in microseconds.
    pub fn begin(
        &mut self,
        client: ClientId,
        random: &mut Random,
        now: u64,
    ) -> Option<(Call, bool)> {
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
        if let Some(transaction) = &operation.transaction {
            return Some((transaction.call(), transaction.is_pinned()));
        }
        let call = Call::Single(operation.request.clone(), operation.session.clone());
        Some((call, false))
    }

    /// The client learns the outcome of its call. The next [`Mixed::begin`] may retry it.
    pub fn end(
        &mut self,
        client: ClientId,
        outcome: Outcome<Answer>,
        now: u64,
    ) -> Result<(), String> {
        let state = self.clients.entry(client).or_default();
        let Some(mut operation) = state.operation.take() else {
            return Ok(());
        };
        if let Some(transaction) = &mut operation.transaction {
            match transaction.ended(outcome, now >= operation.give_up) {
                Next::End(outcome) => return self.finish(operation, outcome),
                Next::GoOn(pause) => operation.pause_until = now + pause,
            }
            state.operation = Some(operation);
            return Ok(());
        }
        operation.maybe_done |= outcome == Outcome::Unknown;
        let is_write = match &operation.request {
            Request::Generated(statement) => !statement.is_read(),
            request => matches!(
                request,
                Request::Write { .. } | Request::VerifiedWrite { .. } | Request::GeneratedBulk(_)
            ),
        };
        let repeatable = !is_write || operation.session.is_some() || !operation.maybe_done;
        let outcome = match outcome {
            Outcome::Done(Answer::Unsupported) if !operation.maybe_done => Outcome::Failed,
            // As in MongoDB, a write error is not recorded in the session, so a delayed earlier
            // attempt can still apply the statement.
            Outcome::Done(Answer::Replied(reply))
                if is_write && operation.maybe_done && reply.is_error() =>
            {
                Outcome::Unknown
            }
            Outcome::Done(Answer::BulkReplied(replies))
                if operation.maybe_done && replies.iter().any(Reply::is_error) =>
            {
                Outcome::Unknown
            }
            Outcome::Done(answer) if answer != Answer::Unsupported => Outcome::Done(answer),
            _ if repeatable && now < operation.give_up => {
                state.operation = Some(operation);
                return Ok(());
            }
            _ if operation.maybe_done => Outcome::Unknown,
            _ => Outcome::Failed,
        };
        self.finish(operation, outcome)
    }

    /// Whether all operations have ended.
    pub fn is_over(&self) -> bool {
        let idle = |it: &Client| it.operation.is_none();
        self.left == 0 && self.clients.values().all(idle)
    }

    /// Compares the final state with what the clients were told.
    pub fn judge(&mut self, reader: &Reader) -> Result<(), String> {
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
                let found = find(&snapshot, &namespace, &filter);
                let answer = Answer::Documents(found.map_err(|error| error.to_string())?);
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

fn session_id(client: ClientId) -> Vec<u8> {
    let mut id = vec![0x5e; 16];
    id[..4].copy_from_slice(&client.0.to_be_bytes());
    id
}
