//! Background commands that the leader proposes: index build steps, reclamation of dropped data,
//! expiry of sessions idle for 30 minutes, scans that find the array (multikey) paths of older
//! indexes, and *time marks*. A time mark is a periodic no-op with a timestamp, from which
//! replication lag is measured on an idle cluster. All are replicated like any other command, so
//! that all members apply them alike.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use consensus::EntryKind;
use parking_lot::{Mutex, RwLock};
use platform::Clock;
use state_machine::{CatalogReply, Command, Reader, Reply};

use super::session_horizon::SessionHorizon;
use crate::core::Outputs;
use crate::events::{Event, LogWork, ProposeOutcome};

/// The most sessions that one expiry command examines. An active session's record has thousands of
/// old versions, and skipping them blocks apply on every member, so the number starts low and adapts
/// to the command's latency.
const SESSIONS_PER_COMMAND_MAX: u32 = 1_000;
/// The target latency of an expiry command, beyond that of the fastest one.
const EXPIRY_COMMAND_TAKES: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(20);
/// The interval between scans for expired sessions.
const SESSION_EXPIRY_PERIOD: Duration = Duration::from_secs(60);
/// The interval between time marks. Drivers rely on it (`idleWritePeriodMS` in their
/// specifications).
const MARK_PERIOD: Duration = Duration::from_secs(10);
/// The maximum encoded size of an index build step. A longer command cannot be a build step, so it
/// need not be decoded.
const BUILD_STEP_BYTES_MAX: usize = 64;
/// A build is left to its client until this long after the client's last step. A client takes large
/// steps only while nothing else enters the log.
const CLIENT_STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Chooses the next background command; at most one is in flight.
pub(crate) struct Housekeeping<C: Clock> {
    clock: C,
    reader: Arc<RwLock<Reader>>,
    expires_sessions: bool,
    next_session_expiry: Duration,
    session_horizon: SessionHorizon,
    under_way: Arc<AtomicBool>,
    /// Set when a step of an index build that was proposed here has been applied.
    has_built: Arc<AtomicBool>,
    /// The index whose build step was proposed here, until that step enters the log.
    own_step: Option<u32>,
    /// The index of the last other step in this term, and when it entered the log.
    client_step: Option<(u32, Duration)>,
    /// The last session that the expiry scan has examined; `None` between scans.
    session_expiry_after: Arc<Mutex<Option<Vec<u8>>>>,
    expiry: Arc<Mutex<ExpiryPace>>,
    /// The last write's planning time (the leader's wall clock when it planned the write), and the
    /// monotonic time when it was first observed.
    last_write: (Option<i64>, Duration),
}

/// The size of expiry commands.
struct ExpiryPace {
    /// How many sessions the next command examines.
    limit: u32,
    /// The latency of a command that does little. It is that of replication, which may well exceed
    /// the target. It is measured again whenever the limit has fallen to 1.
    fastest: Duration,
}

impl Default for ExpiryPace {
    fn default() -> Self {
        ExpiryPace {
            limit: 8,
            fastest: Duration::MAX,
        }
    }
}

impl ExpiryPace {
    fn applied(&mut self, took: Duration) {
        self.fastest = if self.limit == 1 {
            took
        } else {
            took.min(self.fastest)
        };
        self.limit = next_limit(self.limit, took - self.fastest);
    }
}

/// The limit for the next expiry command, given the previous command's limit and latency.
fn next_limit(limit: u32, took: Duration) -> u32 {
    if took > *EXPIRY_COMMAND_TAKES.end() {
        (limit / 4).max(1)
    } else if took < *EXPIRY_COMMAND_TAKES.start() {
        (limit * 2).min(SESSIONS_PER_COMMAND_MAX)
    } else {
        limit
    }
}

/// The id of the index, if the command is a build step.
fn built_index(command: &Command) -> Option<u32> {
    match command {
        Command::IndexBuildChunk { index_id, .. } => Some(*index_id),
        _ => None,
    }
}

impl<C: Clock> Housekeeping<C> {
    pub fn new(clock: C, reader: Arc<RwLock<Reader>>) -> Self {
        let next_session_expiry = clock.monotonic() + SESSION_EXPIRY_PERIOD;
        Housekeeping {
            session_horizon: SessionHorizon::new(clock.monotonic()),
            clock,
            reader,
            expires_sessions: true,
            next_session_expiry,
            under_way: Arc::default(),
            has_built: Arc::default(),
            own_step: None,
            client_step: None,
            session_expiry_after: Arc::default(),
            expiry: Arc::default(),
            last_write: (None, Duration::ZERO),
        }
    }

