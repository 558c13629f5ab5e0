//! Activities against one state machine that is right, and against some that are wrong.

use std::collections::BTreeMap;
use std::sync::Arc;

use legacy_writes::{LegacyPlanner, LegacyStep};
use state_machine::{
    Command, ReadableState, Reader, Reply, SessionStamp, StateMachine, Transaction, WriteSet,
};
use storage_engine::MemoryEngine;
use writes::Environment;

use super::*;

/// What is wrong with a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// Retries are applied again.
    ForgetsSessions,
    /// A write now and then is acknowledged and not kept.
    LosesWrites,
    /// Reads now and then show an older state.
    StaleReads,
    /// The second statement of a command now and then is lost.
    HalfCommands,
    /// The statements of a command now and then run last to first.
    ReversesCommands,
    /// Transactions do not mind what others write.
    IgnoresConflicts,
    /// The last collection that a transaction wrote to now and then is lost.
    HalfTransactions,
    /// Others may change what a strict transaction has read.
    ForgetsReads,
}

/// A cluster of one that always leads, and answers in all the ways a member can.
struct Lone {
    machine: StateMachine,
    random: Random,
    fault: Fault,
    /// An earlier state, kept readable.
    old: Option<Reader>,
    transactions: BTreeMap<ClientId, OpenTransaction>,
    /// Where what was written last, by hash: documents, and collections as a whole.
    written: BTreeMap<u64, u64>,
}

struct OpenTransaction {
    number: i64,
    transaction: Transaction,
    holds: Vec<u64>,
}

fn machine() -> StateMachine {
    StateMachine::open(Arc::new(MemoryEngine::new())).unwrap()
}

impl Lone {
    /// Whether another client's transaction has written to one of these.
    fn is_held(&self, client: ClientId, written: &WriteSet) -> bool {
        let others = self.transactions.iter().filter(|(id, _)| **id != client);
        let mut held = others.flat_map(|(_, other)| &other.holds);
        self.fault != Fault::IgnoresConflicts && held.any(|hash| written.documents.contains(hash))
    }

    fn is_newer(&self, hash: &u64, than: u64) -> bool {
        self.written.get(hash).is_some_and(|at| *at > than)
    }

    /// Whether others have changed what a strict transaction has read, or something beside it.
    fn is_outdated(&self, transaction: &Transaction) -> bool {
        let read_index = transaction.view().read_index();
        let reads = transaction.reads().unwrap_or_default();
        let mut all = reads.documents.iter().chain(&reads.places);
        !matches!(self.fault, Fault::ForgetsReads | Fault::IgnoresConflicts)
            && all.any(|hash| self.is_newer(hash, read_index))
    }

    /// Makes a write a part of the client's transaction; ends that if others have written to the same.
    fn execute(&mut self, client: ClientId, command: Command) -> Option<Reply> {
        let mut open = self.transactions.remove(&client)?;
        let executed = test_writes::execute(&open.transaction, command).unwrap();
        let written = executed.written.clone();
        let read_index = open.transaction.view().read_index();
        let mut documents = written.documents.iter();
        let is_changed = self.fault != Fault::IgnoresConflicts
            && documents.any(|hash| self.is_newer(hash, read_index));
        if is_changed || self.is_held(client, &written) {
            return None;
        }
        let reply = executed.reply.clone();
        open.holds.extend(written.documents);
        open.transaction.keep(executed);
        self.transactions.insert(client, open);
        Some(reply)
    }

    fn commit(&mut self, client: ClientId, stamp: SessionStamp) -> bool {
        let number = stamp.txn_number;
        match self.transactions.remove(&client) {
            Some(open) if open.number == number => {
                match open.transaction.commit(stamp, 1, 1_000).unwrap() {
                    Some(_) if self.is_outdated(&open.transaction) => false,
                    Some(mut commit) => {
                        if self.fault == Fault::HalfTransactions && self.random.chance(1, 10) {
                            commit.collections.pop();
                        }
                        self.apply(Command::CommitTransaction(commit)) == Reply::Committed
                    }
                    None => true,
                }
            }
            _ => {
                let snapshot = self.machine.reader().snapshot();
                let latest = snapshot.latest_transaction(&stamp.lsid).unwrap();
                self.fault != Fault::ForgetsSessions && latest == Some((number, true))
            }
        }
    }

    fn apply(&mut self, mut command: Command) -> Reply {
        if let Command::Write(write) = &mut command {
            if self.fault == Fault::ForgetsSessions {
                write.session = None;
            }
            if self.fault == Fault::HalfCommands
                && write.statements.len() == 2
                && self.random.chance(1, 10)
            {
                write.statements.pop();
            }
            if self.fault == Fault::ReversesCommands && self.random.chance(1, 2) {
                write.statements.reverse();
            }
            if self.fault == Fault::LosesWrites && self.random.chance(1, 20) {
                // What it answers hardly depends on the state: increments and inserts succeed.
                return machine().apply(1, 1, &command.encode()).unwrap();
            }
        }
        let index = self.machine.applied().index + 1;
        let WriteSet {
            documents, places, ..
        } = WriteSet::of(&command);
        let written = documents.into_iter().chain(places);
        self.written.extend(written.map(|hash| (hash, index)));
        self.machine.apply(index, 1, &command.encode()).unwrap()
    }

