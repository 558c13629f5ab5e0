//! The schedule of bulk runs.

use platform::SimulatedDisk;

use super::*;

struct Build {
    engine: Arc<LsmEngine>,
    version: Version,
}

impl Build {
    /// An engine whose level 0 is compacted at 6 runs, after it has flushed this many bulk runs.
    fn after(runs: u64) -> Self {
        let options = Options {
            memtable_bytes: 1 << 10,
            ..Options::default()
        };
        let engine =
            LsmEngine::open_stepped(SimulatedDisk::new(1), "/engine".as_ref(), options).unwrap();
        engine.upgrade_format();
        engine.expect_sorted(true);
        let mut build = Self { engine, version: 1 };
        for run in 0..runs {
            let keys = Vec::from_iter((0..500).map(|it| format!("index{it:03}{run:03}")));
            let entries = keys.iter().map(|key| (key.as_bytes(), &b"id"[..]));
            build.engine.write_sorted(build.version, entries.collect());
            build.settle();
        }
        build
    }

    /// Returns the number of compactions so far.
    fn settle(&mut self) -> u64 {
        self.engine.flush_all().unwrap();
        self.engine.set_oldest_reader(self.version);
        self.version += 1;
        while self.engine.compaction_step(u64::MAX).unwrap() {}
        self.engine.stats().compactions
    }
}

#[test]
fn the_runs_of_a_build_are_merged_once_and_stall_no_write() {
    let mut build = Build::after(29);
    assert_eq!((build.settle(), build.engine.runs_waiting()), (0, 6));
    build.engine.expect_sorted(false);
    assert_eq!((build.settle(), build.engine.runs_waiting()), (1, 0));
    assert_eq!(all(&*build.engine, build.version).len(), 29 * 500);
}

#[test]
fn the_fan_in_other_writes_and_a_full_disk_end_the_wait() {
    assert_eq!(Build::after(30).settle(), 1);

    let mut build = Build::after(10);
    put(&*build.engine, build.version, b"other", b"value");
    assert_eq!(build.settle(), 1);

    let mut build = Build::after(10);
    build.engine.reclaim(Reclaim::Urgent);
    assert!(build.settle() > 0);
}
