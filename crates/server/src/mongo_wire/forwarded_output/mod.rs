//! `$out` and `$merge` on a secondary, which runs the pipeline while the leader writes the results.
//!
//! The secondary authorizes the command and sends [`Step::Start`]. The leader then pulls the job
//! and its rows, one batch at a time, while the secondary polls for the outcome. Pulling bounds the
//! memory on both sides, and suits the peer port, where only replies can be large. It also means
//! that the leader writes only rows that it fetched from a member's address as recorded in its own
//! membership.
//!
//! A failed request is never retried, so no row is lost or written twice. After an error or a kill,
//! the secondary cancels the job and waits for its end, so that nothing is written after the
//! client's reply.

mod leader;
mod secondary;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bson::oid::ObjectId;
use node::NodeId;
use server_messages::forwarded_output::{Job, Message, Outcome, Step};
use server_messages::{decode, encode};

use super::server::Server;

pub(super) use secondary::{forward, is_forwarded};

/// The request kind on the peer transport.
pub(super) const REQUEST: u8 = 8;
/// The timeout for each step of a peer request, including the wait for the reply.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The reply to `Step::Rows` after the last batch. Every other reply is a sequence of documents.
const END_OF_ROWS: &[u8] = &[0];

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

/// The member at the other end of a job: the leader for the secondary, and vice versa.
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

    /// Sends a request, and blocks until the reply arrives.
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