    /// Enables or disables session expiry, which writes a log entry every minute even on an idle
    /// node.
    pub fn with_session_expiry(mut self, expires_sessions: bool) -> Self {
        self.expires_sessions = expires_sessions;
        self
    }

    /// Whether to call [`Housekeeping::next`] now instead of at the next period. True when an index
    /// build step has been applied and no client is driving the build, as after a failover. If a
    /// client is driving it, a second step in flight would only make writes wait longer.
    pub fn continues_build(&self) -> bool {
        self.client_step.is_none()
            && !self.under_way.load(Ordering::Acquire)
            && self.has_built.swap(false, Ordering::AcqRel)
    }

    /// The next proposal for a cluster at `feature_level`; `None` if there is nothing to do or the
    /// previous one is in flight. `written_ms` is the time of the last write (`Some(None)` if
    /// unknown), or `None` to disable time marks.
    pub fn next(&mut self, feature_level: u32, written_ms: Option<Option<i64>>) -> Option<Event> {
        if self.under_way.load(Ordering::Acquire) {
            return None;
        }
        let mark = written_ms.and_then(|written_ms| self.mark(written_ms));
        let command = mark.or_else(|| self.next_command());
        let command = command.or_else(|| self.reader.read().array_scan_command())?;
        self.propose(&command, feature_level)
    }

    /// Like [`Housekeeping::next`], for the commands that a full disk admits.
    pub fn next_removal(&mut self, feature_level: u32) -> Option<Event> {
        if self.under_way.load(Ordering::Acquire) {
            return None;
        }
        let reclaim = self.reader.read().reclaim_command();
        let command = reclaim.or_else(|| self.session_expiry())?;
        self.propose(&command, feature_level)
    }

    /// The proposal of `command`; `None` if another is in flight or the feature level is too low.
    pub fn propose(&mut self, command: &Command, feature_level: u32) -> Option<Event> {
        let payload = command.encode_for(feature_level).ok()?;
        if self.under_way.swap(true, Ordering::AcqRel) {
            return None;
        }
        self.has_built.store(false, Ordering::Release);
        self.own_step = built_index(command);
        self.client_step.take_if(|_| self.own_step.is_some());
        let has_built = self.has_built.clone();
        let (under_way, session_expiry_after) =
            (self.under_way.clone(), self.session_expiry_after.clone());
        let expiry = self.expiry.clone();
        let (clock, began) = (self.clock.clone(), self.clock.monotonic());
        let done = Box::new(move |outcome| {
            if let ProposeOutcome::Applied {
                reply: Reply::Catalog(CatalogReply::IndexBuild(_)),
                ..
            } = &outcome
            {
                has_built.store(true, Ordering::Release);
            }
            if let ProposeOutcome::Applied {
                reply: Reply::SessionsExpired { next, .. },
                ..
            } = outcome
            {
                let took = clock.monotonic().saturating_sub(began);
                expiry.lock().applied(took);
                *session_expiry_after.lock() = next;
            }
            under_way.store(false, Ordering::Release);
        });
        Some(Event::Propose {
            payload: payload.into(),
            done,
        })
    }

    /// A time mark, if nothing has been written for a while.
    fn mark(&mut self, written_ms: Option<i64>) -> Option<Command> {
        let now = self.clock.monotonic();
        if written_ms != self.last_write.0 {
            self.last_write = (written_ms, now);
        }
        let due = written_ms.is_none() || now >= self.last_write.1 + MARK_PERIOD;
        due.then(|| Command::time_mark(self.clock.wall_ms()))
    }

    /// Records the entries and snapshots that this member receives or appends. Followers do so too,
    /// because as a future leader they must not expire the sessions that those entries used.
    pub fn observe(&mut self, out: &Outputs) {
        let entries = out.log.iter().flat_map(|work| match work {
            LogWork::Persist {
                persist: Some(persist),
                ..
            } => &persist.entries[..],
            _ => &[],
        });
        entries
            .clone()
            .for_each(|entry| self.observe_builds(&entry.kind));
        if !self.expires_sessions {
            return;
        }
        let planned = entries.filter_map(|entry| match &entry.kind {
            EntryKind::Command(command) => Command::planned_ms(command),
            EntryKind::Noop | EntryKind::Membership(_) => None,
        });
        if out.install.is_some() {
            self.session_horizon.observe_unknown(self.clock.monotonic());
        } else if let Some(earliest_ms) = planned.min() {
            self.session_horizon
                .observe(self.clock.monotonic(), earliest_ms);
        }
    }

