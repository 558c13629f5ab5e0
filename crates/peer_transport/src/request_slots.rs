//! Limits the connections of this process's one-shot requests to their share of the file
//! descriptors. Clients cause such requests, for example one to each member for a status report.
//!
//! Requests to a hung peer can hold the whole share, so the first connection to each peer is always
//! allowed. The descriptor budget leaves a margin for what grows with the size of the cluster.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use platform::DescriptorBudget;

use crate::PeerAddress;

pub static REQUEST_SLOTS: LazyLock<Slots> =
    LazyLock::new(|| Slots::new(DescriptorBudget::of_process().peer_requests));

pub struct Slots {
    share: usize,
    /// The peer of each open connection.
    taken: Mutex<Vec<PeerAddress>>,
    released: Condvar,
}

/// The right to open one connection, until it is dropped.
pub struct Slot<'a> {
    slots: &'a Slots,
    peer: &'a PeerAddress,
}

impl Slots {
    fn new(share: usize) -> Slots {
        Slots {
            share,
            taken: Mutex::default(),
            released: Condvar::new(),
        }
    }

    pub fn acquire<'a>(&'a self, peer: &'a PeerAddress, timeout: Duration) -> io::Result<Slot<'a>> {
        let is_full = |taken: &[PeerAddress]| taken.len() >= self.share && taken.contains(peer);
        let mut taken = self.taken.lock();
        self.released
            .wait_while_for(&mut taken, |taken| is_full(taken), timeout);
        if is_full(&taken) {
            return Err(io::Error::other(
                "too many requests to other members; raise the open-files limit",
            ));
        }
        taken.push(peer.clone());
        Ok(Slot { slots: self, peer })
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut taken = self.slots.taken.lock();
        let position = taken.iter().position(|peer| peer == self.peer);
        taken.swap_remove(position.expect("`acquire` has added it"));
        // The first waiter may be for a peer that cannot use this slot.
        self.slots.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_waits_for_a_slot_but_not_for_a_hung_peer() {
        let slots = Slots::new(2);
        let [hung, healthy] = ["a:1", "b:1"].map(|address| PeerAddress(address.to_owned()));
        let _held = [(); 2].map(|()| slots.acquire(&hung, Duration::ZERO).expect("two are free"));
        assert!(slots.acquire(&hung, Duration::ZERO).is_err());
        let first = slots.acquire(&healthy, Duration::ZERO).expect("its first");
        assert!(slots.acquire(&healthy, Duration::ZERO).is_err());
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(slots.acquire(&healthy, Duration::from_secs(600)).is_ok()));
            drop(first);
        });
    }
}
