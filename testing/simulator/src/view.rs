//! What checkers see: the machines after each step, and the messages.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use consensus::{Envelope, NodeId};

use crate::clock::Micros;
use crate::machine::Machine;

/// The world as it stands.
pub struct WorldView<'a> {
    /// Simulated time.
    pub now: Micros,
    /// Every machine there ever was, by number.
    pub machines: &'a [Machine],
    /// The members that the operator has ever asked to promote.
    pub promotions_requested: &'a BTreeSet<NodeId>,
}

/// What one consumer received from its change stream, over all resumes.
pub struct Consumed {
    /// What it watched; `None` for the whole database.
    pub collection: Option<&'static str>,
    /// The first log index that it asked for.
    pub start: u64,
    /// In the order of arrival.
    pub events: Vec<RawDocumentBuf>,
    /// A member had no further events up to this log index.
    pub complete: u64,
}

impl Consumed {
    /// Nothing yet.
    pub fn starting_at(collection: Option<&'static str>, start: u64) -> Consumed {
        Consumed {
            collection,
            start,
            events: Vec::new(),
            complete: 0,
        }
    }

    /// The log index of the last event, or of the start.
    pub fn reached(&self) -> u64 {
        let last = self.events.last();
        let token = last.and_then(|event| event.get_document("_id").ok());
        let index = token.and_then(database::change_streams::log_index_of);
        index.unwrap_or(self.start)
    }
}

/// Nothing, or what is wrong.
pub type CheckResult = Result<(), String>;

/// Judges the cluster while it runs. A finding ends the simulation.
pub trait Checker {
    /// Whether it must be left out of a run with a divergent member.
    fn needs_equal_states(&self) -> bool {
        false
    }

    /// A process started on this machine, after a crash, a stop or for the first time. `wiped`: its directory was emptied
    /// since the last one.
    fn started(&mut self, view: &WorldView<'_>, machine: usize, wiped: bool) -> CheckResult {
        let _ = (view, machine, wiped);
        Ok(())
    }

    /// A worker of the node on this machine has been stepped; nothing else changed since the last call.
    fn stepped(&mut self, view: &WorldView<'_>, machine: usize) -> CheckResult;

    /// A member sends this.
    fn sent(&mut self, envelope: &Envelope) -> CheckResult {
        let _ = envelope;
        Ok(())
    }

    /// This is about to reach its receiver.
    fn delivered(&mut self, envelope: &Envelope) {
        let _ = envelope;
    }

    /// Everything has healed and is at rest.
    fn at_rest(&mut self, view: &WorldView<'_>) -> CheckResult {
        let _ = view;
        Ok(())
    }

    /// Called after [`Checker::at_rest`], for each change stream that was read.
    fn consumed(&mut self, stream: &Consumed) -> CheckResult {
        let _ = stream;
        Ok(())
    }
}