    fn observe_builds(&mut self, entry: &EntryKind) {
        match entry {
            // A term begins, in which no client has proposed a step yet.
            EntryKind::Noop => self.client_step = None,
            EntryKind::Command(bytes) if bytes.len() <= BUILD_STEP_BYTES_MAX => {
                if let Some(index_id) = Command::decode(bytes).ok().as_ref().and_then(built_index)
                    && self.own_step.take_if(|own| *own == index_id).is_none()
                {
                    self.client_step = Some((index_id, self.clock.monotonic()));
                }
            }
            _ => {}
        }
    }

    fn is_left_to_client(&self, command: &Command) -> bool {
        self.client_step.is_some_and(|(index_id, seen)| {
            built_index(command) == Some(index_id)
                && self.clock.monotonic() < seen + CLIENT_STEP_TIMEOUT
        })
    }

    fn next_command(&mut self) -> Option<Command> {
        if let Some(command) = self.reader.read().background_command() {
            return Some(command).filter(|it| !self.is_left_to_client(it));
        }
        self.session_expiry()
    }

    fn session_expiry(&mut self) -> Option<Command> {
        if !self.expires_sessions {
            return None;
        }
        let (now, wall_ms) = (self.clock.monotonic(), self.clock.wall_ms());
        let last_used_before_ms = self.session_horizon.cut_off_ms(now, wall_ms)?;
        if let Some(after) = self.session_expiry_after.lock().take() {
            return Some(Command::ExpireSessions {
                last_used_before_ms,
                after,
                limit: self.expiry.lock().limit,
            });
        }
        if now < self.next_session_expiry {
            return None;
        }
        self.next_session_expiry = now + SESSION_EXPIRY_PERIOD;
        Some(Command::ExpireSessions {
            last_used_before_ms,
            after: Vec::new(),
            limit: self.expiry.lock().limit,
        })
    }
}

#[cfg(test)]
mod tests {
    use state_machine::StateMachine;
    use storage_engine::MemoryEngine;

    use super::*;

    /// A monotonic clock and a wall clock that the test controls.
    #[derive(Clone, Default)]
    struct ManualClock(Arc<Mutex<(Duration, i64)>>);

    impl Clock for ManualClock {
        fn monotonic(&self) -> Duration {
            self.0.lock().0
        }

        fn wall_ms(&self) -> i64 {
            self.0.lock().1
        }
    }

    impl ManualClock {
        fn pass(&self, time: Duration) {
            let mut hands = self.0.lock();
            hands.0 += time;
            hands.1 += time.as_millis() as i64;
        }

        fn shift_wall_clock(&self, by_ms: i64) {
            self.0.lock().1 += by_ms;
        }
    }

    /// Advances by `minutes`, and returns the cut-off of the last proposed expiry.
    fn watch(
        house: &mut Housekeeping<ManualClock>,
        hands: &ManualClock,
        minutes: u64,
    ) -> Option<i64> {
        let mut last = None;
        for _ in 0..minutes {
            hands.pass(Duration::from_secs(60));
            if let Some(Command::ExpireSessions {
                last_used_before_ms,
                ..
            }) = house.next_command()
            {
                last = Some(last_used_before_ms);
            }
        }
        last
    }

    #[test]
    fn the_session_expiry_limit_adapts_to_the_commands_latency() {
        let ms = Duration::from_millis;
        assert_eq!(next_limit(8, ms(100)), 2);
        assert_eq!(next_limit(2, ms(100)), 1);
        assert_eq!(next_limit(1, ms(100)), 1);
        assert_eq!(next_limit(8, ms(15)), 8);
        assert_eq!(next_limit(8, ms(3)), 16);
        assert_eq!(next_limit(900, ms(3)), SESSIONS_PER_COMMAND_MAX);
    }

    #[test]
    fn slow_replication_does_not_shrink_expiry_commands() {
        let mut pace = ExpiryPace::default();
        for replication_ms in [80, 1, 300] {
            for _ in 0..20 {
                pace.applied(Duration::from_millis(
                    replication_ms + u64::from(pace.limit) / 20,
                ));
            }
            assert!((200..=512).contains(&pace.limit), "{replication_ms}");
        }
    }

