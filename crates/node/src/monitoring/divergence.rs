//! Divergence detection: members compare the running checksums of what they have applied.
//!
//! Each member sends a report of its *checkpoints* with the transport's ping, once a second to
//! every peer. A checkpoint is the checksum at one log position. Only checkpoints of the same index
//! and term are compared, and by Raft's log matching property those cover the same entries. So
//! delay, loss, lag and restarts can postpone a verdict, but cannot cause a wrong one.
//!
//! Busy members are rarely at the same index. Each therefore keeps the checkpoints at its applied
//! index rounded down to a multiple of every power of two: at index 13, those at 8, 12 and 13. Two
//! members that are `n` entries apart usually share a checkpoint that is a small multiple of `n`
//! entries old, and idle members share the newest. An old checkpoint is enough, because a
//! difference persists in all later checksums.
//!
//! A member is *outvoted* if a majority of the voters, and at least two, agree on another checksum.
//! Leadership plays no part. A witness has no checksum, so *voter* means data voter in this file.
//!
//! A member is *disputed* while it differs from a voter, and no majority has confirmed its checksum
//! since. It may yet be outvoted, so as the leader it acknowledges no write. Only a mismatch starts
//! a dispute: missing or late reports never do.
//!
//! A report can *request* one in return, which the peer sends once it has applied as much. The
//! leader does that for writes that wait for a majority's checksum (`workers::verifications`).
//!
//! A snapshot copies its sender's faults. The receiver therefore *abstains* from both majorities
//! until its whole data has matched that of every voter, or until it differs from the sender.

use std::collections::{BTreeMap, VecDeque};

use consensus::{LogIndex, LogPosition, Membership, NodeId, Term};
use state_machine::{Checksum, Reply, StateMachine, StatementResult};

use super::data_comparison::DataComparison;

const REPORT_VERSION: u8 = 1;
/// The encoded size of a checkpoint: log index, term and checksum, each a u64.
const CHECKPOINT_BYTES: usize = 24;
/// A member keeps at most one checkpoint for each bit of a log index.
const CHECKPOINTS_MAX: usize = u64::BITS as usize;
/// The minimum number of peers that must agree on another checksum to outvote a member. A single
/// peer cannot show which of the two is wrong.
const OPPONENTS_MIN: usize = 2;
/// The number of latest entries whose checkpoints are all kept: 96 KiB.
const RECENT_MAX: usize = 4_096;
/// The minimum number of ticks between the extra reports that routine failures of writes cause.
const URGENT_REPORT_TICKS: u32 = 10;

/// The result of comparing this member's checksum with those of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChecksumStatus {
    /// The highest log index at which a majority of the voters is known to have had this member's
    /// checksum.
    pub verified_index: Option<u64>,
    /// The members whose checksum differs, each with the first log index at which that was seen.
    pub mismatches: BTreeMap<NodeId, u64>,
    /// Whether a voter's checksum differs and no majority agrees with this member. A leader then
    /// acknowledges no write.
    pub is_disputed: bool,
    /// The log index at which the last comparison of the whole data ended, since this process
    /// started. Its result is known once `verified_index` reaches it.
    pub data_compared_index: Option<u64>,
    /// The bytes that such comparisons have read since this process started.
    pub data_compared_bytes: u64,
    /// The last log entry that the leader computed from a document that differs on this member.
    pub skipped_index: Option<u64>,
}

/// The result of one comparison.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// Mismatches that were not known before.
    pub new_mismatches: Vec<(NodeId, LogIndex)>,
    /// Set if a majority has outvoted this member, which must then stop and resync.
    pub outvoted: Option<Outvoted>,
}

/// The evidence that this member has diverged.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outvoted {
    index: LogIndex,
    own: Checksum,
    majority: Checksum,
    opponents: Vec<NodeId>,
}

