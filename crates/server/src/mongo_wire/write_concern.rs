//! Write concerns that demand more than the baseline: every acknowledged write is already durable
//! on a majority and applied on this member.
//!
//! `w: n` and tagged write concerns are met once enough members, voting or not, have applied the
//! write, so that reads on those members see it. `w: "verified"` is met once a majority of the voters
//! has applied it with the same outcome as this member. Witnesses apply nothing, and are left out
//! of all of these counts.
//!
//! A concern that the membership cannot meet, or an unknown mode, yields a `writeConcernError`, and
//! the write is not undone. The same holds for a write that took effect only after `wtimeout`
//! (error 64) or `maxTimeMS` (error 50) had expired. Drivers depend on the difference between those
//! two codes: after 64, they retry a commit with `w: "majority"`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bson::RawDocumentBuf;
use database::{Acknowledgement, OperationContext, VERIFIED, WriteConcern, read_point};
use document::raw::DocumentWriter;
use node::{FEATURE_LEVEL_NON_VOTING, NodeId, NodeStatus, TagCounts, Tags};
use state_machine::{FEATURE_LEVEL_RESULTS, FEATURE_LEVEL_TIMING};
use tokio::time::{Instant, sleep, timeout_at};

use super::server::Server;
use crate::diagnostics::cluster_status;
use crate::failure::{Code, WriteConcernError};
use crate::request::{bounded_name, write_w};

/// The interval at which members of an older feature level are polled for their applied index.
const PROGRESS_PERIOD: Duration = Duration::from_millis(20);

/// Which members must have applied a write.
pub(crate) enum Requirement {
    /// At least this many members.
    Members(usize),
    /// Every data voter.
    Voters,
    /// Members that together have at least the given number of distinct values of each tag.
    Tags(TagCounts),
    /// A majority of the data voters, whose checksums equal this member's.
    Verified,
}

impl Requirement {
    /// What `w` requires beyond a majority, if anything; an error if the members cannot meet it.
    pub(crate) fn of(
        w: &Acknowledgement,
        server: &Server,
    ) -> Result<Option<Requirement>, WriteConcernError> {
        let requirement = match w {
            Acknowledgement::Majority | Acknowledgement::Members(0 | 1) => return Ok(None),
            Acknowledgement::Members(members) => {
                Requirement::Members(usize::try_from(*members).unwrap_or(usize::MAX))
            }
            Acknowledgement::Tags(counts) => Requirement::Tags(counts.clone()),
            Acknowledgement::Tagged(_) if is_built_in_verified(w, server) => {
                return Requirement::verified(server);
            }
            Acknowledgement::Tagged(name) => {
                let modes = server.database.status().write_concern_modes();
                let counts = modes.get(name).ok_or_else(|| {
                    let message = format!(
                        "No write concern mode named '{name}' found in replica set configuration"
                    );
                    WriteConcernError::new(Code::UnknownReplWriteConcern, message)
                })?;
                Requirement::Tags(counts.clone())
            }
        };
        requirement.check_satisfiable(&server.database.status())?;
        Ok(Some(requirement))
    }

    fn verified(server: &Server) -> Result<Option<Requirement>, WriteConcernError> {
        let status = server.database.status();
        let is_sole_voter = Requirement::Verified.is_met(&status, |id| id == status.id);
        // From this level on, the comparison of the data starts the checksum without any write.
        let starts_checksum = status.feature_level >= FEATURE_LEVEL_TIMING;
        if is_sole_voter || starts_checksum || server.database.has_checksum() {
            return Ok(Some(Requirement::Verified));
        }
        let message = format!(
            "w: \"{VERIFIED}\" requires the members' checksums, which start with the first write of \
             a document at feature level {FEATURE_LEVEL_RESULTS}"
        );
        Err(WriteConcernError::new(
            Code::UnsatisfiableWriteConcern,
            message,
        ))
    }

    fn check_satisfiable(&self, status: &NodeStatus) -> Result<(), WriteConcernError> {
        let mut message = "Not enough data-bearing nodes".to_owned();
        if let Requirement::Tags(counts) = self {
            let members = status.members().filter(|(_, member)| !member.witness);
            let tags: Vec<Tags> = members.map(|(_, member)| member.tags).collect();
            let is_unknown = |name: &&String| tags.iter().all(|it| it.get(name).is_none());
            if let Some(name) = counts.0.keys().find(is_unknown) {
                let message = format!("No replica set tag key {} in config", bounded_name(name));
                return Err(WriteConcernError::new(Code::NoSuchKey, message));
            }
            message = format!("Not enough nodes match write concern mode \"{counts}\"");
        }
        if self.is_met(status, |_| true) {
            return Ok(());
        }
        Err(WriteConcernError::new(
            Code::UnsatisfiableWriteConcern,
            message,
        ))
    }

    fn is_met(&self, status: &NodeStatus, has_applied: impl Fn(NodeId) -> bool) -> bool {
        let members = status.membership.members.keys().copied();
        let members = members.filter(|id| !status.is_witness(*id) && has_applied(*id));
        match self {
            Requirement::Members(wanted) => members.count() >= *wanted,
            Requirement::Voters => {
                let mut voters = status.membership.voters.iter();
                voters.all(|id| status.is_witness(*id) || has_applied(*id))
            }
            Requirement::Verified => status.membership.has_data_quorum(has_applied),
            Requirement::Tags(counts) => {
                let members = members.filter_map(|id| status.member(id));
                let tags: Vec<Tags> = members.map(|member| member.tags).collect();
                counts.is_met_by(tags.iter())
            }
        }
    }

