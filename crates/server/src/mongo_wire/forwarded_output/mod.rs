//! `$out` and `$merge` on a secondary: it runs the pipeline, and the leader writes the results.
//!
//! The secondary authorizes the command and sends [`Step::Start`]. The leader then fetches the job and
//! its rows, one batch at a time, while the secondary polls for the outcome. Fetching bounds the
//! memory on both sides, and only replies can be large on the peer port. It also means that the
//! leader writes only what it got from a member, at the address in its own membership.
//!
//! No request is repeated, so no row is lost or written twice. After an error or a kill, the secondary
//! cancels the job and waits for its end, so that nothing is written after the client's reply.

mod leader;
mod secondary;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bson::RawDocumentBuf;
use bson::oid::ObjectId;
use node::NodeId;
use serde::{Deserialize, Serialize};

use super::server::Server;

pub(super) use secondary::{forward, is_forwarded};

/// The request kind on the peer transport.
pub(super) const REQUEST: u8 = 8;
/// For each step of a connection, including the reply.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The reply after the last rows. Any other is a sequence of documents.
const END_OF_ROWS: &[u8] = &[0];

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Step {
    /// To the leader.
    Start,
    /// To the leader, for an [`Outcome`].
    Outcome,
    /// To the leader.
    Cancel,
    /// To the secondary, for a [`Job`].
    Job,
    /// To the secondary.
    Rows,
}

#[derive(Serialize, Deserialize)]
struct Message {
    step: Step,
    job: ObjectId,
    /// The member that sends it.
    from: u64,
}

/// The parts of the command that the last stage depends on.
#[derive(Serialize, Deserialize)]
struct Job {
    database: String,
    collection: String,
    stage: RawDocumentBuf,
    constants: RawDocumentBuf,
    collation: Option<RawDocumentBuf>,
    bypass_validation: bool,
    write_concern: RawDocumentBuf,
    remaining_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Outcome {
    /// In the form of a write error.
    error: Option<RawDocumentBuf>,
    /// The `writeConcernError` of the reply, if it has one, as the only field.
    fields: RawDocumentBuf,
    /// All writes of the job precede this log index, or are at it.
    applied_index: u64,
}

/// Answers another member's request, on the thread of its connection.
pub(super) fn answer(server: &Arc<Server>, body: &[u8]) -> Result<Vec<u8>, String> {
    let Message { step, job, from } = decode(body)?;
    let jobs = &server.forwarded_outputs;
    let ended = || "the aggregation has ended".to_owned();
    let source = || jobs.sources.lock().get(&job).cloned().ok_or_else(ended);
    let writer = || jobs.outcomes.lock().get(&job).cloned().ok_or_else(ended);
    match step {
        Step::Start => leader::start(server, job, NodeId(from)).map(|()| Vec::new()),
        Step::Outcome => Ok(writer()?.outcome.take()),
        Step::Cancel => {
            writer()?.is_canceled.store(true, Ordering::Relaxed);
            Ok(Vec::new())
        }
        Step::Job => Ok(source()?.job.clone()),
        Step::Rows => Ok(source()?.rows.take()),
    }
}

/// The other member of a job.
#[derive(Clone)]
struct Partner {
    node: node::Node,
    address: String,
    job: ObjectId,
}

impl Partner {
    fn new(server: &Server, member: NodeId, job: ObjectId) -> Option<Partner> {
        Some(Partner {
            address: server.database.status().member(member)?.addresses.peer,
            node: server.database.node().clone(),
            job,
        })
    }

    /// Blocks until the reply arrives.
    fn ask(&self, step: Step) -> Result<Vec<u8>, String> {
        let (job, from) = (self.job, self.node.status().id.0);
        let body = encode(&Message { step, job, from })?;
        let node = &self.node;
        node.ask_peer(&self.address, REQUEST, &body, REQUEST_TIMEOUT)
    }

    async fn request(&self, server: &Server, step: Step) -> Result<Vec<u8>, String> {
        let partner = self.clone();
        let ask = move || partner.ask(step);
        let reply = database::containment::blocking(&server.database, "a forwarded write", ask);
        reply.await.map_err(|error| error.to_string())?
    }
}

fn encode(message: &impl Serialize) -> Result<Vec<u8>, String> {
    bson::serialize_to_vec(message).map_err(|error| error.to_string())
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    bson::deserialize_from_slice(bytes).map_err(|_| "malformed message".to_owned())
}
