//! Lets [`super::OsDisk`] wait for a file descriptor instead of failing with `EMFILE` or `ENFILE`.
//!
//! A failed open changes nothing, so it can be repeated, and its caller sees only a slow disk. The
//! switch is per process, as the open-files limit is. It is off by default, so that tools, embedded
//! databases and a server that is starting or stopping get the error.

use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::descriptors::is_descriptor_shortage;

const PAUSE: Duration = Duration::from_millis(20);
/// Failures that are closer together than this belong to one shortage.
const SHORTAGE_GAP: Duration = Duration::from_secs(10);

static OF_PROCESS: Switch = Switch(Mutex::new(None));

struct Switch(Mutex<Option<Waiting>>);

struct Waiting {
    report: Report,
    last_failure: Option<Instant>,
}

type Report = Box<dyn Fn(&Path, &io::Error) + Send>;

/// Makes [`super::OsDisk`] wait whenever it gets no file descriptor. `report` receives the first
/// failure of each shortage, and must not use that disk.
pub fn start_waiting_for_descriptors(report: impl Fn(&Path, &io::Error) + Send + 'static) {
    OF_PROCESS.start(Box::new(report));
}

/// Reverts [`start_waiting_for_descriptors`]. The operations that are waiting fail.
pub fn stop_waiting_for_descriptors() {
    OF_PROCESS.stop();
}

/// Whether an operation has waited for a file descriptor within the last second.
pub fn is_waiting_for_descriptors() -> bool {
    let last_failure = OF_PROCESS
        .lock()
        .as_ref()
        .and_then(|waiting| waiting.last_failure);
    last_failure.is_some_and(|failure| failure.elapsed() < Duration::from_secs(1))
}

/// Runs `open`, which must be safe to repeat. The caller must hold no lock of a pool.
pub(super) fn retry<T>(path: &Path, open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    OF_PROCESS.retry(path, open)
}

impl Switch {
    fn start(&self, report: Report) {
        *self.lock() = Some(Waiting {
            report,
            last_failure: None,
        });
    }

    fn stop(&self) {
        *self.lock() = None;
    }

    fn retry<T>(&self, path: &Path, mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            let error = match open() {
                Err(error) if is_descriptor_shortage(&error) => error,
                outcome => return outcome,
            };
            match self.lock().as_mut() {
                Some(waiting) => waiting.note_failure(path, &error, Instant::now()),
                None => return Err(error),
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Waiting>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    fn note_failure(&mut self, path: &Path, error: &io::Error, now: Instant) {
        let previous = self.last_failure.replace(now);
        if previous.is_none_or(|previous| now >= previous + SHORTAGE_GAP) {
            (self.report)(path, error);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_a_shortage_is_retried_and_only_while_waiting_is_on() {
        let switch = Switch(Mutex::new(None));
        let survives = |errors: &[Errno]| {
            let mut errors = errors.iter().copied().map(io::Error::from);
            let open = || errors.next().map_or(Ok(()), Err);
            switch.retry(Path::new("wal"), open).is_ok()
        };
        assert!(!survives(&[Errno::MFILE]));
        switch.start(Box::new(|_, _| {}));
        assert!(survives(&[Errno::MFILE, Errno::NFILE]));
        assert!(!survives(&[Errno::MFILE, Errno::IO]));
        assert!(!survives(&[Errno::NOSPC]));
    }

    #[test]
    fn a_stop_ends_a_wait_with_the_error() {
        let switch = Switch(Mutex::new(None));
        let (sender, reports) = mpsc::channel();
        switch.start(Box::new(move |_, _| sender.send(()).unwrap()));
        std::thread::scope(|scope| {
            let wait = || switch.retry::<()>(Path::new("wal"), || Err(Errno::MFILE.into()));
            let waiter = scope.spawn(wait);
            reports.recv().unwrap();
            switch.stop();
            assert!(is_descriptor_shortage(&waiter.join().unwrap().unwrap_err()));
        });
    }

    #[test]
    fn each_shortage_is_reported_once() {
        let (sender, reports) = mpsc::channel();
        let mut waiting = Waiting {
            report: Box::new(move |_, _| sender.send(()).unwrap()),
            last_failure: None,
        };
        let start = Instant::now();
        for (seconds, expected) in [(0, 1), (9, 0), (18, 0), (28, 1)] {
            let now = start + Duration::from_secs(seconds);
            waiting.note_failure(Path::new("wal"), &Errno::NFILE.into(), now);
            assert_eq!(reports.try_iter().count(), expected, "at {seconds} s");
        }
    }
}
