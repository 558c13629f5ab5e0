//! Scans of ranges in which live and dead entries alternate, as in an often updated index.

use super::*;

const ITEMS: u16 = 300;
const LARGE_CACHE: u64 = 64 << 20;

/// Item `n` has one key among many that it has had, like a document in the index of a score.
struct Scores {
    pair: Pair,
    scores: Vec<u16>,
    value_bytes: usize,
}

#[derive(Clone, Debug)]
enum Action {
    /// Raises the score of every `n`-th item.
    Raise(usize),
    /// Replaces the value of every `n`-th item.
    Overwrite(usize),
    /// Writes a sorted batch of new keys.
    Load(u16),
    Maintain(Step),
    /// A scan between two scores: its lag behind the newest version, the `pattern` for
    /// [`both_ends`], and how many rows a second scan from one end takes.
    Scan(u16, u16, u8, u64, usize),
}

fn entry(score: u16, item: u16) -> Vec<u8> {
    [&[1][..], &score.to_be_bytes(), &item.to_be_bytes()].concat()
}

impl Scores {
    fn new(value_bytes: usize, cache_bytes: u64) -> Scores {
        let mut pair = Pair::new();
        let options = Options {
            cache_bytes,
            level_0_tables_max: 50,
            ..Options::default()
        };
        pair.engine = None;
        pair.engine = Some(LsmEngine::open(pair.dir.path(), options).unwrap());
        let mut scores = Scores {
            pair,
            scores: (0..ITEMS).map(|item| 40 * item).collect(),
            value_bytes,
        };
        (0..24).for_each(|_| scores.raise(1));
        scores
    }

    fn raise(&mut self, step: usize) {
        let version = self.pair.newest() + 1;
        let mut batch = LoggedBatch::new();
        for (item, score) in (0..).zip(&mut self.scores).step_by(step) {
            batch.push((entry(*score, item), None));
            *score += 1;
            batch.push((
                entry(*score, item),
                Some(vec![version as u8; self.value_bytes]),
            ));
        }
        self.pair.engine().write(version, &batch);
        self.pair.model.write(version, &batch);
        self.pair.log.push(batch);
    }

    /// Does not log the write, so that `version` may be the newest one again.
    fn overwrite(&self, step: usize, version: Version, value: u8) {
        let items = (0..).zip(&self.scores).step_by(step);
        let value = Some(vec![value; self.value_bytes]);
        let batch = Vec::from_iter(items.map(|(item, it)| (entry(*it, item), value.clone())));
        self.pair.engine().write(version, &batch);
        self.pair.model.write(version, &batch);
    }

    fn load(&mut self, score: u16) {
        let version = self.pair.newest() + 1;
        let keys = Vec::from_iter((1_000..9_200).map(|item| entry(score, item)));
        let entries = || keys.iter().map(|key| (&key[..], &b"loaded"[..])).collect();
        self.pair.engine().write_sorted(version, entries());
        self.pair.model.write_sorted(version, entries());
        self.pair.log.push(LoggedBatch::new());
    }

    /// The entries that a whole scan steps over.
    fn skipped(&self, is_reversed: bool) -> u64 {
        let (engine, as_of) = (self.pair.engine(), self.pair.newest());
        let before = engine.stats().entries_skipped;
        let pattern = if is_reversed { 0 } else { u64::MAX };
        let (from, to) = (Bound::Unbounded, Bound::Unbounded);
        let found = range_from_both_ends(engine, from, to, as_of, pattern);
        assert_eq!(found, all(&self.pair.model, as_of));
        engine.stats().entries_skipped - before
    }
}

