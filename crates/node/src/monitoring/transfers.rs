//! Snapshot transfers as operators see them: log lines, counters and progress, on both ends.
//!
//! A transfer sends either a checkpoint (the engine's files), whose progress is counted in bytes,
//! or an export of all keys. An export's progress is counted in keys, because its compressed size
//! is not known in advance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::{NodeId, SnapshotContent, SnapshotMeta};
use parking_lot::Mutex;

use crate::notices::{Notice, Notices, Part, Severity};

/// The minimum interval between log lines about one transfer, or about failures with one member.
const LINE_PERIOD: Duration = Duration::from_secs(10);

/// A snapshot transfer in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransferStatus {
    /// Whether this member is the sender.
    pub is_outgoing: bool,
    /// The other member.
    pub peer: NodeId,
    /// Compressed bytes since the transfer started or resumed.
    pub bytes: u64,
    /// The estimated percentage done, at most 99; `None` if the sender gives no size.
    pub percent: Option<u64>,
    /// An estimate of the remaining time.
    pub seconds_left: Option<u64>,
}

/// Snapshot transfers in both directions, since the process started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransferMetrics {
    /// The transfers in progress.
    pub active: Vec<TransferStatus>,
    /// Compressed bytes sent.
    pub sent_bytes: u64,
    /// Compressed bytes received.
    pub received_bytes: u64,
    /// Transfers that have finished.
    pub completed: u64,
    /// Attempts that have failed.
    pub failed: u64,
}

/// The transfers of one node.
pub(crate) struct Transfers {
    now: Box<dyn Fn() -> Duration + Send + Sync>,
    notices: Notices,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    totals: TransferMetrics,
    active: BTreeMap<u64, TransferStatus>,
    next_id: u64,
    /// For each member, the time until which new attempts are not logged, after a failure.
    quiet_until: BTreeMap<NodeId, Duration>,
}

/// One attempt at a transfer. It counts as failed if it is dropped before [`Transfer::finish`].
pub(crate) struct Transfer {
    all: Arc<Transfers>,
    id: u64,
    status: TransferStatus,
    index: u64,
    /// The snapshot's total size, in bytes or keys; 0 if unknown.
    total: u64,
    /// The start time of this attempt, and the progress at that time.
    started: (Duration, u64),
    next_line: Duration,
    outcome: Result<(), String>,
}

impl Transfers {
    pub fn new(now: impl Fn() -> Duration + Send + Sync + 'static, notices: Notices) -> Arc<Self> {
        let (now, state) = (Box::new(now), Mutex::default());
        Arc::new(Transfers {
            now,
            notices,
            state,
        })
    }

    pub fn metrics(&self) -> TransferMetrics {
        let state = self.state.lock();
        TransferMetrics {
            active: state.active.values().copied().collect(),
            ..state.totals.clone()
        }
    }

    /// Creates an attempt, which the receiver has not accepted yet.
    pub fn attempt(
        self: &Arc<Self>,
        is_outgoing: bool,
        peer: NodeId,
        meta: &SnapshotMeta,
    ) -> Transfer {
        let mut state = self.state.lock();
        state.next_id += 1;
        Transfer {
            all: Arc::clone(self),
            id: state.next_id,
            status: TransferStatus {
                is_outgoing,
                peer,
                bytes: 0,
                percent: None,
                seconds_left: None,
            },
            index: meta.position.index.0,
            total: match meta.content {
                SnapshotContent::Entries { keys_estimated } => keys_estimated,
                SnapshotContent::Files { bytes } => bytes,
            },
            started: (Duration::ZERO, 0),
            next_line: Duration::ZERO,
            outcome: Err("the connection was closed or timed out".to_owned()),
        }
    }
}

impl Transfer {
    pub fn peer(&self) -> NodeId {
        self.status.peer
    }

    /// Records that the receiver has accepted the transfer. `progress` is the amount that earlier
    /// attempts have already delivered.
    pub fn start(&mut self, progress: u64) {
        let now = (self.all.now)();
        (self.started, self.next_line) = ((now, progress), now + LINE_PERIOD);
        self.advance(0, progress);
        if !self.is_quiet(now) {
            self.log(
                Severity::Info,
                if progress == 0 { "started" } else { "resumed" },
            );
        }
    }

