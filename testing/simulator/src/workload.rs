//! What clients do to the cluster, and whether the answers they got can be right.
//!
//! An [`Activity`] makes [`Job`]s and judges their outcomes. [`Mixed`] is the workload that the world drives: its
//! clients do jobs of all activities by turns, and behave as drivers do: they give up on an attempt after a while and,
//! where that is safe, send the same again under the same session stamp.
//!
//! To add an activity: a file in here with a type that implements [`Activity`], and a line in [`all`].

mod bulk_loads;
mod claims;
mod client_transaction;
mod counters;
mod documents;
mod generated;
pub(crate) mod increments;
mod insertion_order;
mod ledgers;
mod lists;
mod mixed;
mod registers;
mod request;
mod searches;
mod timestamps;
mod transfers;
mod unique_keys;

#[cfg(test)]
mod tests;

pub(crate) use documents::update;
pub use documents::{DATABASE, clustered_options, find};
pub use generated::generated_namespace;
pub use mixed::{ClientId, Mixed};
pub use request::{Answer, Call, Change, Request, TransactionRequest};

use bson::{RawDocument, RawDocumentBuf};
use state_machine::{Namespace, Snapshot};

use crate::history::Outcome;
use crate::machine::SimulatedNode;
use crate::random::Random;
use crate::replay::Coverage;

/// One operation of a client: retried until it is answered or its time is up.
#[derive(Clone, Debug)]
pub struct Job {
    /// Chosen by the workload, which knows the job by it; used once.
    pub number: u64,
    /// What to ask.
    pub request: Request,
    /// Whether a write goes under a session stamp, and so may be sent again when no answer came.
    pub stamped: bool,
}

/// A kind of use that says what answers are right.
pub trait Activity {
    /// For reports.
    fn name(&self) -> &'static str;

    /// How many operations clients begin of it for one of another kind.
    fn share(&self) -> usize {
        1
    }

    /// The collections that it uses.
    fn collections(&self) -> Vec<Namespace>;

    /// Requests to be done before anything else, one after another. Each may happen more than once.
    fn setup(&mut self) -> Vec<Request>;

    /// Called after a member has made progress, before any client can learn of it.
    fn observe(&mut self, _node: &SimulatedNode) -> Result<(), String> {
        Ok(())
    }

    /// The next operation of a client, which begins at `order`. `None`: nothing to do just now.
    fn next(&mut self, client: u32, random: &mut Random, order: u64) -> Option<Job>;

    /// The answers in a transaction that is about to be completed with an unknown outcome.
    fn undecided(&mut self, _job: u64, _answers: &[Answer]) {}

    /// A job's end, seen at `order`; orders ascend over all clients. An error is a finding.
    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, order: u64) -> Result<(), String>;

    /// Reads of everything, for when the faults are over. Each must succeed.
    fn closing(&mut self, order: u64) -> Vec<Job>;

    /// Judges the whole run, once every job has ended.
    fn judge(&self) -> Result<(), String>;

    /// The cases that the run has reached, once it is judged.
    fn coverage(&self) -> Coverage {
        Coverage::default()
    }

    /// Operations so far: done, failed, unknown.
    fn outcomes(&self) -> [usize; 3];
}

/// Every activity, with sizes drawn for this run.
pub fn all(random: &mut Random) -> Vec<Box<dyn Activity>> {
    vec![
        Box::new(registers::Registers::new(random)),
        Box::new(counters::Counters::new(random)),
        Box::new(unique_keys::UniqueKeys::new(random)),
        Box::new(transfers::Transfers::new(random)),
        Box::new(bulk_loads::BulkLoads::new(random)),
        Box::new(lists::Lists::new(random)),
        Box::new(ledgers::Ledgers::new(random)),
        Box::new(claims::Claims::new(random)),
        Box::new(insertion_order::InsertionOrder::new(random)),
        Box::new(timestamps::Timestamps::default()),
    ]
}

/// All documents of a collection, in natural order; none if it does not exist.
fn all_documents(
    snapshot: &Snapshot,
    namespace: &Namespace,
) -> Result<Vec<RawDocumentBuf>, String> {
    let Some(collection) = snapshot.collection(namespace) else {
        return Ok(Vec::new());
    };
    let documents = snapshot.scan(collection.id).map(|entry| {
        let (_, document) = entry.map_err(|fault| fault.to_string())?;
        RawDocument::from_bytes(&document)
            .map(ToOwned::to_owned)
            .map_err(|error| format!("a stored document is damaged: {error}"))
    });
    documents.collect()
}

/// Checks what must hold in every state, however old, at any member: nobody but the activities has written.
pub fn check_state(snapshot: &Snapshot) -> Result<(), String> {
    transfers::check_state(snapshot)?;
    ledgers::check_state(snapshot)?;
    unique_keys::check_state(snapshot)
}
