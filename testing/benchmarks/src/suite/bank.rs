//! The transaction mix. Every transaction reads two accounts; 70% then transfer an amount between
//! them and append to a ledger, 10% do the same and abort, and 20% only commit. A transaction that
//! meets a conflict is repeated, and the repetitions count towards its time.
//!
//! Afterwards every account must have the balance that the acknowledged transfers add up to.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use bson::rawdoc;
use splitmix::Random;

use super::results::Figures;
use super::target::Target;
use crate::load::LoadError;
use crate::mongo::{Script, Session, readable};

const ACCOUNTS: u64 = 10_000;
const OPENING_BALANCE: i64 = 1_000;

pub(super) fn run(target: &Target, clients: usize) -> Result<Figures, LoadError> {
    let bank = Arc::new(Bank {
        accounts: format!("accounts{clients}"),
        ledger: format!("ledger{clients}"),
        balances: (0..ACCOUNTS).map(|_| OPENING_BALANCE.into()).collect(),
        transfers: AtomicU64::new(0),
    });
    let account = |id| rawdoc! { "_id": id as i32, "balance": OPENING_BALANCE };
    target.load(&bank.accounts, ACCOUNTS, account)?;
    target.command(rawdoc! { "create": bank.ledger.as_str() })?;
    let figures = target.run_script(&bank, clients, false)?;
    target.expect_count(&bank.ledger, rawdoc! {}, bank.transfers.load(Relaxed))?;
    let accounts = target.read(rawdoc! { "find": bank.accounts.as_str(), "sort": { "_id": 1 } })?;
    for (id, expected) in bank.balances.iter().enumerate() {
        let (expected, found) = (expected.load(Relaxed), accounts.get(id));
        if found.and_then(|it| it.get_i64("balance").ok()) != Some(expected) {
            let found = found.map_or("missing".to_owned(), |it| readable(it));
            return Err(LoadError::Wrong(format!(
                "account {id} should have {expected} but is {found}"
            )));
        }
    }
    Ok(figures)
}

struct Bank {
    accounts: String,
    ledger: String,
    balances: Vec<AtomicI64>,
    transfers: AtomicU64,
}

#[derive(Clone, Copy, PartialEq)]
enum Ending {
    ReadOnly,
    Abort,
    Commit,
}

impl Script for Bank {
    async fn operate(&self, session: &mut Session, random: &mut Random) -> Result<(), LoadError> {
        let from = random.below(ACCOUNTS);
        let pair = [from, (from + random.within(1..ACCOUNTS)) % ACCOUNTS].map(|id| id as i32);
        let amount = random.within(1..100) as i64;
        let ending = match random.below(10) {
            0 => Ending::Abort,
            1 | 2 => Ending::ReadOnly,
            _ => Ending::Commit,
        };
        loop {
            match self.attempt(session, pair, amount, ending).await {
                Err(LoadError::Command(error)) if error.is_transient() && !error.is_retryable() => {
                }
                decided => return decided,
            }
        }
    }
}

impl Bank {
    async fn attempt(
        &self,
        session: &mut Session,
        [from, to]: [i32; 2],
        amount: i64,
        ending: Ending,
    ) -> Result<(), LoadError> {
        let accounts = self.accounts.as_str();
        let find = rawdoc! { "find": accounts, "filter": { "_id": { "$in": [from, to] } } };
        if session.begin(find).await?.len() != 2 {
            return Err(LoadError::Wrong(format!(
                "account {from} or {to} is missing"
            )));
        }
        if ending == Ending::ReadOnly {
            return session.commit().await;
        }
        let changes = [(from, -amount), (to, amount)];
        for (id, change) in changes {
            let update = rawdoc! { "q": { "_id": id }, "u": { "$inc": { "balance": change } } };
            session
                .statement(rawdoc! { "update": accounts, "updates": [update] })
                .await?;
        }
        let entry =
            rawdoc! { "_id": bson::oid::ObjectId::new(), "from": from, "to": to, "amount": amount };
        session
            .statement(rawdoc! { "insert": self.ledger.as_str(), "documents": [entry] })
            .await?;
        if ending == Ending::Abort {
            return session.abort().await;
        }
        session.commit().await?;
        for (id, change) in changes {
            self.balances[id as usize].fetch_add(change, Relaxed);
        }
        self.transfers.fetch_add(1, Relaxed);
        Ok(())
    }
}
