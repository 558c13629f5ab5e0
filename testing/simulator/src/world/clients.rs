//! Clients' operations on their way, and in members' hands.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use consensus::LogIndex;
use node::{NodeId, ProposeOutcome, ReadError};
use parking_lot::Mutex;
use platform::Clock;
use state_machine::Reply;

use super::transactions::{MemberHandle, Progress, Working};
use super::{CheckResult, Event, World};
use crate::Random;
use crate::client::{ClientId, End, Kind, Member, Proceed, Workload};
use crate::clock::Micros;

/// How long a client waits for an answer.
const PATIENCE: Micros = 700_000;
/// Longest pause between two operations of a client.
const PAUSE_MAX: Micros = 40_000;

/// One attempt of a client at an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Whose.
    pub client: ClientId,
    /// Counts the client's attempts.
    pub number: u64,
}

/// The clients and what they do.
pub struct Clients {
    /// What they do.
    pub workload: Box<dyn Workload>,
    /// They begin nothing any more.
    pub stopped: bool,
    random: Random,
    clients: Vec<Client>,
    done: u64,
}

#[derive(Clone, Copy, Default)]
struct Client {
    attempts: u64,
    /// The kind of the attempt under way.
    waits: Option<Kind>,
    /// A command of it was proposed.
    proposed: bool,
    /// The machine of the member it believes leads.
    leader: Option<usize>,
    /// The machine that it asked last.
    last: Option<usize>,
}

/// Where a node's callback leaves its result.
struct ReplySlot<T>(Arc<Mutex<Option<T>>>);

impl<T> Future for ReplySlot<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<T> {
        self.0.lock().take().map_or(Poll::Pending, Poll::Ready)
    }
}

/// Asks a node something, and waits for what it calls back with.
pub(super) async fn ask<T: Send + 'static>(question: impl FnOnce(Box<dyn FnOnce(T) + Send>)) -> T {
    let slot = ReplySlot(Arc::default());
    let place = slot.0.clone();
    question(Box::new(move |result| *place.lock() = Some(result)));
    slot.await
}

/// A member's work on a request.
pub(super) enum PendingRequest {
    Proposal(Working<ProposeOutcome>),
    /// With what was committed when it was asked: the read must not show less.
    Read(Working<Result<u64, ReadError>>, LogIndex),
    Transaction(Working<Progress>),
}

enum Outcome {
    Proposal(ProposeOutcome),
    Read(Result<u64, ReadError>, LogIndex),
    Transaction(Progress),
}

impl PendingRequest {
    /// Goes on with it, and says what came of it, if it is done.
    fn advance(&mut self) -> Option<Outcome> {
        fn poll<T>(work: &mut Working<T>) -> Option<T> {
            match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(result) => Some(result),
                Poll::Pending => None,
            }
        }
        match self {
            PendingRequest::Proposal(work) => poll(work).map(Outcome::Proposal),
            PendingRequest::Read(work, floor) => {
                poll(work).map(|result| Outcome::Read(result, *floor))
            }
            PendingRequest::Transaction(work) => poll(work).map(Outcome::Transaction),
        }
    }
}

impl Clients {
    /// So many clients.
    pub fn new(count: usize, workload: Box<dyn Workload>, random: Random) -> Clients {
        Clients {
            workload,
            stopped: false,
            random,
            clients: vec![Client::default(); count],
            done: 0,
        }
    }

    /// Whether nobody waits for an answer.
    pub fn are_idle(&self) -> bool {
        self.clients.iter().all(|client| client.waits.is_none())
    }

    /// Answers that arrived so far.
    pub fn answered(&self) -> u64 {
        self.done
    }

    fn state(&mut self, attempt: Attempt) -> Option<&mut Client> {
        let client = &mut self.clients[attempt.client.0 as usize];
        (client.waits.is_some() && client.attempts == attempt.number).then_some(client)
    }
}

impl World {
    /// The clients begin.
    pub fn begin_clients(&mut self) {
        for client in 0..self.clients.clients.len() {
            let after = self.clients.random.within(1..PAUSE_MAX);
            self.plan(after, Event::Client(ClientId(client as u32)));
        }
    }

