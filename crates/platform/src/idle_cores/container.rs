//! The load of a cgroup (v1 or v2) that has a CPU quota.
//!
//! The kernel counts runnable threads only for the whole machine, so this module reads the state
//! of each thread in the cgroup. That can take as long as a small scan, so a background thread does
//! it on demand, and callers use the last count.

use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

const REUSE_MIN: Duration = Duration::from_millis(10);
const REUSE_MAX: Duration = Duration::from_secs(1);
/// A count is reused for this many times as long as it took.
const REUSE_FACTOR: u32 = 100;
/// Counting more threads would use a noticeable part of the quota.
const THREADS_MAX: usize = 1024;
/// A load so high that the machine's count applies instead.
const UNKNOWN: isize = isize::MAX;

pub(super) struct Container {
    root: PathBuf,
    cgroup: PathBuf,
    /// The cores that the quota allows, and the CPUs on which they may be used.
    cores: usize,
    cpus: usize,
    /// The last count, less the workers that existed then.
    others: AtomicIsize,
    next_count: Mutex<Instant>,
}

impl Container {
    /// The cgroup with the lowest quota, of the process's own and its ancestors. `None` unless a
    /// quota limits the process to fewer `cores` than the `cpus` of its affinity mask.
    pub fn find(root: &Path, cores: usize, cpus: usize) -> Option<Container> {
        let cgroups = read_to_string(root.join("proc/self/cgroup")).ok()?;
        let (_, cgroup) = cgroups
            .lines()
            .filter_map(|line| lowest_quota(root, line))
            .min()?;
        (cores < cpus).then(|| Container {
            root: root.to_owned(),
            cgroup,
            cores,
            cpus,
            others: AtomicIsize::new(UNKNOWN),
            next_count: Mutex::new(Instant::now()),
        })
    }

    /// The number of threads that compete for the quota's cores. `workers` is the current number
    /// of worker threads, so that starting or ending one shows before the next count.
    pub fn load(&'static self, on_machine: usize, workers: &'static AtomicUsize) -> usize {
        // Unused quota is worth nothing while other containers occupy the CPUs.
        let overflow = on_machine.saturating_sub(self.cpus - self.cores);
        if on_machine < self.cores || overflow > self.cores {
            return on_machine;
        }
        let now = Instant::now();
        if let Ok(mut next_count) = self.next_count.try_lock()
            && now >= *next_count
        {
            // A failed spawn is retried after this time.
            *next_count = now + REUSE_MAX;
            let thread = std::thread::Builder::new().name("container load".to_owned());
            drop(thread.spawn(move || self.recount(workers)));
        }
        workers
            .load(Relaxed)
            .saturating_add_signed(self.others.load(Relaxed))
            .clamp(overflow, on_machine)
    }

    fn recount(&self, workers: &AtomicUsize) {
        let began = Instant::now();
        let others = self
            .count()
            .map_or(UNKNOWN, |all| all as isize - workers.load(Relaxed) as isize);
        self.others.store(others, Relaxed);
        if let Ok(mut next_count) = self.next_count.lock() {
            *next_count = began + (began.elapsed() * REUSE_FACTOR).clamp(REUSE_MIN, REUSE_MAX);
        }
    }

    /// The runnable threads of the cgroup and its descendants, except for the caller.
    fn count(&self) -> Option<usize> {
        let mut threads: Vec<u32> = Vec::new();
        let mut groups = vec![self.cgroup.clone()];
        while let Some(group) = groups.pop() {
            let list = read_to_string(group.join("cgroup.threads"))
                .or_else(|_| read_to_string(group.join("tasks")))
                .ok()?;
            threads.extend(list.lines().flat_map(str::parse::<u32>));
            if threads.len() > THREADS_MAX {
                return None;
            }
            let entries = read_dir(group).ok()?.flatten();
            let children =
                entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            groups.extend(children.map(|child| child.path()));
        }
        let is_runnable = |id: &u32| {
            // The state follows the thread's name, which may itself contain parentheses.
            read_to_string(self.root.join(format!("proc/{id}/task/{id}/stat"))).is_ok_and(|stat| {
                stat.rsplit_once(") ")
                    .is_some_and(|(_, rest)| rest.starts_with('R'))
            })
        };
        // The caller is running, so a count of zero means that the states are not readable.
        threads
            .into_iter()
            .filter(is_runnable)
            .count()
            .checked_sub(1)
    }
}

