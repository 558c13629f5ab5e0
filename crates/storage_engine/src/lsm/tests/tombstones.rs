//! A model test with sequences of tombstones long enough that their ranges are cached, split and
//! joined.

use std::ops::Range;

use super::*;

const KEYS: u16 = 600;

#[derive(Clone, Debug)]
enum Action {
    Put(Range<u16>),
    Delete(Range<u16>),
    Maintain(Step),
    /// A scan: its key range, its lag behind the newest version, and the `pattern` for
    /// [`both_ends`].
    Scan(Range<u16>, u8, u64),
    /// Begins a scan and takes one row; the flag reverses the scan.
    Begin(u8, bool),
    /// Finishes the scans that have begun.
    Finish,
}

fn keys(length_max: u16) -> impl Strategy<Value = Range<u16>> {
    (0..KEYS, 1..length_max).prop_map(|(start, length)| start..start + length)
}

fn action() -> impl Strategy<Value = Action> {
    let maintenance = prop_oneof![
        Just(Step::Rotate),
        Just(Step::Flush),
        Just(Step::Compact),
        any::<u8>().prop_map(Step::Advance),
    ];
    let pattern = prop_oneof![Just(0), Just(u64::MAX), any::<u64>()];
    let behind = prop_oneof![Just(0), 0..6_u8];
    let scanned = prop_oneof![Just(0..2 * KEYS), keys(KEYS)];
    prop_oneof![
        4 => keys(3).prop_map(Action::Put),
        1 => keys(200).prop_map(Action::Put),
        5 => keys(300).prop_map(Action::Delete),
        2 => maintenance.prop_map(Action::Maintain),
        8 => (scanned, behind, pattern).prop_map(|(keys, behind, bits)| Action::Scan(keys, behind, bits)),
        2 => (0..3_u8, any::<bool>()).prop_map(|(behind, back)| Action::Begin(behind, back)),
        1 => Just(Action::Finish),
    ]
}

fn numbered(number: u16) -> Vec<u8> {
    [&[1][..], &number.to_be_bytes()].concat()
}

fn write(pair: &mut Pair, keys: Range<u16>, is_put: bool) {
    let version = pair.newest() + 1;
    let value = is_put.then(|| version.to_be_bytes().to_vec());
    let batch: LoggedBatch = keys.map(|it| (numbered(it), value.clone())).collect();
    pair.engine().write(version, &batch);
    pair.model.write(version, &batch);
    pair.log.push(batch);
}

fn version(pair: &Pair, behind: u8) -> Version {
    let version = pair.newest().saturating_sub(behind.into());
    version.max(pair.oldest_reader)
}

fn begin(engine: &dyn Engine, as_of: Version, is_reversed: bool) -> RangeIterator {
    let range = engine.range(Bound::Unbounded, Bound::Unbounded, as_of);
    let mut range = if is_reversed {
        Box::new(range.rev())
    } else {
        range
    };
    range.next();
    range
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 80, ..ProptestConfig::default() })]

    #[test]
    fn scans_that_jump_over_tombstones_equal_the_model(
        actions in prop::collection::vec(action(), 1..100)
    ) {
        let mut pair = Pair::new();
        let mut begun = Vec::new();
        for action in actions {
            match action {
                Action::Put(keys) => write(&mut pair, keys, true),
                Action::Delete(keys) => write(&mut pair, keys, false),
                Action::Maintain(step) => pair.run(&step),
                Action::Scan(keys, behind, pattern) => {
                    let (from, to) = (numbered(keys.start), numbered(keys.end));
                    let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
                    let as_of = version(&pair, behind);
                    let found = both_ends(pair.engine(), from, to, as_of, pattern);
                    prop_assert_eq!(found, collect(pair.model.range(from, to, as_of)));
                }
                Action::Begin(behind, is_reversed) => {
                    let as_of = version(&pair, behind);
                    let expected = collect(begin(&pair.model, as_of, is_reversed));
                    begun.push((begin(pair.engine(), as_of, is_reversed), expected));
                }
                Action::Finish => {
                    for (scan, expected) in begun.drain(..) {
                        prop_assert_eq!(collect(scan), expected);
                    }
                }
            }
        }
        for as_of in (pair.oldest_reader..=pair.newest()).rev() {
            prop_assert_eq!(all(pair.engine(), as_of), all(&pair.model, as_of));
        }
    }
}

/// The writer moves one live key through a range of tombstones, while readers keep caching that
/// range as dead.
#[test]
fn concurrent_scans_never_jump_over_a_put() {
    const VERSIONS: Version = 3_000;
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let live = |version: Version| numbered((version * 37 % 211) as u16);
    let deletions = (0..211).map(|number| (numbered(number), None));
    engine.write(1, &deletions.collect::<Vec<_>>());
    put(&*engine, 1, &live(1), b"");
    let applied = AtomicU64::new(1);
    std::thread::scope(|scope| {
        for pattern in [0, u64::MAX] {
            let (engine, applied) = (&engine, &applied);
            scope.spawn(move || {
                let mut as_of = 0;
                while as_of < VERSIONS {
                    as_of = applied.load(Ordering::Acquire);
                    let (from, to) = (Bound::Unbounded, Bound::Unbounded);
                    let found = both_ends(&**engine, from, to, as_of, pattern);
                    assert_eq!(found, [(live(as_of), Vec::new())], "as of {as_of}");
                }
            });
        }
        for version in 2..=VERSIONS {
            let batch = [(live(version - 1), None), (live(version), Some(Vec::new()))];
            engine.write(version, &batch);
            applied.store(version, Ordering::Release);
            if version.is_multiple_of(500) {
                engine.rotate();
            }
            assert_eq!(all(&*engine, version), [(live(version), Vec::new())]);
        }
    });
}
