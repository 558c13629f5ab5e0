//! Admission of client connections.
//!
//! The last 1/16 of the limit is reserved for addresses that have few connections, so that a host
//! that leaks connections does not lock out other applications or the operator. No open connection
//! is closed to make room.

use std::collections::HashMap;
use std::net::IpAddr;

/// The reserve is the connection limit divided by this number.
const RESERVE_DIVISOR: usize = 16;
/// An address may use the reserve while it has fewer connections than the reserve divided by this
/// number.
const FEW_DIVISOR: usize = 4;

/// Counts the open connections by source address.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    limit: usize,
    open: usize,
    by_address: HashMap<IpAddr, usize>,
}

impl ConnectionLimit {
    pub(super) fn new(limit: usize) -> Self {
        ConnectionLimit {
            limit,
            open: 0,
            by_address: HashMap::new(),
        }
    }

    /// Whether another connection from `address` is within the limit.
    pub(super) fn admits(&self, address: IpAddr) -> bool {
        let reserve = self.limit / RESERVE_DIVISOR;
        let own = self.by_address.get(&address).copied().unwrap_or(0);
        self.open < self.limit - reserve
            || (self.open < self.limit && own < reserve.div_ceil(FEW_DIVISOR))
    }

    pub(super) fn opened(&mut self, address: IpAddr) {
        self.open += 1;
        *self.by_address.entry(address).or_default() += 1;
    }

    pub(super) fn closed(&mut self, address: IpAddr) {
        self.open -= 1;
        let own = self
            .by_address
            .get_mut(&address)
            .expect("counted when it was opened");
        *own -= 1;
        if *own == 0 {
            self.by_address.remove(&address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_shared_by_other_addresses() {
        let mut limit = ConnectionLimit::new(1_600);
        let admitted = [1, 2, 3, 4, 5, 6].map(|host| {
            let (address, before) = (IpAddr::from([127, 0, 0, host]), limit.open);
            while limit.admits(address) {
                limit.opened(address);
            }
            limit.open - before
        });
        assert_eq!(admitted, [1_500, 25, 25, 25, 25, 0]);
    }
}
