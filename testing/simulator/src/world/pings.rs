//! The transport's pings, from which nodes learn their round trips and each other's checksums. They
//! share the links with the messages of consensus, and are lost, delayed and repeated like them.

use std::time::Duration;

use consensus::NodeId;

use super::{CheckResult, Event, Process, World};
use crate::clock::Micros;
use crate::slowness::Traffic;

/// As in `peer_transport`.
const PING_INTERVAL: Micros = 1_000_000;
/// How often a ping that waits at a paused process is offered again.
pub(super) const PAUSE_POLL: Micros = 50_000;

/// A ping or its answer on the network.
#[derive(Clone, Debug)]
pub struct Ping {
    asker: Process,
    peer: NodeId,
    peer_machine: usize,
    sent: Micros,
    connection: u64,
    payload: Vec<u8>,
    answered: bool,
}

impl Ping {
    /// The machines that it travels from and to.
    fn way(&self) -> (usize, usize) {
        if self.answered {
            (self.peer_machine, self.asker.machine)
        } else {
            (self.asker.machine, self.peer_machine)
        }
    }
}

impl World {
    pub(super) fn ping_peers(&mut self, asker: Process) {
        if !self.runs(asker) {
            return;
        }
        self.plan(PING_INTERVAL, Event::PingPeers(asker));
        if !self.machines[asker.machine].paused {
            self.send_pings(asker);
        }
    }

    pub(super) fn send_pings(&mut self, asker: Process) {
        let Some(handler) = self.handler(asker.machine) else {
            return;
        };
        for (peer, peer_machine) in self.hosts[asker.machine].peers.0.machines() {
            self.send_ping(Ping {
                asker,
                peer,
                peer_machine,
                sent: self.now,
                connection: self.network.connection(asker.machine, peer_machine),
                payload: handler.ping_payload(),
                answered: false,
            });
        }
    }

    fn send_ping(&mut self, ping: Ping) {
        let (from, to) = ping.way();
        let traffic = Traffic::control(if ping.answered { 0 } else { ping.payload.len() });
        for arrival in self.network.send(from, to, self.now, traffic).arrivals {
            self.queue.plan(arrival, Event::Ping(ping.clone()));
        }
    }

    pub(super) fn deliver_ping(&mut self, ping: Ping) -> CheckResult {
        let (from, to) = ping.way();
        if self.network.is_cut(from, to)
            || self.network.connection(from, to) != ping.connection
            || !self.runs(ping.asker)
        {
            return Ok(());
        }
        let runnable = self.hosts[to].slowness.runnable_at(self.now);
        if self.machines[to].paused {
            self.plan(PAUSE_POLL, Event::Ping(ping));
        } else if runnable > self.now {
            self.queue.plan(runnable, Event::Ping(ping));
        } else if ping.answered {
            if let Some(handler) = self.handler(to) {
                handler.round_trip(ping.peer, Duration::from_micros(self.now - ping.sent));
            }
            return self.settle(to);
        } else if self.machines[to].member() == Some(ping.peer) {
            if let Some((handler, asker)) = self.handler(to).zip(self.machines[from].member()) {
                handler.pinged(asker, &ping.payload);
            }
            self.send_ping(Ping {
                answered: true,
                ..ping
            });
            return self.settle(to);
        }
        Ok(())
    }
}
