//! Tests of the entry sizes, on a model of the log.

use super::*;

const FULL_SIZE: usize = 10_000;
const DOCUMENT_TIME: Duration = Duration::from_micros(10);
/// The documents that take `BUDGET_MIN`.
const BUDGET_SIZE: usize = 3_000;

struct Log<'a> {
    pacer: &'a Pacer,
    now: Instant,
    round: Duration,
    bulks: Vec<EntrySizer<'a>>,
}

impl<'a> Log<'a> {
    fn new(pacer: &'a Pacer, bulks: usize) -> Self {
        let now = Instant::now();
        let round = Duration::from_millis(1);
        pacer.record_latency(round);
        let bulks = (0..bulks).map(|_| pacer.sizer(|| now)).collect();
        Log {
            pacer,
            now,
            round,
            bulks,
        }
    }

    /// Replicates one entry of each bulk `rounds` times, and returns the size of the last round.
    fn run(&mut self, rounds: usize, has_small_writes: bool) -> usize {
        let mut total = 0;
        for _ in 0..rounds {
            total = 0;
            for bulk in &mut self.bulks {
                let size = bulk.limit().unwrap_or(FULL_SIZE).min(FULL_SIZE);
                bulk.proposed(size, || self.now);
                total += size;
            }
            if has_small_writes {
                self.pacer.sizer(|| self.now).proposed(1, || self.now);
            }
            self.now += self.round + DOCUMENT_TIME * total as u32;
            for bulk in &mut self.bulks {
                bulk.applied(|| self.now);
            }
        }
        total
    }
}

#[test]
fn bulks_share_one_budget_only_while_small_writes_wait() {
    for bulks in [1, 2, 4] {
        let pacer = Pacer::default();
        let mut log = Log::new(&pacer, bulks);
        assert_eq!(log.run(3, false), bulks * FULL_SIZE);
        assert_eq!(log.run(2, true), BUDGET_SIZE);
        assert_eq!(log.run(10, false), BUDGET_SIZE);
        assert_eq!(pacer.sizer(|| log.now).limit(), Some(BUDGET_SIZE / bulks));
        log.now += CONTENTION_TIMEOUT;
        assert_eq!(pacer.sizer(|| log.now).limit(), None);
        assert_eq!(log.run(2, false), bulks * FULL_SIZE);
    }
}

#[test]
fn neither_an_earlier_write_nor_a_short_entry_of_a_bulk_is_contention() {
    let pacer = Pacer::default();
    let mut log = Log::new(&pacer, 2);
    log.run(1, false);
    pacer.note_small_write();
    let now = log.now;
    log.bulks[0].proposed(FULL_SIZE, || now);
    log.bulks[1].proposed(1, || now);
    let mut new_bulk = pacer.sizer(|| now).with_statements(FULL_SIZE);
    new_bulk.proposed(1, || now);
    log.bulks[0].applied(|| now + Duration::from_secs(1));
    assert_eq!(log.bulks[0].limit(), None);
}

#[test]
fn a_longer_round_trip_is_not_charged_to_the_entries() {
    let pacer = Pacer::default();
    let mut log = Log::new(&pacer, 1);
    log.round = Duration::from_millis(28);
    pacer.record_round_trip(log.round);
    pacer.record_round_trip(Duration::ZERO);
    assert_eq!(pacer.round_time(), log.round);
    assert_eq!(log.run(5, true), 5_600);
}

#[test]
fn entries_grow_again_if_replication_has_become_slow() {
    let pacer = Pacer::default();
    let mut log = Log::new(&pacer, 1);
    log.round = Duration::from_millis(80);
    assert_eq!(log.run(5, true), LIMIT_MIN);
    assert_eq!(log.run(10, true), FULL_SIZE);
}
