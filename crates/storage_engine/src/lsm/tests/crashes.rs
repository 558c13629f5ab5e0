//! Compares an engine without threads, on a simulated disk, with the in-memory model. Covers
//! partial and parallel compactions, old snapshots, deleted prefixes, deltas, sorted batches, appended
//! tables, a nearly full disk, a format upgrade, and faults at any write or sync.

use platform::SimulatedDisk;

use super::*;

const DIR: &str = "/engine";
const KEYS: u64 = 400;

fn options() -> Options {
    Options {
        table_bytes: 1 << 10,
        cache_bytes: 16 << 10,
        ..small_options()
    }
}

enum Change {
    Write(LoggedBatch),
    Sorted(SortedEntries),
    DeletePrefix(Vec<u8>),
}

struct Run {
    random: u64,
    disk: SimulatedDisk,
    engine: Arc<LsmEngine>,
    model: MemoryEngine,
    log: Vec<Change>,
    since: Version,
    snapshots: Vec<Version>,
    /// The last byte of each key prefix that is not deleted, oldest first.
    kinds: Vec<u8>,
    is_upgraded: bool,
    /// Only a few seeds use threads, so that the others repeat exactly.
    is_parallel: bool,
}

fn apply(engine: &dyn Engine, version: Version, change: &Change) {
    match change {
        Change::Write(batch) if version % 16 < 5 => {
            let replaced = [(&batch[0].0[..], &b"replaced"[..])];
            engine.write_sorted(version, replaced.into_iter().collect());
            let puts = batch.iter();
            let puts = puts.filter_map(|(key, value)| Some((&key[..], value.as_deref()?)));
            engine.write_sorted(version, puts.collect());
            let deletes = batch.iter().filter(|it| it.1.is_none());
            engine.write(version, &Vec::from_iter(deletes.cloned()));
        }
        Change::Write(batch) => engine.write(version, batch),
        Change::Sorted(entries) => engine.write_sorted(version, entries.clone()),
        Change::DeletePrefix(prefix) => engine.delete_prefix(version, prefix),
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let disk = SimulatedDisk::new(seed);
        Self {
            random: seed,
            engine: LsmEngine::open_stepped(disk.clone(), DIR.as_ref(), options()).unwrap(),
            disk,
            model: MemoryEngine::new(),
            log: Vec::new(),
            since: 0,
            snapshots: Vec::new(),
            kinds: vec![1, 2, 3],
            is_upgraded: false,
            is_parallel: seed % 4 == 3,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        xxhash_rust::xxh3::xxh3_64(&self.random.to_le_bytes()) % bound
    }

    fn newest(&self) -> Version {
        self.log.len() as Version
    }

    fn log(&mut self, change: Change) {
        apply(&*self.engine, self.newest() + 1, &change);
        apply(&self.model, self.newest() + 1, &change);
        self.log.push(change);
    }

    fn write(&mut self) {
        let mut batch = std::collections::BTreeMap::new();
        for _ in 0..8 {
            let kind = self.below(3) as usize;
            // Keys under the first prefix are appended in order; the others are random.
            let number = if kind == 0 {
                self.newest()
            } else {
                self.below(KEYS)
            };
            let value = (0..6)
                .flat_map(|_| self.below(u64::MAX).to_le_bytes())
                .collect();
            let key = [
                &[b'k', 0, 0, 0, self.kinds[kind]][..],
                &number.to_be_bytes(),
            ]
            .concat();
            batch.insert(key, Some(value).filter(|_| kind == 0 || self.below(6) > 0));
        }
        self.log(Change::Write(batch.into_iter().collect()));
        if self.engine.wants_rotation() {
            self.engine.rotate();
        }
    }

    /// Writes some bulk runs, as an index build does.
    fn build(&mut self) {
        self.engine.expect_sorted(true);
        for _ in 0..self.below(14) {
            let prefix = [b'k', 0, 0, 0, self.kinds[2]];
            let keys = (0..40).map(|_| [&prefix[..], &self.below(KEYS).to_be_bytes()].concat());
            let (keys, value) = (BTreeSet::from_iter(keys), [self.newest() as u8; 64]);
            self.log(Change::Sorted(
                keys.iter().map(|key| (&key[..], &value[..])).collect(),
            ));
            self.engine.rotate();
            self.maintain();
        }
        let continues = self.below(3) == 0;
        self.engine.expect_sorted(continues);
    }

    fn append_large(&mut self) {
        let key = [
            &[b'k', 0, 0, 0, self.kinds[0]][..],
            &self.newest().to_be_bytes(),
        ]
        .concat();
        self.log(Change::Write(vec![(
            key,
            Some(space::long_noise(self.newest(), 600)),
        )]));
    }

    /// Changes a few bytes of a value that is large enough for deltas.
    fn edit(&mut self) {
        let key = vec![b'k', 0, 0, 0, self.kinds[1], 0xff];
        let old = self.model.get(&key, self.newest()).unwrap();
        let mut value =
            old.map_or_else(|| space::long_noise(self.newest(), 4_200), |it| it.to_vec());
        let at = self.below(4_000) as usize;
        value.splice(at..at + self.below(9) as usize, self.newest().to_le_bytes());
        self.log(Change::Write(vec![(key, Some(value))]));
    }

    fn delete_kind(&mut self) {
        let (at, next) = (self.below(3) as usize, self.kinds[2] + 1);
        let kind = self.kinds.remove(at);
        self.kinds.push(next);
        self.log(Change::DeletePrefix(vec![b'k', 0, 0, 0, kind]));
    }

    /// Lets memtables accumulate behind a flush that has found the disk full.
    fn fill_disk(&mut self) {
        self.write();
        self.engine.rotate();
        self.disk.limit_capacity(Some(self.disk.used_bytes()));
        self.maintain();
        self.disk.limit_capacity(None);
        for _ in 0..self.below(12) {
            self.write();
            self.move_readers();
            if self.is_upgraded && self.below(20) == 0 {
                self.delete_kind();
            }
        }
        self.engine.rotate();
    }

    fn move_readers(&mut self) {
        if self.below(8) == 0 {
            self.snapshots.push(self.since);
        } else if self.below(5) == 0 && !self.snapshots.is_empty() {
            self.snapshots.remove(0);
        }
        self.since = self.since.max(self.newest().saturating_sub(self.below(12)));
        let readers = Readers::new(self.since, self.snapshots.clone());
        self.model.set_readers(readers.clone());
        self.engine.set_readers(readers);
    }

    fn arm(&mut self) {
        let successes = self.below(12);
        match self.below(4) {
            0 => self.disk.fail_sync_after(successes),
            1 => self.disk.fail_write_after(successes),
            2 => self.disk.fill_in_write_after(successes),
            _ => self.disk.crash_in_sync(),
        }
    }

    fn restart(&mut self) {
        let durable = self.engine.durable_version();
        self.disk.disarm();
        if self.below(2) == 0 {
            self.disk.crash();
        }
        self.engine.close();
        self.engine = LsmEngine::open_stepped(self.disk.clone(), DIR.as_ref(), options()).unwrap();
        let found = self.engine.durable_version();
        assert!(found >= durable, "a flush was lost");
        for (version, change) in (1..).zip(&self.log).skip(found.unwrap_or(0) as usize) {
            apply(&*self.engine, version, change);
        }
        if self.is_upgraded {
            self.engine.upgrade_format();
            self.engine.allow_deltas();
        }
        self.check();
    }

    fn maintain(&mut self) {
        let bytes = 1 + self.below(6_000);
        let done = self.engine.flush_step().and_then(|_| {
            let (shared, retired) = (&self.engine.shared, &mut RetiredViews::default());
            let done = shared
                .compactor
                .lock()
                .step(shared, bytes, &|| self.is_parallel, retired);
            done.map_err(|error| self.engine.step_fault("compact", error))
        });
        match done {
            Err(fault) if fault.is_disk_full() => self.disk.limit_capacity(None),
            Err(fault) => {
                assert!(!fault.is_damage(), "{fault}");
                self.restart();
            }
            Ok(_) => {}
        }
    }

    fn check(&mut self) {
        let mut versions = [&self.snapshots[..], &[self.since, self.newest()]].concat();
        let as_of = versions.swap_remove(self.below(versions.len() as u64) as usize);
        let expected = all(&self.model, as_of);
        let pattern = [0, u64::MAX, self.below(u64::MAX)][self.below(3) as usize];
        assert!(
            both_ends(
                &*self.engine,
                Bound::Unbounded,
                Bound::Unbounded,
                as_of,
                pattern
            ) == expected
        );
        let mut lookup = self.engine.lookup(as_of).unwrap();
        for _ in 0..20 {
            let kind = 1 + self.below(u64::from(self.kinds[2])) as u8;
            let key = [&[b'k', 0, 0, 0, kind][..], &self.below(KEYS).to_be_bytes()].concat();
            let value = self.model.get(&key, as_of).unwrap();
            assert_eq!(
                (self.engine.get(&key, as_of).unwrap(), lookup(&key).unwrap()),
                (value.clone(), value)
            );
            let (from, to) = (Bound::Unbounded, Bound::Included(&key[..]));
            let before = self
                .engine
                .range(from, to, as_of)
                .next_back()
                .map(|it| it.unwrap().0.to_vec());
            assert_eq!(
                before.as_ref(),
                expected.iter().map(|it| &it.0).rfind(|it| **it <= key)
            );
        }
    }
}

/// Set `ENGINE_SEEDS` to run more seeds.
#[test]
#[ignore = "slow; .ci/run runs it"]
fn reads_equal_the_model_through_faults_and_partial_compactions() {
    let seeds = std::env::var("ENGINE_SEEDS").map_or(12, |seeds| seeds.parse().unwrap());
    let (mut truncated, mut deepest, mut has_deltas) = (0, 0, false);
    let mut bulk_runs = 0;
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        let upgrade_at = run.below(1_200);
        for step in 0..2_500 {
            if step == upgrade_at {
                run.engine.upgrade_format();
                run.engine.allow_deltas();
                run.is_upgraded = true;
            }
            match run.below(1_000) {
                0..300 => run.write(),
                300..400 => run.move_readers(),
                400..415 => run.check(),
                415..422 => run.arm(),
                422..425 => run.restart(),
                425 if run.is_upgraded => run.delete_kind(),
                426 => drop(run.engine.request_full_compaction()),
                427..437 => (0..3).for_each(|_| run.edit()),
                437..440 => {
                    let reclaim =
                        [Reclaim::Busy, Reclaim::Idle, Reclaim::Urgent][run.below(3) as usize];
                    run.engine.reclaim(reclaim);
                }
                440..460 => run.append_large(),
                460..463 => run.build(),
                463..467 => run.fill_disk(),
                _ => run.maintain(),
            }
            let list = run.engine.shared.lists.current();
            truncated += usize::from(list.tables().any(|table| table.summary.is_truncated));
            has_deltas |= run.engine.stats().has_deltas;
            bulk_runs = bulk_runs.max(list.runs.iter().filter(|it| it.is_bulk).count());
            deepest = deepest.max(list.tier(list::Tier::Upper).len());
        }
        run.restart();

        // Without readers, nothing remains of deleted prefixes or obsolete files.
        run.engine.flush_all().unwrap();
        run.engine.set_oldest_reader(run.newest());
        while run.engine.compaction_step(u64::MAX).unwrap() {}
        let list = run.engine.shared.lists.current();
        assert!(
            list.deleted.is_empty()
                && all(&*run.engine, run.newest()) == all(&run.model, run.newest())
        );
        assert_eq!(
            run.disk.files(&Path::new(DIR).join("tables")).len(),
            list.tables().count()
        );
    }
    assert!(has_deltas && bulk_runs >= 8, "{bulk_runs}");
    assert!(truncated > 0 && deepest >= 4, "{truncated} {deepest}");
}
