//! A model of random overwrites at full scale: it uses the real picker and table list, but its
//! compaction jobs only count bytes.
//!
//! Every run covers all keys evenly. Nothing is dropped before the last level, whose size stays the
//! same, and nothing is compressed. There are fewer tables than in production, which does not
//! affect the choice of merges.

use super::*;

const KEYS: u64 = 1 << 48;
const MIB: u64 = 1 << 20;
const FLUSH_BYTES: u64 = 8 * MIB;
/// Writers stall while level 0 has this many runs.
const STALL_RUNS: usize = 24;
const PRODUCTION: CompactionOptions = CompactionOptions {
    saves_space: false,
    level_0_trigger: 6,
    table_bytes: 16 * MIB,
    format: TableFormat::Current,
};
/// A sweep installs its outputs in this many steps.
const SWEEP_STEPS: u64 = 32;

struct Model {
    maker: Maker,
    list: TableList,
    /// Each job with the bytes left until its next change of the table list.
    jobs: Vec<(Compaction, f64)>,
    written: u64,
}

#[derive(Debug)]
struct Figures {
    amplification: f64,
    upper_runs_max: usize,
    upper_share_max: f64,
}

impl Model {
    /// Plans the next step of a compaction. Returns its key range, its output size, and its edit of
    /// the table list without the output tables.
    fn step(&mut self, plan: &Compaction) -> (std::ops::Range<u64>, u64, Edit) {
        let inputs = self
            .list
            .tables()
            .filter(|it| plan.inputs.contains(&it.id()));
        let from = inputs.map(|it| number(it.first())).min().unwrap();
        let is_sweep = plan.reason == Reason::Sweep;
        let to = if is_sweep {
            from + KEYS / SWEEP_STEPS
        } else {
            KEYS
        };
        let (mut bytes, mut edit) = (0, Edit::default());
        for run in &self.list.runs {
            let is_begun = |it: &&Table| plan.inputs.contains(&it.id()) && number(it.first()) < to;
            for table in run.tables.iter().filter(is_begun) {
                let (first, end) = (number(table.first()), number(table.last()) + 1);
                let passed = (table.summary.bytes as f64
                    * ((to.min(end) - first) as f64 / (end - first) as f64))
                    as u64;
                bytes += if is_sweep && run.tier != Tier::Last {
                    0
                } else {
                    passed
                };
                edit.removed.insert(table.id());
                edit.truncated
                    .extend((to < end).then(|| table.truncated(&to.to_be_bytes(), passed)));
            }
        }
        (from..to, bytes, edit)
    }

    fn start(&mut self, plan: Compaction) {
        let bytes = self.step(&plan).1;
        self.jobs.push((plan, bytes as f64));
    }

    fn finish(&mut self, at: usize) {
        let (mut plan, _) = self.jobs.remove(at);
        let (keys, bytes, mut edit) = self.step(&plan);
        let outputs = self.maker.tables(keys.start, keys.end, bytes, 1);
        edit.added = Some((plan.target(), plan.tier, outputs));
        self.list.apply(&edit);
        self.written += bytes;
        plan.inputs = &plan.inputs & &ids(self.list.tables());
        if !plan.inputs.is_empty() {
            self.start(plan);
        }
    }

    /// Divides up to `bytes` of compaction work among the jobs by weight, and stops early if a job
    /// ends. Returns the bytes used.
    fn work(&mut self, bytes: f64) -> f64 {
        loop {
            let running: Vec<_> = self.jobs.iter().map(|(plan, _)| plan).collect();
            match (Picker {
                list: &self.list,
                options: PRODUCTION,
            })
            .pick(&running)
            {
                Some(plan) => self.start(plan),
                None if running.is_empty() => return bytes,
                None => break,
            }
        }
        let picker = Picker {
            list: &self.list,
            options: PRODUCTION,
        };
        let weights: Vec<f64> = self
            .jobs
            .iter()
            .map(|(plan, _)| picker.weight(plan.reason))
            .collect();
        let total: f64 = weights.iter().sum();
        let ends = self
            .jobs
            .iter()
            .zip(&weights)
            .map(|((_, left), weight)| left / weight * total);
        let done = ends.fold(bytes, f64::min);
        for ((_, left), weight) in self.jobs.iter_mut().zip(&weights) {
            *left -= done * weight / total;
        }
        if let Some(at) = self.jobs.iter().position(|(_, left)| *left < 1.0) {
            self.finish(at);
        }
        done
    }
}

/// Flushes `tree_bytes` of overwrites, with a compaction budget of `speed` bytes per flushed byte.
fn overwrite(tree_bytes: u64, speed: f64) -> Figures {
    let mut maker = Maker::new();
    let last = maker.tables(0, KEYS, tree_bytes, SWEEP_STEPS);
    let list = TableList::new(TableFormat::Current, vec![(Tier::Last, last)]);
    let mut model = Model {
        maker,
        list,
        jobs: Vec::new(),
        written: 0,
    };
    let (mut upper_runs_max, mut upper_bytes_max, mut flushed) = (0, 0, 0);
    while flushed < tree_bytes {
        for _ in 0..PRODUCTION.level_0_trigger {
            model
                .list
                .push_flushed(model.maker.table(0, KEYS - 1, FLUSH_BYTES), None);
            flushed += FLUSH_BYTES;
        }
        let mut credit = speed * (FLUSH_BYTES * PRODUCTION.level_0_trigger as u64) as f64;
        while credit >= 1.0 {
            credit -= model.work(credit);
        }
        while model.list.tier(Tier::Level0).len() >= STALL_RUNS {
            model.work(f64::MAX);
        }
        upper_runs_max = upper_runs_max.max(model.list.tier(Tier::Upper).len());
        upper_bytes_max = upper_bytes_max.max(model.list.bytes(Tier::Upper));
    }
    // Data still in the upper runs is charged its share of a future sweep.
    let owed = model.list.bytes(Tier::Upper) * BUDGET_DIVISOR;
    Figures {
        amplification: 1.0 + (model.written + owed) as f64 / flushed as f64,
        upper_runs_max,
        upper_share_max: upper_bytes_max as f64 / tree_bytes as f64,
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn write_amplification_is_bounded_at_any_size_and_load() {
    for gib in [20, 100, 1_024, 4_096] {
        for (load, speed) in [("light", 1_000.0), ("heavy", 14.0), ("overload", 0.0)] {
            let figures = overwrite(gib << 30, speed);
            println!("{gib} GiB, {load}: {figures:.2?}");
            assert!(figures.amplification <= 15.0, "{figures:?}");
            assert!(
                figures.upper_runs_max <= 50 && figures.upper_share_max <= 0.6,
                "{figures:?}"
            );
        }
    }
}