/// This member's checkpoints and the latest report of each peer.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    own: Report,
    reports: BTreeMap<NodeId, Report>,
    status: ChecksumStatus,
    /// Consecutive checkpoints. With them, a peer that is slightly behind is compared at its very
    /// last entry.
    recent: VecDeque<Checkpoint>,
    /// Whether a report has not been compared up to its end.
    has_news: bool,
    /// Whether the peers should get a report now, because it may show them a mismatch.
    is_report_urgent: bool,
    ticks_to_report: u32,
    /// The index up to which a peer has requested reports, until one has reached it.
    requested: Option<LogIndex>,
    /// The end of the last report that was sent on request.
    answered: Option<LogIndex>,
    /// The other voters, as of the last comparison.
    voters: Vec<NodeId>,
    /// Like `verified_index`, without the members that abstain.
    confirmed_index: Option<u64>,
    /// Set while this member abstains.
    copy: Option<UnconfirmedCopy>,
    pub data: DataComparison,
}

/// A state that came from a snapshot.
#[derive(Debug)]
struct UnconfirmedCopy {
    source: NodeId,
    /// Whether a comparison of the whole data has begun since, and the log index at which it ended.
    has_pass_begun: bool,
    pass_end: Option<LogIndex>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Checkpoint {
    position: LogPosition,
    checksum: Checksum,
}

#[derive(Debug, Default)]
struct Report {
    /// A digest of the set of voters that the sender knows. A sender that abstains inverts it, so
    /// that no release counts its report.
    voters: u32,
    /// The sender's checkpoints, oldest first.
    checkpoints: Vec<Checkpoint>,
    /// Whether the sender requests a report in return. Encoded by repeating the last checkpoint,
    /// which changes nothing for a release that knows no requests.
    is_request: bool,
}

impl Comparison {
    /// Resets this member's checkpoints after the state was opened or replaced by a snapshot.
    /// `source` is the member of whose state it is an unconfirmed copy.
    pub fn restart(&mut self, machine: &StateMachine, source: Option<NodeId>) {
        self.copy = source.map(|source| UnconfirmedCopy {
            source,
            has_pass_begun: false,
            pass_end: None,
        });
        self.status.mismatches.retain(|id, _| Some(*id) != source);
        self.own.checkpoints.clear();
        self.recent.clear();
        self.data.forget_scope();
        let applied = machine.applied();
        let position = LogPosition {
            index: LogIndex(applied.index),
            term: Term(applied.term),
        };
        self.applied(position, applied.checksum);
    }

    /// Records a checkpoint after an entry was applied. Does nothing while the state machine has no
    /// checksum yet.
    pub fn applied(&mut self, position: LogPosition, checksum: Option<Checksum>) {
        let Some(checksum) = checksum else { return };
        let checkpoints = &mut self.own.checkpoints;
        let alignment = |position: LogPosition| position.index.0.trailing_zeros();
        let is_superseded = |it: &mut Checkpoint| alignment(it.position) <= alignment(position);
        while checkpoints.pop_if(is_superseded).is_some() {}
        checkpoints.push(Checkpoint { position, checksum });
        assert!(checkpoints.len() <= CHECKPOINTS_MAX, "alignments decrease");
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(Checkpoint { position, checksum });
    }

    /// Records the reply to the command at `index`, and returns whether a client may be given it.
    pub fn replied(&mut self, index: u64, reply: &Reply) -> bool {
        match reply {
            Reply::DataCompared(slice) => {
                self.data.applied(slice);
                self.status.data_compared_bytes += slice.bytes;
                if let Some(copy) = &mut self.copy {
                    copy.has_pass_begun |= slice.is_first;
                    if copy.has_pass_begun && slice.next.is_none() {
                        copy.pass_end = Some(LogIndex(index));
                    }
                }
                if slice.next.is_none() {
                    self.status.data_compared_index = Some(index);
                    self.is_report_urgent = true;
                }
            }
            // The leader may have applied what this member has not, and be building on it.
            Reply::Results(results) => {
                let has_failed =
                    |(_, it): &(_, StatementResult)| matches!(it, StatementResult::Failed(_));
                self.is_report_urgent |=
                    !results.is_complete || results.results.iter().any(has_failed);
            }
            Reply::Failed(_) => self.is_report_urgent = true,
            _ => {}
        }
        if reply.shows_divergence() {
            if self.status.skipped_index <= self.status.verified_index {
                self.ticks_to_report = 0;
            }
            self.status.skipped_index = Some(index);
            return false;
        }
        !self.status.is_disputed
    }

