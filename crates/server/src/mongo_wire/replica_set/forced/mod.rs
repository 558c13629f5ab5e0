//! `replSetReconfig` with `force` on a member that has lost its majority: online disaster recovery.
//!
//! This is not a membership change of Raft. The old cluster is abandoned for one with a new id,
//! which its members reject in every handshake, and which has its own directory among the backups.
//!
//! 1. `survey` asks the members that can be reached, the *survivors*, for their logs. It fails if
//!    they have a leader, or are enough to elect one.
//! 2. `plan` chooses the *founder* among them, and derives the new cluster's first membership. If
//!    the founder is another member, the command is passed on to it.
//! 3. `founding` copies the best log to the founder, reserves every survivor, and then decides by
//!    one rename on the founder's disk. The survivors restart their nodes to do their
//!    [`node::succession::Duty`].
//! 4. A member that has missed the decision learns of it in [`watch_for_successor`].
//!
//! Two commands that reach a common member yield one cluster, because a member is reserved for one
//! founder at a time. Commands on both sides of a partition yield two, as in MongoDB.

mod exchange;
mod founding;
mod plan;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use bson::{RawDocument, RawDocumentBuf};
use database::containment::blocking;
use node::succession::PeerState;
use node::{FEATURE_LEVEL_FORCED_RECONFIG, Part};
use platform::{Entropy, OsEntropy};
use server_messages::forced::{Answer, Reply, Request, Step};
use server_messages::{decode, encode};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

pub(crate) use self::exchange::REQUEST;
use self::exchange::{Setback, ask, unexpected};
use self::plan::{ACTION, Plan};
use self::survey::{Survey, Survivor};
use super::config::SetConfig;
use super::parse::Proposal;
use super::reconfigure::{BUSY_PAUSE_MS_MAX, BUSY_TIMEOUT};
use crate::failure::{Code, Failure};
use crate::mongo_wire::server::Server;
use crate::security::users;

/// The interval between two questions to a member that cannot be reached.
const WATCH_PERIOD: Duration = Duration::from_secs(1);

/// Forces the configuration `given` on a member that is not the primary. Returns a warning for the
/// client once the decision is durable, or `None` if the configuration is the current one.
pub(crate) async fn run(server: &Server, given: &RawDocument) -> Result<Option<String>, Failure> {
    let proposal = prepare(server, given)?;
    if proposal.config == SetConfig::current(server, &server.database.status()) {
        return Ok(None);
    }
    require_consent(server)?;
    let give_up = Instant::now() + BUSY_TIMEOUT;
    loop {
        match attempt(server, &proposal, Some(given)).await {
            Ok(warning) => return Ok(Some(warning)),
            Err(Setback::Failed(failure)) => return Err(failure),
            Err(Setback::Busy(reason)) if Instant::now() >= give_up => {
                let message = format!("nothing was changed, because {reason}; try again");
                return Err(Failure::new(Code::ConflictingOperationInProgress, message));
            }
            Err(Setback::Busy(_)) => {}
        }
        let pause_ms = OsEntropy.next_u64() % BUSY_PAUSE_MS_MAX;
        sleep(Duration::from_millis(pause_ms)).await;
    }
}

/// Answers a peer request of the kind [`REQUEST`], on the thread of its connection.
pub(super) fn answer(server: &Arc<Server>, tasks: &Handle, body: &[u8]) -> Result<Vec<u8>, String> {
    let request: Request = decode(body)?;
    let answer = match (exchange::answer(server, &request), request.step) {
        (Ok(Answer::Done), Step::Found { config }) => {
            let task = tasks.spawn(found_for_another(server.clone(), config));
            tasks.block_on(task).map_err(|_| "the node is stopping")?
        }
        (answer, _) => answer.map_err(|error| error.to_string())?,
    };
    encode(&Reply { answer })
}