    fn reader(&mut self) -> Reader {
        if self.fault == Fault::StaleReads && self.random.chance(1, 10) {
            return self.old.get_or_insert_with(|| machine().reader()).clone();
        }
        self.machine.reader()
    }

    /// What the client sees, in its transaction if it has one.
    fn view(&mut self, client: ClientId) -> Box<dyn ReadableState> {
        match self.transactions.get(&client) {
            Some(open) => Box::new(open.transaction.view().clone()),
            None => Box::new(self.reader().snapshot()),
        }
    }

    fn run(
        &mut self,
        client: ClientId,
        request: Request,
        session: Option<SessionStamp>,
    ) -> Outcome<Answer> {
        let planner = match request {
            Request::Write { namespace, change } => change.planner(&namespace, session),
            Request::Read { namespace, filter } => {
                let found = find(&*self.view(client), &namespace, &filter).unwrap();
                return Outcome::Done(Answer::Documents(found));
            }
            Request::CreateCollection { namespace, options } => {
                self.apply(Command::CreateCollection { namespace, options });
                return Outcome::Done(Answer::Created);
            }
            Request::CreateIndex { namespace, spec } => {
                let specs = vec![spec];
                self.apply(Command::CreateIndexes { namespace, specs });
                return Outcome::Done(Answer::Created);
            }
            Request::Generated(_)
            | Request::GeneratedBulk(_)
            | Request::VerifiedWrite { .. }
            | Request::Transaction(_)
            | Request::DefineSearchIndex { .. }
            | Request::Search { .. } => unreachable!(),
        };
        let mut environment = Environment {
            now_ms: 1_000,
            generate_id: &mut bson::oid::ObjectId::new,
        };
        // This model applies the statements themselves.
        let mut planner = LegacyPlanner::new(planner.bulk, state_machine::Edition::Third);
        let mut refused = Outcome::Failed;
        loop {
            let command = match planner.next(&mut environment).unwrap() {
                LegacyStep::Finished => {
                    return Outcome::Done(Answer::Written(planner.bulk.outcome()));
                }
                LegacyStep::Propose(command) => Command::Write(*command),
                LegacyStep::NeedSnapshot => {
                    planner.bulk.set_snapshot(&*self.view(client));
                    continue;
                }
            };
            let reply = if self.transactions.contains_key(&client) {
                let Some(reply) = self.execute(client, command) else {
                    return Outcome::Done(Answer::Aborted);
                };
                reply
            } else if self.random.chance(1, 20) {
                return Outcome::Unknown;
            } else if self.is_held(client, &WriteSet::of(&command)) {
                return refused;
            } else {
                self.apply(command)
            };
            refused = Outcome::Unknown;
            planner.applied(reply).unwrap();
        }
    }

    /// An attempt of a client, with all that can happen on its way.
    fn attempt(&mut self, client: ClientId, call: Call) -> Outcome<Answer> {
        if self.random.chance(1, 15) {
            return Outcome::Failed;
        }
        let outcome = match call {
            Call::Single(request, session) => {
                self.transactions.remove(&client);
                self.run(client, request, session)
            }
            Call::Begin {
                stamp,
                first,
                is_strict,
            } => {
                let snapshot = self.reader().snapshot();
                let open = OpenTransaction {
                    number: stamp.txn_number,
                    transaction: match is_strict {
                        true => Transaction::strict(snapshot),
                        false => Transaction::new(snapshot),
                    },
                    holds: Vec::new(),
                };
                self.transactions.insert(client, open);
                self.run(client, first, None)
            }
            Call::Statement(_, request) => self.run(client, request, None),
            Call::Commit(_) if self.random.chance(1, 20) => Outcome::Unknown,
            Call::Commit(stamp) if self.commit(client, stamp.clone()) => {
                Outcome::Done(Answer::Committed)
            }
            Call::Commit(_) | Call::Abort(_) => {
                self.transactions.remove(&client);
                Outcome::Done(Answer::Aborted)
            }
        };
        match self.random.chance(1, 15) {
            true => Outcome::Unknown,
            false => outcome,
        }
    }
}

