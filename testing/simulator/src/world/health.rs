//! Carries the reports and link probes of the nodes' health checks, and runs their read probes.
//!
//! None of this plans a worker's step, because a node collects the results at its next tick. So the
//! checks change the schedule of a run only once a node acts on them.

use consensus::NodeId;

use super::pings::PAUSE_POLL;
use super::{Event, Process, World};
use crate::network::HealthPing;
use crate::slowness::{Lane, Traffic};

/// A report, a probe, or the echo of a probe.
#[derive(Clone, Debug)]
pub struct HealthPacket {
    sender: Process,
    peer: NodeId,
    peer_machine: usize,
    connection: u64,
    kind: HealthPing,
    is_echo: bool,
    payload: Vec<u8>,
}

impl HealthPacket {
    /// The machines that it travels from and to.
    fn way(&self) -> (usize, usize) {
        if self.is_echo {
            (self.peer_machine, self.sender.machine)
        } else {
            (self.sender.machine, self.peer_machine)
        }
    }

    fn lane(&self) -> Lane {
        match (self.kind, self.is_echo) {
            (HealthPing::AppendProbe, false) => Lane::Append,
            (HealthPing::AppendProbe, true) => Lane::AppendEcho,
            (_, false) => Lane::Control,
            (_, true) => Lane::ControlEcho,
        }
    }
}

impl World {
    pub(super) fn send_health(
        &mut self,
        at: usize,
        peer: NodeId,
        kind: HealthPing,
        payload: Vec<u8>,
    ) {
        let Some(peer_machine) = self.hosts[at].peers.0.machine_of(peer) else {
            return;
        };
        self.carry_health(HealthPacket {
            sender: self.process(at),
            peer,
            peer_machine,
            connection: self.network.connection(at, peer_machine),
            kind,
            is_echo: false,
            payload,
        });
    }

    fn carry_health(&mut self, packet: HealthPacket) {
        let (from, to) = packet.way();
        let traffic = Traffic {
            bytes: packet.payload.len(),
            lane: packet.lane(),
        };
        let delivery = self.network.send_independently(from, to, self.now, traffic);
        for arrival in delivery.arrivals {
            self.queue.plan(arrival, Event::Health(packet.clone()));
        }
    }

    pub(super) fn deliver_health(&mut self, mut packet: HealthPacket) {
        let (from, to) = packet.way();
        if self.network.is_cut(from, to)
            || self.network.connection(from, to) != packet.connection
            || !self.runs(packet.sender)
            || self.machines[packet.peer_machine].member() != Some(packet.peer)
        {
            return;
        }
        let runnable = self.hosts[to].slowness.runnable_at(self.now);
        if self.machines[to].paused {
            self.plan(PAUSE_POLL, Event::Health(packet));
        } else if runnable > self.now {
            self.queue.plan(runnable, Event::Health(packet));
        } else if let Some((handler, member)) = self.handler(to).zip(self.machines[from].member()) {
            if packet.is_echo {
                return handler.ping_returned(member, &packet.payload);
            }
            handler.pinged(member, &packet.payload);
            if packet.kind != HealthPing::Report {
                packet.is_echo = true;
                self.carry_health(packet);
            }
        }
    }

    /// Completes a node's read probe, if it has waited as long as the disk takes.
    pub(super) fn poll_read_probe(&mut self, at: usize) {
        let Some(node) = self.machines[at]
            .node
            .as_mut()
            .filter(|it| it.has_read_probe())
        else {
            return;
        };
        let host = &mut self.hosts[at];
        let began = *host.read_probe_since.get_or_insert(self.now);
        if self.now >= began + host.slowness.read {
            host.read_probe_since = None;
            node.step_read_probe();
        }
    }
}
