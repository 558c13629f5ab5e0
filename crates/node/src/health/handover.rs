//! Ends the leadership of an unhealthy member, and recognizes a handover that did not help.

use std::time::Duration;

use consensus::{NodeId, Term};

use super::comparison::Comparison;
use super::report::HealthCause;
use super::signals::Leadership;
use super::window::SLOW;

/// The pause before a member that was elected again repeats the handover. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_DOUBLINGS_MAX: u32 = 6;
/// A symptom that a successor shows this soon has come with the clients.
const SUCCESSION_SPAN: Duration = Duration::from_secs(5);
/// Such a symptom is ignored until it has been absent for this long.
const LOAD_MEMORY: Duration = Duration::from_secs(60);
/// A wait of this length is not ignored for that reason, because it may be a hang.
const HANG: Duration = Duration::from_secs(1);
/// Replaces `HANG` once that exception has been used, because load can cause such waits too.
const REPEATED_HANG: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Transfer(NodeId),
    /// The transfer has timed out, as it must if the entries cannot reach the successor.
    Resign,
}

#[derive(Default)]
pub(super) struct Handover {
    /// The term of the transfer in progress.
    transfer: Option<Term>,
    latest: Option<(HealthCause, Duration)>,
    attempts: u32,
    retry_at: Duration,
    /// For each cause, the time until which it is attributed to the load.
    load_until: [Duration; HealthCause::ALL.len()],
    /// For each cause, the time until which it is known to be independent of the leadership.
    fault_until: [Duration; HealthCause::ALL.len()],
    has_left_despite_load: bool,
}

impl Handover {
    pub fn begin(
        &mut self,
        now: Duration,
        leadership: &Leadership,
        cause: HealthCause,
        to: NodeId,
    ) -> Option<Step> {
        if now < self.retry_at || leadership.is_transferring || self.transfer.is_some() {
            return None;
        }
        self.retry_at = now + RETRY_PAUSE * (1 << self.attempts);
        self.attempts = RETRY_DOUBLINGS_MAX.min(self.attempts + 1);
        self.transfer = Some(leadership.term);
        self.latest = Some((cause, now));
        self.has_left_despite_load = now < self.load_until[cause as usize];
        Some(Step::Transfer(to))
    }

    /// Follows the transfer that an earlier tick began.
    pub fn tick(&mut self, leadership: Option<&Leadership>) -> Option<Step> {
        let is_transferring = leadership.is_some_and(|it| it.is_transferring);
        let term = self.transfer.take_if(|_| !is_transferring)?;
        (leadership?.term == term).then_some(Step::Resign)
    }

    pub fn reset_retries(&mut self) {
        self.attempts = 0;
        self.retry_at = Duration::ZERO;
    }

    /// The cause that a later leader must watch for. It includes known load, because priorities
    /// return the leadership to a member that has recovered only by losing its clients.
    pub fn recent_cause(&self, now: Duration) -> Option<HealthCause> {
        if let Some((cause, began)) = self.latest
            && now < began + SUCCESSION_SPAN
        {
            return Some(cause);
        }
        let causes = HealthCause::ALL.into_iter().zip(self.load_until);
        let (cause, until) = causes.max_by_key(|(_, until)| *until)?;
        (now < until).then_some(cause)
    }

    /// On a healthy follower with a finding. It may be elected before its verdict, and its symptom
    /// has then not come with the clients.
    pub fn note_fault(&mut self, now: Duration, cause: HealthCause) {
        self.fault_until[cause as usize] = now + SUCCESSION_SPAN;
    }

    /// On a healthy leader: notes the symptoms that have followed the leadership to it.
    pub fn watch_for_load(&mut self, now: Duration, comparison: &Comparison<'_>) {
        let is_slow = |cause: &HealthCause| comparison.waits(*cause).sustained >= SLOW;
        let symptoms = HealthCause::ALL.into_iter().filter(is_slow);
        let is_loaded = symptoms.clone().any(|cause| {
            let mut reports = comparison.reports.values();
            let is_new = now >= self.fault_until[cause as usize];
            now < self.load_until[cause as usize]
                || (is_new && reports.any(|report| report.handed_over == Some(cause)))
        });
        // A saturated disk has several symptoms, and each would otherwise cost a handover.
        if is_loaded {
            for cause in symptoms {
                self.load_until[cause as usize] = now + LOAD_MEMORY;
            }
        }
    }

    pub fn is_load(&self, now: Duration, cause: HealthCause, wait: Duration) -> bool {
        let hang = if self.has_left_despite_load {
            REPEATED_HANG
        } else {
            HANG
        };
        now < self.load_until[cause as usize] && wait < hang
    }
}
