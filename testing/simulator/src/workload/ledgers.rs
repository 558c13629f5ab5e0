//! Transfers between accounts in several collections, each in a transaction: no state at any member, however old, and no transaction
//! shows a sum other than the first. Single writes move money within a collection beside them.
//!
//! The write path splits such a write into several log entries when it meets a lock, so each of its
//! statements books the counterpart in the account's `owed` field and keeps the sum by itself. The
//! final balances show whether every statement applied exactly once.

use std::collections::{BTreeMap, BTreeSet};

use bson::doc;
use state_machine::{Namespace, Snapshot};
use writes::StatementOutcome;

use super::documents::{documents, insert, namespace, number, read, update};
use super::lists::transaction;
use super::transfers::{OPENING_BALANCE, conserved};
use super::{Activity, Answer, Change, Job, Request};
use crate::history::Outcome;
use crate::random::Random;

/// Most collections; what holds in a state is checked in all of them.
const LEDGERS_MAX: u64 = 3;

pub(super) struct Ledgers {
    ledgers: u64,
    /// Accounts in each.
    accounts: u64,
    jobs: u64,
    running: BTreeMap<u64, Doing>,
    outcomes: [usize; 3],
    /// What the transfers acknowledged so far make.
    balances: BTreeMap<Account, i64>,
    /// Amounts that may or may not have been added.
    uncertain: Vec<(Account, i64)>,
    closed: BTreeMap<Account, i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Account {
    ledger: u64,
    number: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doing {
    /// In a transaction, which looks at everything first if `looks`.
    Transfer {
        from: Account,
        to: Account,
        amount: i64,
        looks: bool,
    },
    /// In one command.
    Move {
        from: Account,
        to: Account,
        amount: i64,
    },
    /// All collections, in a transaction.
    Look,
    ClosingRead(u64),
}

fn ledger(number: u64) -> Namespace {
    namespace(&format!("ledger{number}"))
}

impl Ledgers {
    pub(super) fn new(random: &mut Random) -> Ledgers {
        let ledgers = random.within(2..LEDGERS_MAX + 1);
        let accounts = random.within(2..5);
        let all = (0..ledgers).flat_map(|ledger| {
            (0..accounts as i64).map(move |number| (Account { ledger, number }, OPENING_BALANCE))
        });
        Ledgers {
            ledgers,
            accounts,
            jobs: 0,
            running: BTreeMap::new(),
            outcomes: [0; 3],
            balances: all.collect(),
            uncertain: Vec::new(),
            closed: BTreeMap::new(),
        }
    }

    fn job(&mut self, doing: Doing, request: Request) -> Job {
        self.jobs += 1;
        self.running.insert(self.jobs, doing);
        Job {
            number: self.jobs,
            request,
            stamped: matches!(doing, Doing::Move { .. }),
        }
    }

    fn reads(&self) -> impl Iterator<Item = Request> + use<> {
        (0..self.ledgers).map(|number| read(&ledger(number), &doc! {}))
    }

    /// A transaction that has read all collections, before it wrote to any.
    fn check_reads(&self, answers: Vec<Answer>) -> Result<(), String> {
        let mut all = Vec::new();
        for answer in answers {
            all.extend(documents(answer)?);
        }
        conserved(&all)?;
        match all.len() as u64 == self.ledgers * self.accounts {
            true => Ok(()),
            false => Err(format!(
                "a transaction sees {} accounts: {all:?}",
                all.len()
            )),
        }
    }

    fn transferred(&mut self, from: Account, to: Account, amount: i64) {
        *self.balances.entry(from).or_default() -= amount;
        *self.balances.entry(to).or_default() += amount;
    }
}

pub(super) fn check_state(snapshot: &Snapshot) -> Result<(), String> {
    let mut all = Vec::new();
    for number in 0..LEDGERS_MAX {
        all.extend(super::all_documents(snapshot, &ledger(number))?);
    }
    conserved(&all).map(drop)
}

fn add(account: Account, amount: i64) -> writes::UpdateStatement {
    let change = doc! { "$inc": { "balance": amount } };
    update(&doc! { "_id": account.number }, &change, false)
}

fn lend(account: Account, amount: i64) -> writes::UpdateStatement {
    let change = doc! { "$inc": { "balance": amount, "owed": -amount } };
    update(&doc! { "_id": account.number }, &change, false)
}

/// Whether a write has changed so many accounts.
fn check_changed(answer: &Answer, count: usize) -> Result<(), String> {
    let is_changed =
        |it: &StatementOutcome| matches!(it, StatementOutcome::Updated { matched: 1, .. });
    match answer {
        Answer::Written(outcome)
            if outcome.statements.len() == count && outcome.statements.iter().all(is_changed) =>
        {
            Ok(())
        }
        other => Err(format!("a change of {count} accounts ended as {other:?}")),
    }
}

impl Activity for Ledgers {
    fn name(&self) -> &'static str {
        "ledgers"
    }

    fn collections(&self) -> Vec<Namespace> {
        (0..self.ledgers).map(ledger).collect()
    }

    fn setup(&mut self) -> Vec<Request> {
        // Repeating it changes nothing: the accounts are there.
        let open = |number: u64| {
            let accounts = 0..self.accounts as i64;
            let accounts = accounts.map(|id| doc! { "_id": id, "balance": OPENING_BALANCE });
            insert(ledger(number), accounts)
        };
        (0..self.ledgers).map(open).collect()
    }

    fn next(&mut self, _: u32, random: &mut Random, _: u64) -> Option<Job> {
        let mut account = || Account {
            ledger: random.below(self.ledgers),
            number: random.below(self.accounts) as i64,
        };
        let (from, mut to) = (account(), account());
        let amount = random.within(1..100) as i64;
        match random.below(8) {
            0 => {
                let request = transaction(self.reads(), false, random);
                Some(self.job(Doing::Look, request))
            }
            1 | 2 => {
                // Within one collection, to another account.
                to.ledger = from.ledger;
                if to == from {
                    to.number = (to.number + 1) % self.accounts as i64;
                }
                let request = Request::Write {
                    namespace: ledger(from.ledger),
                    change: Change::Update(vec![lend(from, -amount), lend(to, amount)]),
                };
                Some(self.job(Doing::Move { from, to, amount }, request))
            }
            _ => {
                to.ledger = (from.ledger + random.within(1..self.ledgers)) % self.ledgers;
                let looks = random.chance(1, 2);
                let reads = self.reads().filter(|_| looks);
                let writes =
                    [(from, -amount), (to, amount)].map(|(account, amount)| Request::Write {
                        namespace: ledger(account.ledger),
                        change: Change::Update(vec![add(account, amount)]),
                    });
                let request = transaction(reads.chain(writes), false, random);
                let doing = Doing::Transfer {
                    from,
                    to,
                    amount,
                    looks,
                };
                Some(self.job(doing, request))
            }
        }
    }

    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, _: u64) -> Result<(), String> {
        let doing = self.running.remove(&job).expect("a job ends once");
        let answer = match outcome {
            Outcome::Done(answer) => answer,
            Outcome::Failed => {
                self.outcomes[1] += 1;
                return Ok(());
            }
            Outcome::Unknown => {
                self.outcomes[2] += 1;
                if let Doing::Move { from, to, amount }
                | Doing::Transfer {
                    from, to, amount, ..
                } = doing
                {
                    self.uncertain.extend([(from, -amount), (to, amount)]);
                }
                return Ok(());
            }
        };
        let is_done = !matches!(
            answer,
            Answer::Transaction {
                is_committed: false,
                ..
            }
        );
        self.outcomes[usize::from(!is_done)] += 1;
        match (doing, answer) {
            (Doing::Move { from, to, amount }, answer) => {
                check_changed(&answer, 2)?;
                self.transferred(from, to, amount);
            }
            (Doing::ClosingRead(ledger), answer) => {
                for document in documents(answer)? {
                    let number_of = |field| number(&document, field);
                    let account = Account {
                        ledger,
                        number: number_of("_id")?,
                    };
                    self.closed.insert(account, number_of("balance")?);
                }
            }
            (
                Doing::Transfer { .. } | Doing::Look,
                Answer::Transaction {
                    is_committed,
                    mut answers,
                },
            ) => {
                let reads = match doing {
                    Doing::Transfer { looks: false, .. } => 0,
                    _ => self.ledgers as usize,
                };
                // Also of one that was given up, if it came so far.
                let writes = answers.split_off(reads.min(answers.len()));
                if reads > 0 && answers.len() == reads {
                    self.check_reads(answers)?;
                }
                for answer in &writes {
                    check_changed(answer, 1)?;
                }
                if let Doing::Transfer {
                    from, to, amount, ..
                } = doing
                    && is_committed
                {
                    self.transferred(from, to, amount);
                }
            }
            (doing, answer) => return Err(format!("{doing:?} was answered by {answer:?}")),
        }
        Ok(())
    }

    fn closing(&mut self, _: u64) -> Vec<Job> {
        let jobs = (0..self.ledgers).map(|number| {
            let all = read(&ledger(number), &doc! {});
            self.job(Doing::ClosingRead(number), all)
        });
        jobs.collect()
    }

    fn judge(&self) -> Result<(), String> {
        for (account, acknowledged) in &self.balances {
            let mut possible = BTreeSet::from([*acknowledged]);
            for (_, amount) in self.uncertain.iter().filter(|(it, _)| it == account) {
                possible.extend(possible.clone().iter().map(|balance| balance + amount));
            }
            let closed = self.closed.get(account);
            if !closed.is_some_and(|balance| possible.contains(balance)) {
                return Err(format!(
                    "{account:?} holds {closed:?}, but the transfers make one of {possible:?}"
                ));
            }
        }
        Ok(())
    }

    fn outcomes(&self) -> [usize; 3] {
        self.outcomes
    }
}
