//! One operation's deadline, concerns, transaction and caller.

use std::any::Any;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use query::Interrupt;
use query_language::Context;

use crate::Database;
use crate::concerns::{ReadConcern, WriteConcern};
use crate::proposals::WriteProgress;
use crate::transactions::SessionTransaction;

/// The caller's record of the owner of a cursor or transaction. Opaque to this crate.
pub type Principal = Arc<dyn Any + Send + Sync>;

/// The unit of fairness: a source address together with the authenticated user, if there is one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClientId {
    /// The source address of the client's connections.
    pub address: IpAddr,
    /// The user's unique id.
    pub user: Option<[u8; 16]>,
}

/// The initiator of an operation. The defaults describe a local caller that never interrupts.
pub trait Caller: Sync {
    /// The client whose quotas the operation uses.
    fn client_id(&self) -> ClientId {
        ClientId {
            address: Ipv4Addr::LOCALHOST.into(),
            user: None,
        }
    }

    /// Whether the operation has been killed.
    fn is_killed(&self) -> bool {
        false
    }

    /// Whether an evaluation was interrupted, so that its result is incomplete.
    fn is_cut_short(&self) -> bool {
        false
    }

    /// Reports the progress of a long operation, in any unit.
    fn set_progress(&self, _done: u64, _total: u64) {}

    /// Returns a handle that stops a query when the operation is killed, or after `time_left`.
    fn interrupt(&self, _time_left: Option<Duration>) -> Interrupt {
        Interrupt::never()
    }
}

/// A [`Caller`] with the defaults.
pub struct Uninterrupted;

impl Caller for Uninterrupted {}

/// One operation.
pub struct OperationContext<'a> {
    /// The database that it runs on.
    pub database: &'a Arc<Database>,
    /// Its initiator.
    pub caller: &'a dyn Caller,
    /// The deadline, on the runtime's clock. It is only checked between steps, so a caller that
    /// must not wait beyond it also applies a timeout, and calls [`crate::proposals::finish_late`]
    /// when that expires.
    pub deadline: Option<Instant>,
    /// Its read concern.
    pub read_concern: ReadConcern,
    /// Its write concern.
    pub write_concern: WriteConcern,
    /// Whether this is a retryable write: its session records the statements, so that a retry
    /// executes none of them twice.
    pub is_retryable: bool,
    /// The enclosing transaction. `None` for the commit or abort itself.
    pub transaction: Option<Arc<SessionTransaction>>,
    /// The progress of its write.
    pub write: WriteProgress,
}

impl<'a> OperationContext<'a> {
    /// An operation with default concerns, no deadline and no transaction.
    pub fn new(database: &'a Arc<Database>, caller: &'a dyn Caller) -> Self {
        OperationContext {
            database,
            caller,
            deadline: None,
            read_concern: ReadConcern::default(),
            write_concern: WriteConcern::default(),
            is_retryable: false,
            transaction: None,
            write: WriteProgress::default(),
        }
    }

    /// The time until the deadline.
    pub fn remaining(&self) -> Option<Duration> {
        let deadline = self.deadline?;
        Some(deadline.saturating_duration_since(self.database.runtime.now()))
    }

    /// Returns the interrupt handle for a query that ends with this operation.
    pub fn interrupt(&self) -> Interrupt {
        let interrupt = self.caller.interrupt(self.remaining());
        interrupt.with_search(self.database.search_provider())
    }

    /// Whether the deadline has passed.
    pub fn is_out_of_time(&self) -> bool {
        self.remaining().is_some_and(|left| left.is_zero())
    }
}

/// The evaluation context of a query: the time, and random numbers seeded by `unique`.
pub fn query_context(now_ms: i64, unique: ObjectId) -> Context {
    let [t0, t1, t2, t3, process_and_counter @ ..] = unique.bytes();
    // Shift the seconds clear of the counter's bits. If the XOR mixed the two, different ids of one
    // process could give the same seed.
    let seconds = u64::from(u32::from_be_bytes([t0, t1, t2, t3]));
    let seed = u64::from_be_bytes(process_and_counter) ^ (seconds << 32);
    Context::at(now_ms, seed).with_strict_syntax(true)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bson::{RawArrayBuf, rawdoc};
    use query_language::aggregation::Pipeline;

    use super::*;

    #[test]
    fn consecutive_queries_get_different_random_numbers() {
        let documents: RawArrayBuf = (0..64).map(|n| rawdoc! { "n": n }).collect();
        for stage in [
            rawdoc! { "$sample": { "size": 12 } },
            rawdoc! { "$match": { "$sampleRate": 0.5 } },
            rawdoc! { "$group": { "_id": null, "n": { "$first": { "$rand": {} } } } },
        ] {
            let stages = RawArrayBuf::from_iter([stage]);
            let run = |number: u32| {
                // Simulates a process that generates 500 ids per second.
                let [_, counter @ ..] = number.to_be_bytes();
                let unique = ObjectId::from_parts(number / 500, [1, 2, 3, 4, 5], counter);
                let pipeline = Pipeline::parse(&stages, &query_context(0, unique)).expect("valid");
                let input = document::raw::members(&documents);
                let input = input.map(|it| Ok(it.as_document().expect("a document").to_owned()));
                let rows = pipeline.run(Box::new(input.collect::<Vec<_>>().into_iter()));
                rows.flat_map(|row| row.expect("a row").into_bytes())
                    .collect()
            };
            let results: BTreeSet<Vec<u8>> = (0..1_500).map(run).collect();
            assert_eq!(results.len(), 1_500, "{stages:?}");
        }
    }
}