    /// Records a chunk of `bytes` bytes, after which the total progress is `progress`.
    pub fn advance(&mut self, bytes: u64, progress: u64) {
        let now = (self.all.now)();
        let (started, progress_before) = self.started;
        let status = &mut self.status;
        status.bytes += bytes;
        status.percent = progress
            .saturating_mul(100)
            .checked_div(self.total)
            .map(|it| it.min(99));
        let elapsed_s = now.saturating_sub(started).as_secs();
        status.seconds_left = (self.total.checked_sub(progress))
            .filter(|_| elapsed_s > 0)
            .and_then(|left| {
                left.saturating_mul(elapsed_s)
                    .checked_div(progress.saturating_sub(progress_before))
            });
        let mut state = self.all.state.lock();
        state.active.insert(self.id, *status);
        if status.is_outgoing {
            state.totals.sent_bytes += bytes;
        } else {
            state.totals.received_bytes += bytes;
        }
        drop(state);
        if now >= self.next_line {
            self.next_line = now + LINE_PERIOD;
            let percent = status.percent.map(|it| format!(", about {it}%"));
            let left = status.seconds_left.map(|it| format!(", {it} s left"));
            let (percent, left) = (percent.unwrap_or_default(), left.unwrap_or_default());
            let mib = status.bytes >> 20;
            self.log(
                Severity::Info,
                &format!("in progress: {mib} MiB{percent}{left}"),
            );
        }
    }

    /// Ends the attempt, with the cause if it has failed.
    pub fn finish(mut self, outcome: Result<(), String>) {
        self.outcome = outcome;
    }

    fn is_quiet(&self, now: Duration) -> bool {
        let state = self.all.state.lock();
        state
            .quiet_until
            .get(&self.peer())
            .is_some_and(|until| now < *until)
    }

    fn log(&self, severity: Severity, what: &str) {
        let direction = if self.status.is_outgoing {
            "to"
        } else {
            "from"
        };
        let (peer, index) = (self.peer().0, self.index);
        let sentence =
            format!("snapshot transfer {direction} member {peer} (entry {index}) {what}");
        let notice = Notice::new(severity, Part::Replication, sentence);
        self.all
            .notices
            .tell(&notice.with("member", peer).with("bytes", self.status.bytes));
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let now = (self.all.now)();
        let mib = self.status.bytes >> 20;
        match &self.outcome {
            Ok(()) => {
                let seconds = now.saturating_sub(self.started.0).as_secs();
                self.log(
                    Severity::Info,
                    &format!("finished: {mib} MiB in {seconds} s"),
                );
            }
            Err(_) if self.is_quiet(now) => {}
            Err(cause) => {
                self.log(
                    Severity::Warning,
                    &format!("failed after {mib} MiB: {cause}"),
                );
                let mut state = self.all.state.lock();
                state.quiet_until.insert(self.peer(), now + LINE_PERIOD);
            }
        }
        let mut state = self.all.state.lock();
        state.active.remove(&self.id);
        state.totals.completed += u64::from(self.outcome.is_ok());
        state.totals.failed += u64::from(self.outcome.is_err());
    }
}

#[cfg(test)]
mod tests {
    use consensus::{LogPosition, Term};

    use super::*;

    #[test]
    fn a_transfer_reports_progress_and_repeated_failures_are_logged_once() {
        let (time, lines) = (
            Arc::new(Mutex::new(Duration::ZERO)),
            Arc::new(Mutex::new(Vec::new())),
        );
        let (clock, sink) = (time.clone(), lines.clone());
        let notices = Notices::new(move |notice| sink.lock().push(notice.sentence.clone()));
        let transfers = Transfers::new(move || *clock.lock(), notices);
        let meta = SnapshotMeta {
            leader: NodeId(1),
            leader_term: Term(1),
            position: LogPosition::default(),
            membership: crate::directory::entry_codec::empty_membership(),
            content: SnapshotContent::Entries {
                keys_estimated: 1000,
            },
        };
        for _ in 0..3 {
            transfers
                .attempt(true, NodeId(2), &meta)
                .finish(Err("no space".to_owned()));
        }
        *time.lock() += LINE_PERIOD;
        let mut transfer = transfers.attempt(true, NodeId(2), &meta);
        transfer.start(100);
        *time.lock() += LINE_PERIOD;
        transfer.advance(3 << 20, 400);
        assert_eq!(transfers.metrics().active[0].percent, Some(40));
        transfer.finish(Ok(()));
        let expected = [
            "failed after 0 MiB: no space",
            "resumed",
            "in progress: 3 MiB, about 40%, 20 s left",
            "finished: 3 MiB in 10 s",
        ];
        let expected = expected.map(|it| format!("snapshot transfer to member 2 (entry 0) {it}"));
        assert_eq!(*lines.lock(), expected);
        let totals = TransferMetrics {
            sent_bytes: 3 << 20,
            completed: 1,
            failed: 3,
            ..TransferMetrics::default()
        };
        assert_eq!(transfers.metrics(), totals);
    }
}
