//! Limits the connections of this process's one-shot requests to their share of the file
//! descriptors. Clients cause such requests, for example one to each member for a status report.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use platform::DescriptorBudget;

pub static REQUEST_SLOTS: LazyLock<Slots> =
    LazyLock::new(|| Slots::new(DescriptorBudget::of_process().peer_requests));

pub struct Slots {
    free: Mutex<usize>,
    released: Condvar,
}

/// The right to open one connection, until it is dropped.
pub struct Slot<'a>(&'a Slots);

impl Slots {
    fn new(count: usize) -> Slots {
        Slots {
            free: Mutex::new(count),
            released: Condvar::new(),
        }
    }

    pub fn acquire(&self, timeout: Duration) -> io::Result<Slot<'_>> {
        let mut free = self.free.lock();
        self.released
            .wait_while_for(&mut free, |free| *free == 0, timeout);
        *free = free.checked_sub(1).ok_or_else(|| {
            io::Error::other("too many requests to other members; raise the open-files limit")
        })?;
        Ok(Slot(self))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        *self.0.free.lock() += 1;
        self.0.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_waits_for_a_slot_until_its_timeout() {
        let slots = Slots::new(1);
        let first = slots.acquire(Duration::ZERO).expect("one is free");
        assert!(slots.acquire(Duration::ZERO).is_err());
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(slots.acquire(Duration::from_secs(600)).is_ok()));
            drop(first);
        });
    }
}
