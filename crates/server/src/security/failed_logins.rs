//! Failed logins: their count, their lines in the server log, and the delay of their replies.
//!
//! A successful login does not end an address's delay, because any account at that
//! address would then lift the delay for guesses at all the others.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use node::{Notice, Part, Severity};
use parking_lot::Mutex;

/// The number of failed logins from one address that are answered without a delay.
const FAILURES_FREE: u32 = 3;
/// The delay of the first failed login beyond `FAILURES_FREE`. It doubles with each further
/// failure.
const PENALTY: Duration = Duration::from_millis(100);
const PENALTY_MAX: Duration = Duration::from_secs(5);
/// An address's failure count is reset after this long without a failure.
const FAILURES_RESET_AFTER: Duration = Duration::from_secs(300);
/// The number of tracked addresses at which expired ones are purged.
const ADDRESSES_MAX: usize = 10_000;
/// With the next limit, this keeps clients without credentials from filling the log's disk.
const LINES_PER_SECOND_MAX: u32 = 20;
const NAME_BYTES_MAX: usize = 256;
const MISDIRECTED_MAX: usize = 64;

/// The failed logins of one member.
#[derive(Default)]
pub(crate) struct FailedLogins {
    total: AtomicU64,
    /// Each address's recent failures, and the time of the last.
    recent: Mutex<HashMap<IpAddr, (u32, Instant)>>,
    /// The latest failures whose user does not exist in the database that they named.
    misdirected: Mutex<VecDeque<(IpAddr, String, Instant)>>,
    lines: Mutex<Lines>,
}

#[derive(Default)]
struct Lines {
    second_ends: Option<Instant>,
    written: u32,
    omitted: u64,
}

impl FailedLogins {
    pub(crate) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Counts a failed login from `address`, and returns the delay before its reply.
    pub(super) fn count(&self, address: IpAddr, now: Instant) -> Duration {
        self.total.fetch_add(1, Ordering::Relaxed);
        let mut failures = self.recent.lock();
        if failures.len() >= ADDRESSES_MAX {
            failures.retain(|_, (_, last)| now - *last < FAILURES_RESET_AFTER);
        }
        let (count, last) = failures.entry(address).or_insert((0, now));
        if now - *last >= FAILURES_RESET_AFTER {
            *count = 0;
        }
        (*count, *last) = (count.saturating_add(1), now);
        let doublings = count.saturating_sub(FAILURES_FREE + 1).min(16);
        match *count > FAILURES_FREE {
            true => (PENALTY * (1 << doublings)).min(PENALTY_MAX),
            false => Duration::ZERO,
        }
    }

    /// Notes a failure that cannot have been a guess at a password, because there is no such user.
    pub(super) fn note_misdirected(&self, address: IpAddr, user: &str) {
        let mut latest = self.misdirected.lock();
        latest.truncate(MISDIRECTED_MAX - 1);
        latest.push_front((
            address,
            user[..user.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            Instant::now(),
        ));
    }

    /// Cancels such a failure once the same name has logged in, for tools that try several databases.
    pub(super) fn forgive_misdirected(&self, address: IpAddr, user: &str) {
        let mut latest = self.misdirected.lock();
        if let Some(at) = latest
            .iter()
            .position(|it| it.0 == address && it.1 == user && it.2.elapsed() < 2 * PENALTY_MAX)
        {
            latest.remove(at);
            self.recent
                .lock()
                .entry(address)
                .and_modify(|it| it.0 = it.0.saturating_sub(1));
        }
    }

    /// The log line of a failed login; `None` above the rate limit.
    pub(super) fn notice(
        &self,
        client: SocketAddr,
        user: &str,
        why: &str,
        now: Instant,
    ) -> Option<Notice> {
        let mut lines = self.lines.lock();
        if lines.second_ends.is_none_or(|end| now >= end) {
            lines.second_ends = Some(now + Duration::from_secs(1));
            lines.written = 0;
        }
        if lines.written == LINES_PER_SECOND_MAX {
            lines.omitted += 1;
            return None;
        }
        lines.written += 1;
        // The client chooses the name. It is escaped and follows the address, so that it cannot
        // make a log watcher blame another address.
        let user = &user[..user.floor_char_boundary(NAME_BYTES_MAX)];
        let mut sentence = format!("authentication failed from {client} for user {user:?}: {why}");
        if let omitted @ 1.. = std::mem::take(&mut lines.omitted) {
            sentence += &format!(" ({omitted} earlier failures were not logged)");
        }
        let notice = Notice::new(Severity::Warning, Part::Access, sentence);
        Some(
            notice
                .with("client", client.to_string())
                .with("user", user)
                .with("error", why),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7);

    #[test]
    fn repeated_failures_are_delayed_increasingly_until_they_pause() {
        let (failures, now) = (FailedLogins::default(), Instant::now());
        let penalties: Vec<Duration> = (0..12).map(|_| failures.count(CLIENT.ip(), now)).collect();
        assert!(penalties[..3].iter().all(Duration::is_zero));
        assert!(penalties[3..].is_sorted() && penalties[3] >= PENALTY);
        assert_eq!(penalties.last(), Some(&PENALTY_MAX));
        assert!(
            failures
                .count(CLIENT.ip(), now + FAILURES_RESET_AFTER)
                .is_zero()
        );
        assert_eq!(failures.total(), 13);
    }

    #[test]
    fn only_a_login_at_the_wrong_database_is_forgiven() {
        let (failures, now) = (FailedLogins::default(), Instant::now());
        let attempt = |is_misdirected: bool| {
            if is_misdirected {
                failures.note_misdirected(CLIENT.ip(), "root");
            }
            let delay = failures.count(CLIENT.ip(), now);
            failures.forgive_misdirected(CLIENT.ip(), "root");
            delay.is_zero()
        };
        assert_eq!([true; 9].map(attempt), [true; 9]);
        assert_eq!([false; 4].map(attempt), [true, true, true, false]);
    }

    #[test]
    fn log_lines_are_escaped_and_limited_in_length_and_rate() {
        let (failures, now) = (FailedLogins::default(), Instant::now());
        let name = format!("a\r\n{}", "é".repeat(10_000));
        let notice = |at| failures.notice(CLIENT, &name, "wrong password", at);
        assert_eq!((0..50).filter_map(|_| notice(now)).count(), 20);
        let line = notice(now + Duration::from_secs(1))
            .expect("a new second")
            .sentence;
        assert!(line.starts_with(r#"authentication failed from 127.0.0.1:7 for user "a\r\né"#));
        assert!(line.ends_with("(30 earlier failures were not logged)") && line.len() < 400);
    }
}