/// Clients whose attempts take effect at any moment between their beginning and their end.
fn run(fault: Fault, seed: u64, activities: Vec<Box<dyn Activity>>) -> Result<[usize; 3], String> {
    let mut member = Lone {
        machine: machine(),
        random: Random::new(seed),
        fault,
        old: None,
        transactions: BTreeMap::new(),
        written: BTreeMap::new(),
    };
    let mut random = Random::new(seed ^ 0xc11e);
    let mut mixed = Mixed::of(activities, 300);
    let mut now = 0;
    /// How far a client's attempt is.
    enum At {
        Rest,
        Asked(Box<Call>),
        Answered(Outcome<Answer>),
    }
    let mut clients = [const { At::Rest }; 5];
    while !mixed.is_over() {
        now += random.below(50_000);
        let index = random.index(clients.len());
        let client = ClientId(index as u32);
        clients[index] = match std::mem::replace(&mut clients[index], At::Rest) {
            At::Rest => match mixed.begin(client, &mut random, now) {
                Some((call, _)) => At::Asked(Box::new(call)),
                None => At::Rest,
            },
            At::Asked(call) => At::Answered(member.attempt(client, *call)),
            At::Answered(end) => {
                mixed.end(client, end, now)?;
                At::Rest
            }
        };
        check_state(&member.machine.reader().snapshot())?;
    }
    mixed.judge(&member.machine.reader())?;
    Ok(mixed.outcomes())
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_right_member_is_accepted() {
    let mut sum = [0; 3];
    for seed in 0..45 {
        let activities = all(&mut Random::new(seed));
        let outcomes = run(Fault::None, seed, activities)
            .unwrap_or_else(|finding| panic!("seed {seed}: {finding}"));
        for (sum, count) in sum.iter_mut().zip(outcomes) {
            *sum += count;
        }
    }
    let [done, _, unknown] = sum;
    assert!(done > 5_000 && unknown > 10, "{sum:?}");
}

#[test]
fn the_same_seed_makes_the_same_run() {
    let once = || run(Fault::None, 7, all(&mut Random::new(7)));
    assert_eq!(once(), once());
}

/// How many of 20 seeds find the fault.
fn found(fault: Fault, activity: impl Fn(&mut Random) -> Box<dyn Activity>) -> usize {
    (0..20)
        .filter(|seed| {
            let activity = activity(&mut Random::new(*seed));
            run(fault, *seed, vec![activity]).is_err()
        })
        .count()
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn an_increment_applied_again_is_found() {
    let count = found(Fault::ForgetsSessions, |random| {
        Box::new(counters::Counters::new(random))
    });
    assert!(count > 15, "{count}");
    let count = found(Fault::ForgetsSessions, |random| {
        Box::new(transfers::Transfers::new(random))
    });
    assert!(count > 10, "{count}");
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_lost_acknowledged_write_is_found() {
    let count = found(Fault::LosesWrites, |random| {
        Box::new(registers::Registers::new(random))
    });
    assert!(count > 15, "{count}");
    let count = found(Fault::LosesWrites, |random| {
        Box::new(counters::Counters::new(random))
    });
    assert!(count > 15, "{count}");
    let count = found(Fault::LosesWrites, |random| {
        Box::new(bulk_loads::BulkLoads::new(random))
    });
    assert!(count > 15, "{count}");
}

#[test]
fn a_stale_read_is_found() {
    let count = found(Fault::StaleReads, |random| {
        Box::new(registers::Registers::new(random))
    });
    assert!(count > 15, "{count}");
    let count = found(Fault::StaleReads, |random| {
        Box::new(unique_keys::UniqueKeys::new(random))
    });
    assert!(count > 10, "{count}");
}

#[test]
fn half_a_transfer_is_found() {
    let count = found(Fault::HalfCommands, |random| {
        Box::new(transfers::Transfers::new(random))
    });
    // Often the second half follows: the planner goes on with what was not answered.
    assert!(count > 5, "{count}");
}

#[test]
fn inserts_out_of_order_are_found() {
    let count = found(Fault::ReversesCommands, |random| {
        Box::new(insertion_order::InsertionOrder::new(random))
    });
    assert!(count > 15, "{count}");
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn transactions_that_do_not_mind_each_other_are_found() {
    let count = found(Fault::IgnoresConflicts, |random| {
        Box::new(lists::Lists::new(random))
    });
    assert!(count > 15, "{count}");
    let count = found(Fault::IgnoresConflicts, |random| {
        Box::new(ledgers::Ledgers::new(random))
    });
    assert!(count > 15, "{count}");
}

/// About every other run has strict transactions.
#[test]
#[ignore = "slow; .ci/run runs it"]
fn strict_transactions_that_forget_what_they_have_read_are_found() {
    let count = found(Fault::ForgetsReads, |random| {
        Box::new(lists::Lists::new(random))
    });
    assert!(count > 5, "{count}");
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn half_a_transaction_is_found() {
    let count = found(Fault::HalfTransactions, |random| {
        Box::new(lists::Lists::new(random))
    });
    assert!(count > 15, "{count}");
    let count = found(Fault::HalfTransactions, |random| {
        Box::new(ledgers::Ledgers::new(random))
    });
    assert!(count > 15, "{count}");
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_forgotten_commit_is_found() {
    let count = found(Fault::ForgetsSessions, |random| {
        Box::new(lists::Lists::new(random))
    });
    assert!(count > 15, "{count}");
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_transaction_that_begins_on_an_old_state_is_found() {
    let count = found(Fault::StaleReads, |random| {
        Box::new(lists::Lists::new(random))
    });
    assert!(count > 15, "{count}");
}