    #[test]
    fn a_time_mark_is_proposed_only_while_there_are_no_writes() {
        let hands = ManualClock::default();
        hands.shift_wall_clock(1_000);
        let machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("no fault");
        let reader = Arc::new(RwLock::new(machine.reader()));
        let mut house = Housekeeping::new(hands.clone(), reader);
        let unknown = house.mark(None).expect("no time is known");
        assert_eq!(Command::planned_ms(&unknown.encode()), Some(1_000));
        assert!(Command::is_time_mark(&unknown.encode()));
        assert_eq!(house.mark(Some(1_000)), None);
        hands.pass(Duration::from_secs(9));
        assert_eq!(house.mark(Some(1_000)), None);
        assert_eq!(house.mark(Some(5_000)), None, "somebody wrote");
        hands.pass(Duration::from_secs(9));
        assert_eq!(house.mark(Some(5_000)), None);
        // A mark is due even if the wall clock was set back.
        hands.shift_wall_clock(-60_000);
        hands.pass(Duration::from_secs(1));
        assert!(house.mark(Some(5_000)).is_some());
    }

    #[test]
    fn an_index_build_continues_at_once_unless_a_client_drives_it() {
        let step = Command::IndexBuildChunk {
            index_id: u32::MAX,
            limit: u32::MAX,
        };
        let entry = consensus::Entry {
            index: consensus::LogIndex(1),
            term: consensus::Term(1),
            kind: EntryKind::Command(step.encode().into()),
        };
        for (steps, continues) in [(1, true), (2, false)] {
            let machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("no fault");
            let reader = Arc::new(RwLock::new(machine.reader()));
            let clock = ManualClock::default();
            let mut house = Housekeeping::new(clock.clone(), reader);
            let Some(Event::Propose { done, .. }) = house.propose(&step, crate::FEATURE_LEVEL)
            else {
                panic!("nothing is in flight");
            };
            let persist = Some(consensus::Persist {
                position: consensus::PersistPosition(1),
                hard_state: None,
                reset_to: None,
                entries: vec![entry.clone(); steps],
            });
            let then_send = Vec::new();
            let log = vec![LogWork::Persist { persist, then_send }];
            house.observe(&Outputs {
                log,
                ..Outputs::default()
            });
            assert!(!house.continues_build());
            let progress = state_machine::IndexBuildProgress::More;
            let reply = Reply::Catalog(CatalogReply::IndexBuild(progress));
            done(ProposeOutcome::Applied { index: 1, reply });
            assert_eq!(house.continues_build(), continues);
            assert!(!house.continues_build());

            assert_eq!(house.is_left_to_client(&step), !continues);
            let (index_id, limit) = (7, 1);
            assert!(!house.is_left_to_client(&Command::IndexBuildChunk { index_id, limit }));
            clock.pass(CLIENT_STEP_TIMEOUT);
            assert!(!house.is_left_to_client(&step));
            house.observe_builds(&entry.kind);
            assert!(house.is_left_to_client(&step));
            house.observe_builds(&EntryKind::Noop);
            assert!(!house.is_left_to_client(&step));
        }
    }

    #[test]
    fn without_session_expiry_an_idle_node_proposes_nothing() {
        let hands = ManualClock::default();
        let machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("no fault");
        let reader = Arc::new(RwLock::new(machine.reader()));
        let house = Housekeeping::new(hands.clone(), reader);
        let mut house = house.with_session_expiry(false);
        assert_eq!(watch(&mut house, &hands, 120), None);
    }

    /// A write whose reply was lost is retried a minute later, so its session must survive a jump
    /// of the wall clock.
    #[test]
    fn a_wall_clock_jump_expires_no_session_early() {
        let hands = ManualClock::default();
        let machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("no fault");
        let reader = Arc::new(RwLock::new(machine.reader()));
        let mut house = Housekeeping::new(hands.clone(), reader);
        assert_eq!(
            watch(&mut house, &hands, 29),
            None,
            "it has not watched long enough"
        );
        watch(&mut house, &hands, 60);
        let used_ms = hands.wall_ms();
        hands.shift_wall_clock(24 * 60 * 60 * 1000);
        for _ in 0..29 {
            let bound = watch(&mut house, &hands, 1).expect("it goes on every minute");
            assert!(
                bound <= used_ms,
                "a session used {used_ms} is old before {bound}"
            );
        }
        let bound = watch(&mut house, &hands, 3).expect("it goes on every minute");
        assert!(bound > used_ms, "it is forgotten when its time has passed");
        let before = hands.wall_ms();
        hands.shift_wall_clock(-48 * 60 * 60 * 1000);
        let bound = watch(&mut house, &hands, 1).expect("it goes on every minute");
        assert!(
            bound < before - 47 * 60 * 60 * 1000,
            "nor does a clock put back"
        );
    }
}