    pub(super) fn client_turn(&mut self, client: ClientId) -> CheckResult {
        if self.clients.stopped {
            return Ok(());
        }
        let clients = &mut self.clients;
        let begun = clients
            .workload
            .begin(client, &mut clients.random, self.now);
        let Some(kind) = begun else {
            let after = clients.random.within(1..PAUSE_MAX);
            self.plan(after, Event::Client(client));
            return Ok(());
        };
        let anywhere = kind == Kind::Read && clients.random.chance(1, 2);
        let random = clients.random.index(self.machines.len());
        let state = &mut clients.clients[client.0 as usize];
        state.attempts += 1;
        state.waits = Some(kind);
        state.proposed = false;
        let known = match kind {
            Kind::WriteAgain => state.last,
            Kind::Write | Kind::Read => state.leader.filter(|_| !anywhere),
        };
        let to = known.unwrap_or(random);
        state.last = Some(to);
        let attempt = Attempt {
            client,
            number: state.attempts,
        };
        let after = self.network.delay();
        self.plan(after, Event::Request(to, attempt));
        self.plan(PATIENCE, Event::GiveUp(attempt));
        Ok(())
    }

    pub(super) fn request(&mut self, at: usize, attempt: Attempt) -> CheckResult {
        let Some(kind) = self.clients.state(attempt).and_then(|client| client.waits) else {
            return Ok(());
        };
        let machine = &self.machines[at];
        let Some(node) = &machine.node else {
            self.respond(attempt, End::Failed, None);
            return Ok(());
        };
        if machine.paused {
            self.hosts[at].held.push(attempt);
            return Ok(());
        }
        match kind {
            Kind::Write | Kind::WriteAgain => self.work(at, attempt, None)?,
            Kind::Read => {
                let node = (**node).clone();
                let reading = ask(move |done| node.read_index(done));
                let reading = PendingRequest::Read(Box::pin(reading), self.committed);
                self.hosts[at].requests.push((attempt, reading));
            }
        }
        self.settle(at)
    }

    /// The workload goes on at this member.
    fn work(&mut self, at: usize, attempt: Attempt, reply: Option<Reply>) -> CheckResult {
        let machine = &self.machines[at];
        let Some(node) = &machine.node else {
            return Ok(());
        };
        let Some(client) = self.clients.state(attempt) else {
            return Ok(());
        };
        let status = node.status();
        let reads = client.waits == Some(Kind::Read);
        if !reads && reply.is_none() && !status.writable {
            let leader = status.leader.and_then(|id| self.place(id));
            self.respond(attempt, End::Failed, leader);
            return Ok(());
        }
        let sessions = self.hosts[at].sessions.clone();
        let member = Member {
            reader: &node.reader(),
            feature_level: status.feature_level,
            now_ms: machine.clock.wall_ms(),
            transaction: sessions.lock().open(attempt.client),
        };
        let workload = &mut self.clients.workload;
        let client = attempt.client;
        let next = workload.proceed(client, &member, reply)?;
        drop(member);
        let handle = MemberHandle {
            node: (**node).clone(),
            clock: machine.clock.clone(),
            sessions,
            time: self.time.clone(),
        };
        let committed = self.committed;
        let working: Working<Progress> = match next {
            Proceed::Done => {
                handle.sessions.lock().settle(client);
                self.respond(attempt, End::Done, None);
                return Ok(());
            }
            Proceed::Abort => {
                handle.sessions.lock().abort(client, &handle.node);
                self.respond(attempt, End::Done, None);
                return Ok(());
            }
            Proceed::Propose(command) => {
                let proposal = PendingRequest::Proposal(Box::pin(handle.propose(client, command)));
                self.hosts[at].requests.push((attempt, proposal));
                return Ok(());
            }
            Proceed::Begin { stamp, is_strict } => {
                Box::pin(handle.begin(client, stamp, is_strict, committed))
            }
            Proceed::Execute {
                command,
                has_results,
            } => {
                if has_results {
                    handle.sessions.lock().settle(client);
                }
                Box::pin(handle.execute(client, command))
            }
            Proceed::Commit(stamp) => Box::pin(handle.commit(client, stamp, committed)),
        };
        let working = PendingRequest::Transaction(working);
        self.hosts[at].requests.push((attempt, working));
        Ok(())
    }