/// The lowest quota for a line of `/proc/self/cgroup`, and its directory. A container may see the
/// host's path but have its cgroup mounted as the root, so missing directories are skipped.
fn lowest_quota(root: &Path, line: &str) -> Option<(u64, PathBuf)> {
    let (controllers, cgroup) = line.split_once(':')?.1.split_once(":/")?;
    let mount = if controllers.is_empty() {
        root.join("sys/fs/cgroup")
    } else if controllers.split(',').any(|name| name == "cpu") {
        root.join("sys/fs/cgroup/cpu")
    } else {
        return None;
    };
    let groups = Path::new(cgroup).ancestors().map(|group| mount.join(group));
    groups
        .filter_map(|group| Some((quota_millicores(&group)?, group)))
        .min()
}

/// Without a quota, v2 reports "max" and v1 reports -1, neither of which parses.
fn quota_millicores(group: &Path) -> Option<u64> {
    let read = |file: &str| read_to_string(group.join(file)).ok();
    let text = read("cpu.max")
        .or_else(|| Some(read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?))?;
    let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok());
    numbers
        .next()??
        .saturating_mul(1000)
        .checked_div(numbers.next()??)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The load of four cores among 64 CPUs. Threads 1, 2 and 4 are runnable, 3 sleeps and 5 counts.
    fn load(cgroups: &str, files: &[(&str, &str)], on_machine: usize) -> Option<usize> {
        static WORKERS: AtomicUsize = AtomicUsize::new(1);
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("proc/self/cgroup", cgroups);
        for (id, state) in [(1, 'R'), (2, 'R'), (3, 'S'), (4, 'R'), (5, 'R')] {
            write(
                &format!("proc/{id}/task/{id}/stat"),
                &format!("{id} (a) R) {state} 0\n"),
            );
        }
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        let container: &Container = Box::leak(Box::new(Container::find(root.path(), 4, 64)?));
        container.recount(&WORKERS);
        Some(container.load(on_machine, &WORKERS))
    }

    #[test]
    fn the_threads_under_the_lowest_quota_count_until_the_machine_is_full() {
        let files = [
            ("pod/cpu.max", "400000 100000\n"),
            ("pod/cgroup.threads", ""),
            ("pod/a/cpu.max", "80000 10000\n"),
            ("pod/a/cgroup.threads", "1\n3\n5\n9\n"),
            ("pod/b/cgroup.threads", "2\n"),
            ("other/cgroup.threads", "4\n"),
        ];
        for (on_machine, expected) in [(1, 1), (30, 2), (63, 3), (64, 4), (65, 65)] {
            assert_eq!(load("0::/pod/a\n", &files, on_machine), Some(expected));
        }
        assert_eq!(load("0::/\n", &[("cpu.max", "max 100000\n")], 30), None);
    }

    #[test]
    fn a_v1_cgroup_may_be_mounted_as_the_root() {
        for (quota, tasks, expected) in [
            ("400000\n", "1\n2\n3\n5\n", Some(2)),
            ("400000\n", "9\n", Some(30)),
            ("-1\n", "1\n", None),
        ] {
            let files = [
                ("cpu/cpu.cfs_quota_us", quota),
                ("cpu/cpu.cfs_period_us", "100000\n"),
                ("cpu/tasks", tasks),
            ];
            assert_eq!(
                load("2:cpu,cpuacct:/docker/a\n0::/\n", &files, 30),
                expected
            );
        }
    }
}
