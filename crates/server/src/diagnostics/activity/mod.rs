//! Cluster activity for the dashboard and `cstore top`.
//!
//! ```text
//! each command ── counters ── one sample per second ── history of this member ─┐
//! the peers' samples, polled every five seconds and for each overview ─────────┴─ overview
//! ```
//!
//! Even while no dashboard is open, a member reads a few hundred counters per second and sends each
//! peer one small request every five seconds. That way the last minutes of a member's activity are
//! still available after it fails.

mod collections;
mod history;
mod latest_slow;
mod member_report;
mod overview;
mod peer_errors;
mod timings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use database::wall_ms;
use parking_lot::Mutex;
use server_messages::Encoding;
use server_messages::activity::{MemberReport, Overview, Question, Sample};

use self::collections::Collections;
use self::history::History;
use self::timings::{Counters, Counts};
use super::Diagnostics;
use super::latencies::Kind;

pub(crate) use latest_slow::LatestSlow;
pub(crate) use overview::document;

/// Identifies a request for an activity report on the peer transport.
pub(super) const ACTIVITY: u8 = 3;
/// Seconds between polls of the peers and of the per-collection totals.
const POLL_PERIOD_S: i64 = 5;

/// This member's activity counters and its view of the peers' activity.
#[derive(Default)]
pub(crate) struct Activity {
    reads: Counters,
    writes: Counters,
    commands: AtomicU64,
    history: Mutex<History>,
    collections: Mutex<Collections>,
    peer_errors: peer_errors::PeerErrors,
    /// Each peer's clock offset in seconds; positive if it is ahead.
    clocks: Mutex<BTreeMap<u64, i64>>,
    /// The slow commands and events that each member last reported, which are shown while that
    /// member is unreachable.
    remembered: Mutex<BTreeMap<u64, MemberReport>>,
    overview: tokio::sync::Mutex<Option<(Instant, Arc<Overview>)>>,
}

impl Activity {
    /// Counts a finished command.
    pub(crate) fn note(&self, kind: Kind, elapsed: Duration) {
        match kind {
            Kind::Read => self.reads.add(elapsed),
            Kind::Write => self.writes.add(elapsed),
            Kind::Command => {
                self.commands.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// The counter values at the previous sample.
#[derive(Default)]
struct Shown {
    reads: Counts,
    writes: Counts,
    commands: u64,
}

/// Records the history until the task is dropped.
pub(crate) async fn run(diagnostics: Arc<Diagnostics>) {
    let mut shown = Shown::default();
    loop {
        // Every member samples just after the start of each second.
        let into = u64::try_from(wall_ms().rem_euclid(1_000)).unwrap_or(0);
        tokio::time::sleep(Duration::from_millis(1_002 - into)).await;
        let second = wall_ms().div_euclid(1_000);
        take_sample(&diagnostics, second, &mut shown);
        if second % POLL_PERIOD_S == 0 {
            diagnostics
                .activity
                .collections
                .lock()
                .note(&diagnostics.latencies);
            super::workload::forget_dropped(&diagnostics);
            let diagnostics = diagnostics.clone();
            tokio::spawn(async move { overview::ask_all(&diagnostics, false).await });
        }
    }
}

fn take_sample(diagnostics: &Diagnostics, second: i64, shown: &mut Shown) {
    let activity = &diagnostics.activity;
    let now = Shown {
        reads: activity.reads.read(),
        writes: activity.writes.read(),
        commands: activity.commands.load(Ordering::Relaxed),
    };
    let sample = Sample {
        second: second - 1,
        reads: now.reads.since(&shown.reads),
        writes: now.writes.since(&shown.writes),
        commands: now.commands - shown.commands,
    };
    let member = diagnostics.node.status().id.0;
    activity.history.lock().note(member, sample);
    *shown = now;
}

/// Handles a peer's request for this member's report.
pub(super) fn answer(diagnostics: &Diagnostics, question: &[u8]) -> Result<Vec<u8>, String> {
    let malformed = |error: bson::error::Error| format!("malformed request: {error}");
    let question = Question::decode(question).map_err(malformed)?;
    let report = member_report::own(diagnostics, question);
    report.encode().map_err(|error| error.to_string())
}