    pub fn is_disputed(&self) -> bool {
        self.status.is_disputed
    }

    /// Whether a comparison is worthwhile before the next regular one.
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// Whether to send a report before the next regular one; the caller must then do so.
    /// `ticks` have passed since the last call.
    pub fn take_urgent_report(&mut self, ticks: u32) -> bool {
        self.ticks_to_report = self.ticks_to_report.saturating_sub(ticks);
        let is_due = self.ticks_to_report == 0 && std::mem::take(&mut self.is_report_urgent);
        if is_due {
            self.ticks_to_report = URGENT_REPORT_TICKS;
        }
        is_due
    }

    /// The encoded report for the peers; empty while the state machine has no checksum yet.
    pub fn report(&self) -> Vec<u8> {
        self.own.encode(self.copy.is_some())
    }

    /// Sets whether this member's reports request one in return. If they do, returns their end.
    pub fn request_reports(&mut self, is_request: bool) -> Option<LogIndex> {
        self.own.is_request = is_request;
        self.own.end().filter(|_| is_request)
    }

    /// Whether to send a report because a peer has requested one; the caller must then do so. A
    /// member that is behind reports each step, because earlier writes may be waiting too.
    pub fn take_requested_report(&mut self) -> bool {
        let end = self.own.end();
        if self.requested.is_none() || (end < self.requested && end <= self.answered) {
            return false;
        }
        self.answered = end;
        self.requested.take_if(|requested| Some(*requested) <= end);
        true
    }

    /// Stores a peer's report for the next comparison, and returns whether it makes or may answer a
    /// request. A report that cannot be decoded is ignored.
    pub fn received(&mut self, peer: NodeId, report: &[u8]) -> bool {
        let Some(report) = Report::decode(report) else {
            return false;
        };
        // Stop acknowledging now, instead of at the next tick.
        let differs = |own: &Checkpoint| {
            self.confirmed_index < Some(own.position.index.0)
                && report.at(own.position).is_some_and(|it| it != own.checksum)
        };
        let is_new = self.voters.contains(&peer) && !self.status.mismatches.contains_key(&peer);
        if is_new && self.at_end_of(&report).is_some_and(differs) {
            self.status.is_disputed = true;
        }
        if report.is_request {
            self.requested = self.requested.max(report.end());
        }
        let is_awaited = report.is_request || self.own.is_request;
        self.reports.insert(peer, report);
        self.has_news = true;
        is_awaited
    }

    /// Updates and returns the verified index, without the rest of a comparison.
    pub fn verify(&mut self, me: NodeId, membership: &Membership) -> Option<LogIndex> {
        let agreed = self.agreed_index(&self.comparable(), (me, membership), true);
        self.status.verified_index = self.status.verified_index.max(agreed);
        self.status.verified_index.map(LogIndex)
    }

    /// The highest index among `own` up to which a majority has this member's checksum. A peer that
    /// agrees at one checkpoint agrees at all earlier ones, so the peers need not share one.
    fn agreed_index(
        &self,
        own: &[Checkpoint],
        (me, membership): (NodeId, &Membership),
        counts_all: bool,
    ) -> Option<u64> {
        let mut agreeing = Vec::with_capacity(self.reports.len() + 1);
        agreeing.extend((counts_all || self.copy.is_none()).then_some(me));
        let agreed = own.iter().rev().find(|own| {
            for (id, report) in &self.reports {
                if (counts_all || report.voters == self.own.voters) && report.has(own) {
                    agreeing.push(*id);
                }
            }
            membership.has_data_quorum(|id| agreeing.contains(&id))
        });
        agreed.map(|own| own.position.index.0)
    }

    pub fn status(&self) -> ChecksumStatus {
        self.status.clone()
    }

