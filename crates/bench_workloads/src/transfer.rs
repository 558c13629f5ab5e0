//! The transaction workload: transfers one unit between two accounts as a driver would, with two
//! updates and a commit in sequence, and retries the transaction on a transient error.
//!
//! The sum of the balances is invariant, and is verified at the end of the run.

use bson::raw::cstr;
use bson::{RawDocumentBuf, rawdoc};
use client::{Client, integer};
use load_generator::Template;
use splitmix::Random;

use super::BenchArgs;
use super::BenchError;
use super::prepared::{ID_MARK, template};

/// The isolation level of the benchmark's transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Level {
    /// Snapshot isolation
    Snapshot,
    /// Strict serializability
    Strict,
}

/// The reusable messages of a transfer.
pub(super) struct Transfer {
    pub statements: [Template; 2],
    pub commit: Template,
}

impl Transfer {
    pub fn new(args: &BenchArgs, session: &RawDocumentBuf) -> Transfer {
        let level = match args.level {
            Level::Snapshot => "snapshot",
            Level::Strict => "linearizable",
        };
        // Transfers change `balance`, whose sum the baseline updates of `n` do not affect.
        let update = |amount: i32| {
            let mut body = rawdoc! {
                "update": args.collection.as_str(), "ordered": true, "lsid": session.clone(), "txnNumber": Template::NUMBER,
                "autocommit": false, "$db": args.db.as_str(),
            };
            if amount < 0 {
                body.append(cstr!("startTransaction"), true);
                body.append(cstr!("readConcern"), rawdoc! { "level": level });
            }
            let update =
                rawdoc! { "q": { "_id": ID_MARK }, "u": { "$inc": { "balance": amount } } };
            template(&body, Some(("updates", &[update])))
        };
        let commit = rawdoc! {
            "commitTransaction": 1, "lsid": session.clone(), "txnNumber": Template::NUMBER, "autocommit": false, "$db": "admin",
        };
        Transfer {
            statements: [update(-1), update(1)],
            commit: template(&commit, None),
        }
    }
}

/// Two distinct random accounts.
pub(super) fn accounts(random: &mut Random, documents: u32) -> [i64; 2] {
    let documents = u64::from(documents);
    let from = random.below(documents);
    let to = (from + 1 + random.below(documents - 1)) % documents;
    [from, to].map(|account| i64::try_from(account).unwrap_or(0))
}

/// Fails unless the balances sum to zero.
pub(super) fn check_sum(client: &mut Client, args: &BenchArgs) -> Result<(), BenchError> {
    let group = rawdoc! { "$group": { "_id": null, "sum": { "$sum": "$balance" } } };
    let command = rawdoc! {
        "aggregate": args.collection.as_str(), "pipeline": [group], "cursor": {},
    };
    let reply = client.run(&args.db, &command)?;
    let cursor = reply.get_document("cursor").ok();
    let batch = cursor.and_then(|cursor| cursor.get_array("firstBatch").ok());
    let total = batch.and_then(|batch| batch.get_document(0).ok());
    match total.and_then(|total| integer(total, "sum")) {
        Some(0) => Ok(()),
        other => Err(BenchError::Failed(format!(
            "the account balances sum to {other:?} instead of 0: transactions were applied \
             partially or more than once"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        args: BenchArgs,
    }

    #[test]
    fn only_the_first_statement_begins_the_transaction() {
        let flags = ["bench", "--workload", "transaction", "--level", "strict"];
        let args = Flags::try_parse_from(flags).expect("sound flags").args;
        let transfer = Transfer::new(&args, &load_generator::new_session());
        let holds = |message: &Template, text: &str| {
            let mut parts = message.bytes().windows(text.len());
            parts.any(|part| part == text.as_bytes())
        };
        let [first, second] = &transfer.statements;
        for text in ["startTransaction", "linearizable"] {
            assert!(holds(first, text) && !holds(second, text), "{text}");
        }
        for message in [first, second, &transfer.commit] {
            assert!(holds(message, "autocommit") && message.writes());
        }
    }

    #[test]
    fn a_transfer_uses_two_distinct_existing_accounts() {
        let mut random = Random::new(3);
        let pairs: Vec<[i64; 2]> = (0..100).map(|_| accounts(&mut random, 3)).collect();
        assert!(pairs.iter().all(|[from, to]| from != to));
        let all = pairs.iter().flatten();
        assert_eq!(all.collect::<std::collections::BTreeSet<_>>().len(), 3);
        assert!(
            pairs
                .iter()
                .flatten()
                .all(|account| (0..3).contains(account))
        );
    }
}
