//! The slow operation log. Writes one JSON line for each command that exceeds the threshold, in the
//! format of MongoDB's "Slow query" lines, and one for each transaction that stays open longer than
//! the threshold, in the format of its "transaction" lines.
//!
//! For a fast command, the overhead is two clock reads. The plan and the counts come from the
//! command's [`database::cursors::Control`]; unknown fields are omitted.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use bson::{Document, doc};
use database::transactions::{Outcome, SessionTransaction};
use database::wall_ms;
use node::{Part, Severity};
use parking_lot::Mutex;

use super::activity::LatestSlow;
use super::ended_command::{EndedCommand, message_bytes, number};
use super::operation::Operations;
use crate::program_log::ProgramLog;

/// Rate limit, so that logging does not add load when every operation is slow.
const LINES_PER_SECOND_MAX: u32 = 100;

/// The threshold, sample rate and destination of the slow operation log.
pub(crate) struct SlowLog {
    slow_ms: AtomicI32,
    /// The bits of an `f64` from 0 to 1: the fraction of slow operations that is logged.
    sample_rate: AtomicU64,
    log: Arc<ProgramLog>,
    pub latest: LatestSlow,
    written: Mutex<LineLimit>,
}

/// Counts the lines written in the current second, and those suppressed since the last line.
#[derive(Default)]
struct LineLimit {
    second: i64,
    lines: u32,
    left_out: i64,
}