    /// Waits until the required members reach this member's applied index. Durability is not
    /// enough, because the client may read from any of them next.
    pub(crate) async fn wait(
        &self,
        server: &Arc<Server>,
        context: &OperationContext<'_>,
        deadline: Option<Instant>,
    ) -> Result<(), WriteConcernError> {
        let index = server.database.applied_index();
        let is_max_time = deadline == context.deadline.map(Instant::from);
        let mut others = BTreeSet::new();
        loop {
            let status = server.database.status();
            if self.is_met(&status, |id| id == status.id || others.contains(&id)) {
                return Ok(());
            }
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(timed_out(is_max_time));
            }
            if context.caller.is_killed() {
                return Err(WriteConcernError::new(
                    Code::Interrupted,
                    "operation was interrupted",
                ));
            }
            // Check again on every iteration: a member may have been removed, or have changed its
            // tags.
            self.check_satisfiable(&status)?;
            if !server.database.view().is_primary() {
                return Err(stepped_down());
            }
            if let Requirement::Verified = self {
                if reply_by(deadline, is_max_time, read_point::verify(context, index)).await? {
                    return Ok(());
                }
                continue;
            }
            if status.feature_level < FEATURE_LEVEL_NON_VOTING {
                others = ask_older_members(server, index, !others.is_empty()).await;
                continue;
            }
            let reported = read_point::applied_by(&server.database, index, others.len());
            others = reply_by(deadline, is_max_time, reported).await?;
        }
    }
}

/// Whether `w` names the mode [`VERIFIED`], and the cluster defines no mode of that name.
pub(crate) fn is_built_in_verified(w: &Acknowledgement, server: &Server) -> bool {
    w.is_verified() && !defines_verified(server)
}

fn defines_verified(server: &Server) -> bool {
    let modes = server.database.status().write_concern_modes();
    modes.get(VERIFIED).is_some()
}

/// Awaits a reply from the node, which is `None` if this member cannot give one as the leader.
async fn reply_by<T>(
    deadline: Option<Instant>,
    is_max_time: bool,
    reply: impl Future<Output = Option<T>>,
) -> Result<T, WriteConcernError> {
    let reply = match deadline {
        Some(deadline) => timeout_at(deadline, reply)
            .await
            .map_err(|_| timed_out(is_max_time))?,
        None => reply.await,
    };
    reply.ok_or_else(stepped_down)
}

/// The `errInfo` of a write concern error, which echoes the write concern as in MongoDB.
fn info(concern: &WriteConcern, code: Code) -> Option<RawDocumentBuf> {
    let mut info = DocumentWriter::new();
    if code == Code::WriteConcernTimeout {
        info.bool("wtimeout", true);
    }
    info.open_document("writeConcern");
    write_w(&concern.w, &mut info);
    let timeout_ms = concern.timeout_ms.unwrap_or(0);
    info.i64("wtimeout", i64::try_from(timeout_ms).unwrap_or(i64::MAX));
    info.close();
    Some(info.finish())
}

/// Waits for the request's write concern. Returns the error if it is unsatisfiable or times out.
pub(crate) async fn unmet(
    server: &Arc<Server>,
    context: &OperationContext<'_>,
) -> Option<WriteConcernError> {
    let error = wait(server, context).await.err()?;
    let info = info(&context.write_concern, error.code);
    Some(WriteConcernError { info, ..error })
}

fn timed_out(is_max_time: bool) -> WriteConcernError {
    if is_max_time {
        return WriteConcernError::new(Code::MaxTimeMSExpired, "operation exceeded time limit");
    }
    WriteConcernError::new(
        Code::WriteConcernTimeout,
        "waiting for replication timed out",
    )
}

fn stepped_down() -> WriteConcernError {
    WriteConcernError::new(
        Code::PrimarySteppedDown,
        "this member lost its leadership while waiting for replication",
    )
}

async fn wait(
    server: &Arc<Server>,
    context: &OperationContext<'_>,
) -> Result<(), WriteConcernError> {
    let concern = &context.write_concern;
    if context.write.is_late() {
        let remaining = context.remaining();
        return Err(timed_out(remaining == Some(Duration::ZERO)));
    }
    let requirement = if context.write.repeats_verified_commit() && !defines_verified(server) {
        Requirement::verified(server)?
    } else {
        Requirement::of(&concern.w, server)?
    };
    let Some(requirement) = requirement else {
        return Ok(());
    };
    let deadline = concern
        .timeout_ms
        .map(|ms| Instant::now() + Duration::from_millis(ms));
    let deadline = deadline
        .into_iter()
        .chain(context.deadline.map(Instant::from))
        .min();
    requirement.wait(server, context, deadline).await
}

/// The members, this one included, that have applied `index`. Older versions do not report that in
/// heartbeat replies, so each is sent a status request.
async fn ask_older_members(server: &Arc<Server>, index: u64, is_retry: bool) -> BTreeSet<NodeId> {
    if is_retry {
        sleep(PROGRESS_PERIOD).await;
    }
    let reports = cluster_status::collect(&server.diagnostics).await;
    let having = reports
        .iter()
        .filter(|report| report.reachable && report.applied_index >= index);
    having.map(|report| NodeId(report.id)).collect()
}