    /// Lets a member go on with the requests it has.
    pub(super) fn serve(&mut self, at: usize) -> CheckResult {
        let machine = &self.machines[at];
        let Some(node) = machine.node.as_ref().filter(|_| !machine.paused) else {
            return Ok(());
        };
        self.hosts[at].sessions.lock().sweep(node, self.now);
        let mut index = 0;
        while index < self.hosts[at].requests.len() {
            let (attempt, work) = &mut self.hosts[at].requests[index];
            let attempt = *attempt;
            let Some(result) = work.advance() else {
                index += 1;
                continue;
            };
            self.hosts[at].requests.swap_remove(index);
            self.served(at, attempt, result)?;
        }
        Ok(())
    }

    fn served(&mut self, at: usize, attempt: Attempt, result: Outcome) -> CheckResult {
        let place = |world: &World, leader: Option<NodeId>| leader.and_then(|id| world.place(id));
        let Some(client) = self.clients.state(attempt) else {
            return Ok(());
        };
        let refused = if client.proposed {
            End::Unknown
        } else {
            End::Failed
        };
        match result {
            Outcome::Read(Ok(index), floor) if index < floor.0 => {
                return Err(format!(
                    "a stale read: machine {at} serves it as of entry {index}, but {floor} was committed when it was asked"
                ));
            }
            Outcome::Read(Ok(_), _) => return self.work(at, attempt, None),
            Outcome::Read(Err(_), _) => self.respond(attempt, End::Failed, None),
            Outcome::Proposal(ProposeOutcome::Applied { reply, .. }) => {
                client.proposed = true;
                return self.work(at, attempt, Some(reply));
            }
            Outcome::Proposal(ProposeOutcome::NotLeader { leader }) => {
                self.respond(attempt, refused, place(self, leader));
            }
            Outcome::Proposal(ProposeOutcome::Unknown) => self.respond(attempt, End::Unknown, None),
            Outcome::Proposal(
                outcome @ (ProposeOutcome::HeldBy(_)
                | ProposeOutcome::CheckAgain { .. }
                | ProposeOutcome::TransactionOvertaken),
            ) => return Err(format!("a single write ends as {outcome:?}")),
            Outcome::Transaction(Progress::Answered(reply)) => {
                return self.work(at, attempt, reply);
            }
            Outcome::Transaction(Progress::Ended(end)) => self.respond(attempt, end, None),
            Outcome::Transaction(Progress::Found(finding)) => return Err(finding),
            Outcome::Proposal(
                ProposeOutcome::Overloaded
                | ProposeOutcome::DiskFull { .. }
                | ProposeOutcome::Stopping,
            ) => {
                self.respond(attempt, refused, None);
            }
        }
        Ok(())
    }

    pub(super) fn respond(&mut self, attempt: Attempt, end: End, leader: Option<usize>) {
        if self
            .clients
            .random
            .chance(self.lost_responses_permille, 1_000)
        {
            return;
        }
        let after = self.network.delay();
        self.plan(after, Event::Answer(attempt, end, leader));
    }

    pub(super) fn answer(
        &mut self,
        attempt: Attempt,
        end: End,
        leader: Option<usize>,
    ) -> CheckResult {
        let now = self.now;
        let Some(client) = self.clients.state(attempt) else {
            return Ok(());
        };
        client.waits = None;
        if end != End::Done {
            client.leader = leader;
        }
        let Attempt { client, number } = attempt;
        self.trace.note(number ^ (u64::from(client.0) << 32));
        self.trace.detail(now, || {
            format!("client {} learns {end:?} of attempt {number}", client.0)
        });
        self.clients.done += u64::from(end == End::Done);
        self.clients.workload.end(client, end, now)?;
        let pause = if end == End::Done {
            PAUSE_MAX
        } else {
            PAUSE_MAX / 2
        };
        let after = self.clients.random.within(1..pause);
        self.plan(after, Event::Client(client));
        Ok(())
    }
}