impl LineLimit {
    /// Applies the rate limit. If a line may be written now, returns the number of lines suppressed
    /// since the last written one; otherwise returns `None`.
    fn admit(&mut self, now_ms: i64) -> Option<i64> {
        let second = now_ms / 1_000;
        if second != self.second {
            self.second = second;
            self.lines = 0;
        }
        if self.lines == LINES_PER_SECOND_MAX {
            self.left_out += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

impl SlowLog {
    pub(crate) fn new(slow_ms: i32, log: Arc<ProgramLog>) -> Self {
        SlowLog {
            slow_ms: AtomicI32::new(slow_ms),
            sample_rate: AtomicU64::new(1.0_f64.to_bits()),
            log,
            latest: LatestSlow::default(),
            written: Mutex::default(),
        }
    }

    pub(crate) fn slow_ms(&self) -> i32 {
        self.slow_ms.load(Ordering::Relaxed)
    }

    /// Sets the threshold. If it is negative, every operation counts as slow.
    pub(crate) fn set_slow_ms(&self, slow_ms: i32) {
        self.slow_ms.store(slow_ms, Ordering::Relaxed);
    }

    pub(crate) fn sample_rate(&self) -> f64 {
        f64::from_bits(self.sample_rate.load(Ordering::Relaxed))
    }

    pub(crate) fn set_sample_rate(&self, rate: f64) {
        self.sample_rate.store(rate.to_bits(), Ordering::Relaxed);
    }

    /// Whether an operation of this duration is slow and is selected by sampling.
    pub(crate) fn is_chosen(&self, elapsed: Duration) -> bool {
        // Compare without rounding to milliseconds: 100.2 ms exceeds a threshold of 100 ms.
        let slow = match u64::try_from(self.slow_ms()) {
            Ok(slow_ms) => elapsed > Duration::from_millis(slow_ms),
            Err(_) => true,
        };
        slow && self.is_sampled()
    }

    fn should_log(&self, part: Part, is_chosen: impl FnOnce() -> bool) -> bool {
        let levels = self.log.levels();
        levels.lets_through(part, Severity::Info)
            && (levels.lets_through(part, Severity::Debug) || is_chosen())
    }

    fn is_sampled(&self) -> bool {
        let rate = self.sample_rate();
        // `RandomState` has random keys, so hashing a constant yields a random number in 0..1.
        let drawn = || (RandomState::new().hash_one(0) >> 11) as f64 / (1_u64 << 53) as f64;
        rate >= 1.0 || drawn() < rate
    }

    /// Logs a command if `is_chosen` returns true, or if the log level is debug.
    pub(crate) fn note(
        &self,
        ended: &EndedCommand<'_>,
        shape: &dyn Fn() -> Option<String>,
        is_chosen: impl FnOnce() -> bool,
    ) {
        if self.should_log(Part::Command, is_chosen)
            && let Some(line) = self.write(|| line(ended, shape()))
            && !ended.command.class.is_polled()
        {
            self.latest.keep(&line);
        }
    }

    /// Logs a finished transaction if it was open longer than the threshold.
    pub(crate) fn note_transaction(
        &self,
        transaction: &SessionTransaction,
        outcome: Outcome,
        open: Duration,
        operations: &Operations,
    ) {
        if self.should_log(Part::Transaction, || self.is_chosen(open)) {
            self.write(|| transaction_line(transaction, outcome, open, operations));
        }
    }

    /// Builds, writes and returns a log line; `None` if the rate limit suppresses it.
    fn write(&self, line: impl FnOnce() -> Document) -> Option<Document> {
        let left_out = self.written.lock().admit(wall_ms())?;
        let mut line = line();
        if left_out > 0 {
            line.insert("linesLeftOut", left_out);
        }
        self.log.write_document(&line);
        Some(line)
    }
}

fn line(ended: &EndedCommand<'_>, shape: Option<String>) -> Document {
    let operation = ended.operation;
    let mut about = doc! {
        "type": "command",
        "ns": ended.namespace(),
        "name": ended.command.name,
        "command": ended.excerpt(),
    };
    if let Some(app_name) = &*operation.app_name.lock() {
        about.insert("appName", app_name.as_str());
    }
    if let Some(shape) = shape {
        about.insert("queryShape", shape);
    }
    ended.add_counts(&mut about);
    ended.add_error(&mut about);
    about.insert("reslen", number(message_bytes(ended)));
    about.insert("remote", operation.identity.peer.to_string());
    about.insert("durationMillis", whole(ended.elapsed.as_millis()));
    doc! {
        "t": bson::DateTime::from_millis(wall_ms()),
        "s": "I",
        "c": "COMMAND",
        "ctx": format!("conn{}", operation.connection),
        "msg": "Slow query",
        "attr": about,
    }
}

fn transaction_line(
    transaction: &SessionTransaction,
    outcome: Outcome,
    open: Duration,
    operations: &Operations,
) -> Document {
    let cause = match outcome {
        Outcome::Committed => "committed",
        Outcome::Aborted => "aborted",
        Outcome::Unknown => "unknown",
    };
    let progress = &transaction.progress;
    // The command that ends the transaction is still running, so its time is not recorded yet.
    let under_way = operations.transactions_under_way();
    let last = under_way.get(&transaction.name()).copied();
    let times = progress.times(open, last.unwrap_or_default());
    let mut about = doc! {
        "parameters": {
            "lsid": { "id": { "$uuid": uuid(&transaction.session) } },
            "txnNumber": transaction.number,
            "autocommit": false,
        },
        "readTimestamp": progress.read_time(),
        "documentsWritten": count(progress.documents()),
        "bytesWritten": count(progress.bytes()),
        "terminationCause": cause,
        "timeActiveMicros": times.active_micros,
        "timeInactiveMicros": times.inactive_micros,
    };
    let client = progress.client();
    if let Some(client) = &client {
        if let Some(app_name) = &client.app_name {
            about.insert("appName", app_name.as_str());
        }
        about.insert("remote", client.peer.to_string());
    }
    about.insert("durationMillis", whole(open.as_millis()));
    doc! {
        "t": bson::DateTime::from_millis(wall_ms()),
        "s": "I",
        "c": "TXN",
        "ctx": client.map_or("transactions".to_owned(), |client| format!("conn{}", client.connection)),
        "msg": "transaction",
        "attr": about,
    }
}

fn uuid(bytes: &[u8]) -> String {
    let bytes = bytes.try_into().unwrap_or_default();
    bson::Uuid::from_bytes(bytes).to_string()
}

fn count(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

fn whole(number: u128) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program_log::{Levels, LogFormat};

    #[test]
    fn lines_over_the_rate_limit_are_counted_instead_of_written() {
        let mut written = LineLimit::default();
        for _ in 0..LINES_PER_SECOND_MAX {
            assert_eq!(written.admit(5_000), Some(0));
        }
        assert_eq!(written.admit(5_999), None);
        assert_eq!(written.admit(5_999), None);
        assert_eq!(written.admit(6_000), Some(2));
        assert_eq!(written.admit(6_001), Some(0));
    }

    #[test]
    fn longer_than_the_threshold_is_slow() {
        let log = SlowLog::new(
            100,
            ProgramLog::new(LogFormat::Text, Levels::default(), |_, _| {}),
        );
        assert!(!log.is_chosen(Duration::from_millis(100)));
        assert!(log.is_chosen(Duration::from_micros(100_001)));
        log.set_slow_ms(-1);
        assert!(log.is_chosen(Duration::ZERO));
        log.set_sample_rate(0.0);
        assert!(!log.is_chosen(Duration::from_secs(9)));
    }
}