    /// Compares the checkpoints of member `me` with the reports of the other members.
    pub fn compare(&mut self, me: NodeId, membership: &Membership) -> Findings {
        self.own.voters = voters_digest(membership);
        let is_peer = |id: &NodeId| *id != me && membership.members.contains_key(id);
        self.reports.retain(|id, _| is_peer(id));
        self.status.mismatches.retain(|id, _| is_peer(id));
        self.voters = (membership.data_voters().into_iter())
            .filter(is_peer)
            .collect();

        let own = self.comparable();
        let agreed_index = |counts_all| self.agreed_index(&own, (me, membership), counts_all);
        let (verified_index, confirmed_index) = (agreed_index(true), agreed_index(false));
        self.status.verified_index = self.status.verified_index.max(verified_index);
        self.confirmed_index = self.confirmed_index.max(confirmed_index);
        let new_mismatches = self.update_mismatches(&own);
        let is_open = |(peer, index): (&NodeId, &u64)| {
            membership.is_voter(*peer) && self.confirmed_index < Some(*index)
        };
        self.status.is_disputed = self.status.mismatches.iter().any(is_open);
        // This member's report may settle the dispute of another.
        if !new_mismatches.is_empty() {
            (self.is_report_urgent, self.ticks_to_report) = (true, 0);
        }
        self.has_news = self.reports.values().any(|it| it.end() > self.own.end());
        Findings {
            outvoted: own
                .iter()
                .rev()
                .find_map(|own| self.outvoted_at(*own, membership)),
            new_mismatches,
        }
    }

    /// Ends the abstention if its reason is gone, and returns whether it did. Call after `compare`.
    /// A cluster that does not compare its data has only the checksum of its writes as evidence.
    pub fn confirm_copy(&mut self, compares_data: impl FnOnce() -> bool) -> bool {
        let Some(copy) = &self.copy else { return false };
        let since = if compares_data() {
            copy.pass_end
        } else {
            Some(LogIndex(0))
        };
        let all_agree = since.is_some_and(|since| {
            let mut own = self.comparable();
            own.retain(|it| it.position.index >= since);
            let agrees = |report: &Report| own.iter().any(|it| report.has(it));
            self.voters.iter().all(|id| {
                !self.status.mismatches.contains_key(id) && self.reports.get(id).is_some_and(agrees)
            })
        });
        let is_confirmed = all_agree || self.status.mismatches.contains_key(&copy.source);
        self.copy.take_if(|_| is_confirmed).is_some()
    }

    /// This member's checkpoint at the last entry of a report.
    fn at_end_of(&self, report: &Report) -> Option<&Checkpoint> {
        let first = self.recent.front()?.position.index;
        let offset = report.end()?.0.checked_sub(first.0)?;
        self.recent.get(usize::try_from(offset).ok()?)
    }

    /// This member's checkpoints at which a report may have one too, oldest first.
    fn comparable(&self) -> Vec<Checkpoint> {
        let at_ends = self.reports.values().filter_map(|it| self.at_end_of(it));
        let mut own: Vec<_> = at_ends.chain(&self.own.checkpoints).copied().collect();
        own.sort_unstable_by_key(|it| it.position.index);
        own
    }

    fn outvoted_at(&self, own: Checkpoint, membership: &Membership) -> Option<Outvoted> {
        // A lagging member may have an outdated set of voters, so a peer's report counts only if
        // both members know the same set.
        let votes: Vec<(NodeId, Checksum)> = (self.reports.iter())
            .filter(|(id, report)| membership.is_voter(**id) && report.voters == self.own.voters)
            .filter_map(|(id, report)| Some((*id, report.at(own.position)?)))
            .filter(|(_, checksum)| *checksum != own.checksum)
            .collect();
        votes.iter().find_map(|(_, candidate)| {
            let agreeing = votes.iter().filter(|(_, checksum)| checksum == candidate);
            let opponents: Vec<NodeId> = agreeing.map(|(id, _)| *id).collect();
            let is_majority = opponents.len() >= OPPONENTS_MIN
                && membership.has_data_quorum(|id| opponents.contains(&id));
            is_majority.then_some(Outvoted {
                index: own.position.index,
                own: own.checksum,
                majority: *candidate,
                opponents,
            })
        })
    }

