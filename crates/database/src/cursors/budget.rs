//! Admission control for the memory of idle cursors.
//!
//! Small cursors share the `cursors` part of the memory budget, large ones the `queries` part. Any
//! client may fill a part to 7/8. The next 1/16 is reserved for *light* connections, which use
//! little cursor memory, and the last 1/16 for light clients. So a client that hoards cursors is
//! rejected while other clients can still open cursors, and no cursor is ever evicted to make room
//! for another.
//!
//! When the `cursors` part is full, new small cursors overflow into a quarter of the `queries`
//! part.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use node::MemoryBudget;
use parking_lot::Mutex;
use query_language::resources::{MemoryPool, MemoryShare};

use crate::ClientId;

/// A cursor above this size is large.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// A connection is light if it uses at most the size of a budget part divided by this.
const LIGHT_CONNECTION_DIVISOR: usize = 1024;
/// A client is light if it uses at most the size of a budget part divided by this.
const LIGHT_CLIENT_DIVISOR: usize = 128;

/// The client and connection that opened a cursor.
#[derive(Debug, Clone, Copy)]
pub struct Opener {
    /// The client.
    pub client: ClientId,
    /// The id of its connection.
    pub connection: i64,
}

/// The memory of an idle cursor.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Footprint {
    /// The memory of sorts and groups, which have already charged it to the query pool.
    pub pooled_bytes: usize,
    /// An estimate of everything else.
    pub other_bytes: usize,
}

/// The budget of one node.
pub(crate) struct CursorBudget {
    small: Arc<Mutex<Ledger>>,
    large: Arc<Mutex<Ledger>>,
    query_memory: Arc<MemoryPool>,
    /// Caps the charge for one cursor, so that any single query can run to its end.
    charge_bytes_max: usize,
}

/// One cursor's part of the budget; released when dropped.
pub(crate) struct Charge {
    ledger: Arc<Mutex<Ledger>>,
    opener: Opener,
    bytes: usize,
    /// Charges a large cursor to the query pool too, so that sorts and groups leave room for it.
    share: MemoryShare,
}

#[derive(Default)]
struct Ledger {
    limit: usize,
    used: usize,
    by_client: HashMap<ClientId, usize>,
    by_connection: HashMap<i64, usize>,
}

impl CursorBudget {
    pub(crate) fn new(memory: MemoryBudget, query_memory: Arc<MemoryPool>) -> Self {
        let ledger = |limit| {
            Arc::new(Mutex::new(Ledger {
                limit,
                ..Ledger::default()
            }))
        };
        CursorBudget {
            small: ledger(memory.cursor_bytes()),
            large: ledger(memory.query_bytes()),
            query_memory,
            charge_bytes_max: memory.query_bytes() / 4 * 3,
        }
    }

    /// The bytes in use in the `cursors` part of the memory budget.
    pub(crate) fn small_bytes(&self) -> usize {
        self.small.lock().used
    }

    /// Sets a cursor's charge to `footprint`, or returns false and changes nothing. A cursor that
    /// has not grown is never rejected.
    #[must_use]
    pub(crate) fn charge(
        &self,
        charge: &mut Option<Charge>,
        opener: Opener,
        footprint: Footprint,
    ) -> bool {
        let bytes = (footprint.pooled_bytes + footprint.other_bytes).min(self.charge_bytes_max);
        let is_small = bytes <= SMALL_BYTES_MAX;
        let may_use_large = !is_small || charge.is_some() || self.large.lock().is_mostly_free();
        let ledgers = [
            is_small.then_some(&self.small),
            may_use_large.then_some(&self.large),
        ];
        for ledger in ledgers.into_iter().flatten() {
            let current = charge.as_mut().filter(|it| Arc::ptr_eq(&it.ledger, ledger));
            let before = current.as_ref().map_or(0, |it| it.bytes);
            if !ledger.lock().try_resize(opener, before, bytes) {
                continue;
            }
            let charge = match current {
                Some(current) => current,
                None => charge.insert(Charge {
                    ledger: ledger.clone(),
                    opener,
                    bytes,
                    share: MemoryShare::new(Some(self.query_memory.clone()), usize::MAX),
                }),
            };
            charge.bytes = bytes;
            if Arc::ptr_eq(ledger, &self.large) {
                charge
                    .share
                    .count(bytes.saturating_sub(footprint.pooled_bytes));
            }
            return true;
        }
        false
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.ledger.lock().resize(self.opener, self.bytes, 0);
    }
}

impl Ledger {
    fn is_mostly_free(&self) -> bool {
        self.used < self.limit / 4
    }

    fn try_resize(&mut self, opener: Opener, before: usize, after: usize) -> bool {
        let is_light = |held: Option<&usize>, divisor: usize| {
            held.is_none_or(|held| held - before <= self.limit / divisor)
        };
        let sixteenths = if is_light(self.by_client.get(&opener.client), LIGHT_CLIENT_DIVISOR) {
            16
        } else if is_light(
            self.by_connection.get(&opener.connection),
            LIGHT_CONNECTION_DIVISOR,
        ) {
            15
        } else {
            14
        };
        let fits = after <= before || self.used - before + after <= self.limit / 16 * sixteenths;
        if fits {
            self.resize(opener, before, after);
        }
        fits
    }

    fn resize(&mut self, opener: Opener, before: usize, after: usize) {
        self.used = self.used - before + after;
        resize_entry(&mut self.by_client, opener.client, before, after);
        resize_entry(&mut self.by_connection, opener.connection, before, after);
    }
}

fn resize_entry<K: Copy + Eq + Hash>(
    held: &mut HashMap<K, usize>,
    key: K,
    before: usize,
    after: usize,
) {
    let bytes = held.entry(key).or_default();
    *bytes = *bytes - before + after;
    if *bytes == 0 {
        held.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_with_any_number_of_connections_leaves_room_for_other_clients() {
        let memory = MemoryBudget::default();
        for (other_bytes, limit) in [
            (SMALL_BYTES_MAX, memory.cursor_bytes()),
            (1 << 20, memory.query_bytes()),
        ] {
            let pool = MemoryPool::new(memory.query_bytes());
            let budget = CursorBudget::new(memory, pool.clone());
            let footprint = Footprint {
                pooled_bytes: 0,
                other_bytes,
            };
            let open = |user, connection| {
                let client = ClientId {
                    address: [127, 0, 0, 1].into(),
                    user: Some([user; 16]),
                };
                let mut charge = None;
                let is_admitted =
                    budget.charge(&mut charge, Opener { client, connection }, footprint);
                assert_eq!(is_admitted, charge.is_some());
                charge
            };
            let mut hoard: Vec<_> = (1..).map_while(|connection| open(1, connection)).collect();
            let overflow = if other_bytes == SMALL_BYTES_MAX {
                memory.query_bytes() / 4
            } else {
                0
            };
            assert_eq!(
                hoard.len(),
                limit / 16 * 15 / other_bytes + overflow.div_ceil(other_bytes)
            );
            assert_eq!(
                budget.small_bytes() + pool.held_bytes(),
                hoard.len() * other_bytes
            );
            let other = open(2, 0).expect("another user is admitted");
            let opener = hoard[0].opener;
            assert!(budget.charge(&mut Some(hoard.remove(0)), opener, footprint));
            drop((hoard, other));
            assert_eq!(budget.small_bytes() + pool.held_bytes(), 0);
        }
    }
}
