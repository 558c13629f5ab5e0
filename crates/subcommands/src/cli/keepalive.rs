//! Keeps a backup open while its output is blocked, as during an outage of the bucket. A member
//! ends a backup that is not read for a minute, so this reads ahead, slowly.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(20);
/// Half an hour of replies, of about 1 MiB each. Beyond that, the backup is left to expire.
const REPLIES_MAX: usize = 90;

/// Runs `consume` with a function that returns the results of `fetch` in order.
pub(super) fn with_keepalive<T: Send, R>(
    fetch: impl FnMut() -> T + Send,
    consume: impl FnOnce(&dyn Fn() -> T) -> R,
) -> R {
    let state = Mutex::new((fetch, VecDeque::new()));
    let lock = || state.lock().expect("no fetch has panicked");
    let (activity, active) = mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            loop {
                match active.recv_timeout(PERIOD) {
                    Ok(()) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                    Err(RecvTimeoutError::Timeout) => {
                        let (fetch, ready) = &mut *lock();
                        ready.extend((ready.len() < REPLIES_MAX).then(fetch));
                    }
                }
            }
        });
        consume(&move || {
            let (fetch, ready) = &mut *lock();
            ready.pop_front().unwrap_or_else(|| {
                activity.try_send(()).ok();
                fetch()
            })
        })
    })
}