    /// Compares each peer at the newest checkpoint that it shares with this member, and returns the
    /// new mismatches.
    fn update_mismatches(&mut self, own: &[Checkpoint]) -> Vec<(NodeId, LogIndex)> {
        let mut new = Vec::new();
        for (peer, report) in &self.reports {
            let mut newest_first = own.iter().rev();
            let common = newest_first.find_map(|own| Some((own, report.at(own.position)?)));
            let Some((own, theirs)) = common else {
                continue;
            };
            let (index, agrees) = (own.position.index, own.checksum == theirs);
            match self.status.mismatches.get(peer) {
                None if !agrees => {
                    self.status.mismatches.insert(*peer, index.0);
                    new.push((*peer, index));
                }
                // The members agree again, so a snapshot has replaced the state of one of them.
                // Agreement at an index before the mismatch would prove nothing.
                Some(seen_at) if agrees && index.0 >= *seen_at => {
                    self.status.mismatches.remove(peer);
                }
                _ => {}
            }
        }
        new
    }
}

impl Report {
    fn end(&self) -> Option<LogIndex> {
        self.checkpoints.last().map(|it| it.position.index)
    }

    fn at(&self, position: LogPosition) -> Option<Checksum> {
        let found = self.checkpoints.iter().find(|it| it.position == position);
        found.map(|checkpoint| checkpoint.checksum)
    }

    fn has(&self, checkpoint: &Checkpoint) -> bool {
        self.checkpoints.contains(checkpoint)
    }

    fn encode(&self, abstains: bool) -> Vec<u8> {
        if self.checkpoints.is_empty() {
            return Vec::new();
        }
        let mut bytes = vec![REPORT_VERSION];
        let voters = if abstains { !self.voters } else { self.voters };
        bytes.extend(voters.to_le_bytes());
        let has_room = self.checkpoints.len() < CHECKPOINTS_MAX;
        let repeated = (self.checkpoints.last()).filter(|_| self.is_request && has_room);
        for Checkpoint { position, checksum } in self.checkpoints.iter().chain(repeated) {
            let words = [position.index.0, position.term.0, checksum.0];
            bytes.extend(words.into_iter().flat_map(u64::to_le_bytes));
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Report> {
        let (voters, rest) = bytes.strip_prefix(&[REPORT_VERSION])?.split_first_chunk()?;
        if rest.len() > CHECKPOINTS_MAX * CHECKPOINT_BYTES {
            return None;
        }
        let checkpoints = rest.chunks(CHECKPOINT_BYTES).map(|bytes| {
            let word = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
            let position = LogPosition {
                index: LogIndex(word(0)?),
                term: Term(word(8)?),
            };
            let checksum = Checksum(word(16)?);
            Some(Checkpoint { position, checksum })
        });
        let checkpoints: Vec<_> = checkpoints.collect::<Option<_>>()?;
        Some(Report {
            voters: u32::from_le_bytes(*voters),
            is_request: matches!(&checkpoints[..], [.., last, repeated] if last == repeated),
            checkpoints,
        })
    }
}

impl std::fmt::Display for Outvoted {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let opponents: Vec<String> = self.opponents.iter().map(|id| id.0.to_string()).collect();
        write!(
            formatter,
            "its checksum at log entry {} is {}, but members {} agree on {}",
            self.index.0,
            self.own,
            opponents.join(", "),
            self.majority
        )
    }
}

fn voters_digest(membership: &Membership) -> u32 {
    let halves = std::iter::once(&membership.voters).chain(&membership.outgoing);
    // No member has the id 0, so 0 can terminate each voter set of a joint membership.
    let ids = halves.flat_map(|half| half.iter().map(|id| id.0).chain([0]));
    ids.fold(0, |crc, id| crc32c::crc32c_append(crc, &id.to_le_bytes()))
}

#[cfg(test)]
mod tests;
