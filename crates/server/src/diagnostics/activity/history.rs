//! Per-second activity samples of every member, as stored on one member. Samples of unreachable or
//! removed members are retained, because their last minutes help to diagnose a failure.

use std::collections::{BTreeMap, VecDeque};

use server_messages::activity::{Course, Sample};

use super::timings::Counts;

/// Retention in seconds: 15 minutes, which typically takes less than 0.5 MB per member.
pub(super) const SECONDS_MAX: i64 = 900;
/// Maximum number of members tracked: the cluster size limit, plus some replaced members.
pub(super) const MEMBERS_MAX: usize = node::MEMBERS_MAX + 8;
/// If a member's clock steps back by more than this many seconds, its history is reset.
const CLOCK_STEP_BACK_S_MAX: i64 = 5;

/// The recent samples of one member.
#[derive(Debug, Default)]
struct Seconds(VecDeque<Sample>);

/// The recent samples of all members.
#[derive(Debug, Default)]
pub(super) struct History {
    members: BTreeMap<u64, Seconds>,
}

/// A member's operations per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Rates {
    pub reads: f64,
    pub writes: f64,
}

impl History {
    /// Appends a sample, which should be newer than the member's stored samples.
    pub(super) fn note(&mut self, member: u64, sample: Sample) {
        if !self.members.contains_key(&member) && self.members.len() == MEMBERS_MAX {
            let oldest = self
                .members
                .iter()
                .min_by_key(|(_, seconds)| seconds.last());
            if let Some(id) = oldest.map(|(id, _)| *id) {
                self.members.remove(&id);
            }
        }
        self.members.entry(member).or_default().note(sample);
    }

    /// The Unix timestamp of the member's newest sample; 0 if it has no samples.
    pub(super) fn last(&self, member: u64) -> i64 {
        self.members.get(&member).map_or(0, Seconds::last)
    }

    /// The member's samples after `second`.
    pub(super) fn after(&self, member: u64, second: i64) -> Vec<Sample> {
        let seconds = self.members.get(&member).into_iter();
        let samples = seconds.flat_map(|seconds| &seconds.0);
        let samples = samples.filter(|sample| sample.second > second);
        samples.cloned().collect()
    }

    /// The member's rates, averaged over the five seconds up to `until`.
    pub(super) fn rates(&self, member: u64, until: i64) -> Rates {
        const SECONDS: i64 = 5;
        let mut rates = Rates::default();
        for sample in self.after(member, until - SECONDS) {
            if sample.second <= until {
                rates.reads += sample.reads.total() as f64 / SECONDS as f64;
                rates.writes += sample.writes.total() as f64 / SECONDS as f64;
            }
        }
        rates
    }

    /// The cluster-wide time series for the seconds after `since`, up to and including `until`.
    pub(super) fn course(&self, since: i64, until: i64) -> Course {
        let earliest = self
            .members
            .values()
            .filter_map(|seconds| seconds.0.front());
        let earliest = earliest
            .map(|sample| sample.second)
            .min()
            .unwrap_or(until + 1);
        let since = since.min(until);
        let first = earliest.max(since + 1).max(until + 1 - SECONDS_MAX);
        let mut course = Course {
            first,
            ..Course::default()
        };
        let mut seconds: BTreeMap<i64, Vec<&Sample>> = BTreeMap::new();
        for sample in self.members.values().flat_map(|seconds| &seconds.0) {
            if (first..=until).contains(&sample.second) {
                seconds.entry(sample.second).or_default().push(sample);
            }
        }
        for second in first..=until {
            add_second(&mut course, seconds.get(&second).map_or(&[], Vec::as_slice));
        }
        course
    }
}

impl Seconds {
    fn last(&self) -> i64 {
        self.0.back().map_or(0, |sample| sample.second)
    }

    fn note(&mut self, sample: Sample) {
        if sample.second <= self.last() {
            if self.last() - sample.second <= CLOCK_STEP_BACK_S_MAX {
                return;
            }
            self.0.clear();
        }
        let oldest = sample.second - SECONDS_MAX;
        while self.0.front().is_some_and(|first| first.second <= oldest) {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }
}

/// Appends one second, aggregated from the members' samples.
fn add_second(course: &mut Course, samples: &[&Sample]) {
    let (mut reads, mut writes) = (Counts::default(), Counts::default());
    for sample in samples {
        reads.add(&sample.reads);
        writes.add(&sample.writes);
    }
    let commands = samples.iter().map(|sample| sample.commands).sum();
    course.reads.push(signed(reads.total()));
    course.writes.push(signed(writes.total()));
    course.commands.push(signed(commands));
    for (share, of_reads, of_writes) in [
        (0.5, &mut course.read_p50, &mut course.write_p50),
        (0.95, &mut course.read_p95, &mut course.write_p95),
        (0.99, &mut course.read_p99, &mut course.write_p99),
    ] {
        of_reads.push(reads.percentile(share).map(round_to_micros));
        of_writes.push(writes.percentile(share).map(round_to_micros));
    }
}

/// Rounds milliseconds to three decimal places, to keep the response short.
fn round_to_micros(milliseconds: f64) -> f64 {
    (milliseconds * 1_000.0).round() / 1_000.0
}

fn signed(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::timings::Counters;
    use super::*;

    /// A sample with `reads` reads of one millisecond each.
    fn sample(second: i64, reads: usize) -> Sample {
        let counters = Counters::default();
        for _ in 0..reads {
            counters.add(Duration::from_millis(1));
        }
        Sample {
            second,
            reads: counters.read().since(&Counts::default()),
            commands: 1,
            ..Sample::default()
        }
    }

    #[test]
    fn samples_of_all_members_are_summed_per_second_and_gaps_are_kept() {
        let mut history = History::default();
        history.note(1, sample(100, 2));
        history.note(1, sample(101, 3));
        history.note(2, sample(101, 4));
        history.note(1, sample(103, 1));
        let course = history.course(0, 103);
        assert_eq!((course.first, &*course.reads), (100, &[2, 7, 0, 1][..]));
        assert_eq!(course.commands, [1, 2, 0, 1]);
        assert_eq!(course.read_p99[2], None);
        assert!((course.read_p50[1].expect("some were read") - 1.0).abs() < 0.125);
        let later = history.course(101, 102);
        assert_eq!((later.first, &*later.reads), (102, &[0][..]));
        assert_eq!(history.course(103, 103).reads, Vec::<i64>::new());
        assert_eq!(history.rates(1, 103).reads, 6.0 / 5.0);
    }

    #[test]
    fn old_samples_are_evicted_and_duplicates_are_ignored() {
        let mut history = History::default();
        for second in 1..=SECONDS_MAX + 10 {
            history.note(7, sample(second, 1));
        }
        history.note(7, sample(SECONDS_MAX + 10, 1));
        assert_eq!(history.after(7, 0).len() as i64, SECONDS_MAX);
        assert_eq!(history.after(7, SECONDS_MAX + 8).len(), 2);
        // A large backward step of the clock resets the history.
        history.note(7, sample(3, 1));
        assert_eq!(history.after(7, 0).len(), 1);
        for member in 10..100 {
            history.note(member, sample(member as i64, 1));
        }
        assert_eq!(history.members.len(), MEMBERS_MAX);
        assert_eq!(history.last(99), 99);
    }
}