/// Asks the members that refuse or miss this member's connections whether its cluster has been
/// replaced, until the task is dropped. This fences an old majority too, once a partition heals.
pub(crate) async fn watch_for_successor(server: Arc<Server>) {
    let mut has_warned = false;
    loop {
        sleep(WATCH_PERIOD).await;
        if server.database.status().feature_level < FEATURE_LEVEL_FORCED_RECONFIG {
            continue;
        }
        for peer in server.database.node().peer_health().into_values() {
            if peer.state == PeerState::Unreachable {
                let asker = server.clone();
                // `ask` itself acts on the only answer that matters.
                let greeting = move || ask(&asker, Some(&peer.address.0), Step::Greet);
                let outcome = blocking(&server.database, "a replica set request", greeting).await;
                if let Ok(Err(Setback::Failed(failure))) = outcome
                    && failure.code == Code::InternalError
                    && !std::mem::replace(&mut has_warned, true)
                {
                    let notices = &server.diagnostics.notices;
                    notices.warn(Part::Replication, failure.message);
                }
            }
        }
    }
}

fn prepare(server: &Server, given: &RawDocument) -> Result<Proposal, Failure> {
    let mut proposal = Proposal::parse(given)?;
    ACTION.prepare(server, &mut proposal)?;
    Ok(proposal)
}

/// Fails unless the operator has allowed this member to give up the others.
fn require_consent(server: &Server) -> Result<(), Failure> {
    let rejected = |message| Err(Failure::new(Code::NotWritablePrimary, message));
    if server.database.node().is_witness() {
        return rejected(
            "this member is a witness (an arbiter), and has no data to continue with; force the \
             configuration on a data-bearing member, which also takes this member's log",
        );
    }
    if !server.settings.allow_forced_reconfig {
        return rejected(
            "a forced reconfiguration needs the primary and a majority too. If the majority is \
             permanently lost, restart this member with --allow-forced-reconfig and repeat the \
             command, or stop it and run `cstore recover`; both can lose acknowledged writes",
        );
    }
    // Without a leader, a member that has no users cannot know that the set has none.
    if server.settings.auth && !users::ever_existed(&server.database.local_snapshot()) {
        return Err(Failure::new(
            Code::Unauthorized,
            "the localhost exception does not cover a forced reconfiguration without a majority, \
             and this member has no users; use another member, or `cstore recover`",
        ));
    }
    Ok(())
}

/// Runs a command that another member has checked for consent and privileges.
async fn found_for_another(server: Arc<Server>, given: RawDocumentBuf) -> Answer {
    let outcome = match prepare(&server, &given) {
        Ok(proposal) => attempt(&server, &proposal, None).await,
        Err(failure) => Err(failure.into()),
    };
    match outcome {
        Ok(warning) => Answer::Founded(warning),
        Err(Setback::Busy(reason)) => Answer::Busy(reason),
        Err(Setback::Failed(failure)) => Answer::Failed {
            code: failure.code.number(),
            message: failure.message,
        },
    }
}

/// With `given`, the command may be passed on to a better founder.
async fn attempt(
    server: &Server,
    proposal: &Proposal,
    given: Option<&RawDocument>,
) -> Result<String, Setback> {
    let runtime = server.database.runtime();
    let turn = server.reconfiguring.lock().await;
    let survey = runtime.blocking(true, || Survey::take(server))?;
    let seats = plan::seats(server, &survey, &proposal.config).await?;
    let founder = plan::founder(&survey, &seats)?;
    if let Some(given) = given.filter(|_| founder.peer.is_some()) {
        drop(turn);
        return runtime.blocking(true, || pass_on(server, founder, given));
    }
    let plan = Plan::new(server, &survey, proposal, &seats)?;
    runtime.blocking(true, || founding::found(server, &survey, &plan))
}

fn pass_on(server: &Server, founder: &Survivor, given: &RawDocument) -> Result<String, Setback> {
    let config = given.to_owned();
    match ask(server, founder.peer.as_deref(), Step::Found { config })? {
        Some(Answer::Founded(warning)) => Ok(warning),
        None => Err(Setback::Failed(Failure::new(
            Code::HostUnreachable,
            format!(
                "{founder} was asked to continue the set, and has not answered; see rs.conf() there"
            ),
        ))),
        other => Err(unexpected(founder, other.as_ref())),
    }
}
