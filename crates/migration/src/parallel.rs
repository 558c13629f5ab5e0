//! Runs a list of jobs on a bounded number of threads.

use std::sync::atomic::{AtomicUsize, Ordering};

use cold_sort::ColdSort;

use crate::Result;

/// Returns the results in the order of `jobs`. After a failure, no further job is started.
pub(crate) fn map<Job: Sync, T: Send>(
    jobs: &[Job],
    threads: usize,
    work: impl Fn(&Job) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut done = Vec::new();
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(job) = jobs.get(position) else {
                return done;
            };
            let result = work(job);
            if result.is_err() {
                next.store(jobs.len(), Ordering::Relaxed);
            }
            done.push((position, result));
        }
    };
    let mut done = std::thread::scope(|scope| {
        let helpers = 1..threads.min(jobs.len());
        let helpers: Vec<_> = helpers.map(|_| scope.spawn(worker)).collect();
        let mut done = worker();
        for helper in helpers {
            done.extend(helper.join().expect("a panic aborts the process"));
        }
        done
    });
    done.cold_sort_by_key(|(position, _)| *position);
    done.into_iter().map(|(_, result)| result).collect()
}