fn action() -> impl Strategy<Value = Action> {
    let maintenance = prop_oneof![
        Just(Step::Rotate),
        Just(Step::Flush),
        Just(Step::Compact),
        any::<u8>().prop_map(Step::Advance),
    ];
    let score = || prop_oneof![Just(0), Just(u16::MAX), 0..40 * ITEMS];
    let behind = prop_oneof![3 => Just(0), 1 => 0..4_u8];
    let pattern = prop_oneof![Just(0), Just(u64::MAX), any::<u64>()];
    let scan = (score(), score(), behind, pattern, 0..200_usize);
    prop_oneof![
        12 => (1..60_usize).prop_map(Action::Raise),
        4 => (1..60_usize).prop_map(Action::Overwrite),
        1 => (0..40 * ITEMS).prop_map(Action::Load),
        3 => maintenance.prop_map(Action::Maintain),
        30 => scan.prop_map(|(a, b, behind, bits, rows)| Action::Scan(a.min(b), a.max(b), behind, bits, rows)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn scans_of_copies_equal_the_model(
        value_bytes in prop_oneof![3 => Just(2), 1 => Just(4_000)],
        cache_bytes in prop_oneof![3 => Just(LARGE_CACHE), 1 => 0..2_u64 << 20],
        actions in prop::collection::vec(action(), 20..60),
    ) {
        let mut scores = Scores::new(value_bytes, cache_bytes);
        for action in actions {
            match action {
                Action::Raise(step) => scores.raise(step),
                Action::Overwrite(step) => {
                    scores.overwrite(step, scores.pair.newest() + 1, step as u8);
                    scores.pair.log.push(LoggedBatch::new());
                }
                Action::Load(score) => scores.load(score),
                Action::Maintain(step) => scores.pair.run(&step),
                Action::Scan(from, to, behind, pattern, rows) => {
                    let pair = &scores.pair;
                    let as_of = (pair.newest() - Version::from(behind)).max(pair.oldest_reader);
                    let (from, to) = (entry(from, 0), entry(to, 0));
                    let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
                    let first_rows = |engine: &dyn Engine| match (engine.range(from, to, as_of), pattern % 2) {
                        (range, 0) => collect(range.take(rows)),
                        (range, _) => collect(range.rev().take(rows)),
                    };
                    prop_assert!(first_rows(pair.engine()) == first_rows(&pair.model));
                    let found = both_ends(pair.engine(), from, to, as_of, pattern);
                    prop_assert!(found == collect(pair.model.range(from, to, as_of)));
                }
            }
        }
    }
}

#[test]
fn a_repeated_scan_skips_few_entries_while_its_range_changes() {
    // The large values need two copies.
    for (value_bytes, is_flushed) in [(2, false), (2, true), (4_000, false)] {
        for is_reversed in [false, true] {
            let mut scores = Scores::new(value_bytes, LARGE_CACHE);
            if is_flushed {
                scores.pair.run(&Step::Flush);
            }
            let first = scores.skipped(is_reversed);
            assert!(first > 7_000, "{first}");
            for round in 0..5 {
                scores.raise(30);
                let later = scores.skipped(is_reversed);
                assert!(later < first / 4, "{later} of {first} in round {round}");
            }
        }
    }
}

#[test]
fn a_copy_does_not_show_a_deleted_prefix() {
    let mut scores = Scores::new(2, LARGE_CACHE);
    scores.skipped(false);
    let version = scores.pair.newest() + 1;
    for engine in [scores.pair.engine() as &dyn Engine, &scores.pair.model] {
        engine.delete_prefix(version, &[1, 9]);
    }
    scores.pair.log.push(LoggedBatch::new());
    scores.skipped(false);
    assert!(all(scores.pair.engine(), version).len() < ITEMS.into());
}

#[test]
fn a_copy_gets_a_write_at_its_version_that_its_scan_has_missed() {
    let mut scores = Scores::new(2, LARGE_CACHE);
    scores.pair.run(&Step::Flush);
    let version = scores.pair.newest() + 1;
    let last = entry(scores.scores[usize::from(ITEMS) - 1], ITEMS - 1);
    put(scores.pair.engine(), version, &last, b"first");
    scores.pair.log.push(LoggedBatch::new());
    // The memtable's part of the scan moves to the last key at once.
    let mut scan = scores
        .pair
        .engine()
        .range(Bound::Unbounded, Bound::Unbounded, version);
    scan.next();
    scores.overwrite(1, version, 7);
    scan.for_each(drop);
    assert!(scores.skipped(false) < 2_000);
}

#[test]
fn a_scan_does_not_read_a_copy_that_another_has_updated_beyond_its_version() {
    let scores = Scores::new(2, LARGE_CACHE);
    let (engine, as_of) = (scores.pair.engine(), scores.pair.newest());
    let view = engine.shared.views.current();
    let reader = crate::lsm::live_copies::Reader {
        view: &view,
        cache: &engine.shared.store.cache,
        direction: crate::lsm::order::Direction::Forward,
        as_of,
        began_at: view.active.mark(),
    };
    scores.skipped(false);
    let copies = &engine.shared.live_copies;
    let (copy, _) = copies.find(&entry(6_000, 0), reader).unwrap();
    assert!(copies.read(&copy, reader).is_some());
    scores.overwrite(1, as_of + 1, 7);
    assert_eq!(all(engine, as_of + 1), all(&scores.pair.model, as_of + 1));
    assert!(copies.read(&copy, reader).is_none());
}

#[test]
fn repeated_scans_beside_other_writes_take_no_more_of_the_cache() {
    let mut scores = Scores::new(1_000, LARGE_CACHE);
    let mut sizes = Vec::new();
    for round in 0..8_u8 {
        let version = scores.pair.newest() + 1;
        let others = (0..1_000_u16).map(|it| [&[2, round][..], &it.to_be_bytes()].concat());
        let others = Vec::from_iter(others.map(|key| (key, Some(Vec::new()))));
        scores.pair.engine().write(version, &others);
        scores.pair.log.push(others);
        let engine = scores.pair.engine();
        let range = engine.range(Bound::Unbounded, Bound::Excluded(&[2]), version);
        assert_eq!(range.count(), usize::from(ITEMS));
        sizes.push(engine.stats().cache_bytes);
    }
    assert!(
        sizes[0] > 0 && sizes.iter().all(|it| *it == sizes[0]),
        "{sizes:?}"
    );
}
