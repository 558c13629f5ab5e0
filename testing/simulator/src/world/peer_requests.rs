//! Requests for change history between members. Each has a connection of its own: a partition or a
//! pause delays it until it times out, and a reset or the donor's death fails it at once.

use database::change_streams::transfer;
use database::{cluster_time, snapshot_leases};
use platform::Clock;

use super::{CheckResult, Death, Event, World};
use crate::clock::Micros;
use crate::executor::PeerRequest;
use crate::network::machine_at;

const RETRANSMISSION_PERIOD: Micros = 200_000;
/// One in so many injected failures kills the donor.
const FAILURES_PER_DEATH: u64 = 8;

/// A request or its reply on the network.
#[derive(Debug)]
pub struct PeerExchange {
    request: PeerRequest,
    asker: usize,
    donor: usize,
    connection: u64,
    /// The donor's incarnation, once it has answered.
    answered_by: Option<u64>,
}

impl World {
    pub(super) fn send_peer_request(&mut self, asker: usize, request: PeerRequest) {
        let Some(donor) = machine_at(&request.peer) else {
            return;
        };
        let exchange = PeerExchange {
            request,
            asker,
            donor,
            connection: self.network.connection(asker, donor),
            answered_by: None,
        };
        let after = self.network.delay();
        self.plan(after, Event::Peer(Box::new(exchange)));
    }

    pub(super) fn deliver_peer_exchange(&mut self, mut exchange: Box<PeerExchange>) -> CheckResult {
        let PeerExchange { asker, donor, .. } = *exchange;
        let machine = &self.machines[donor];
        if exchange.request.reply.is_closed() {
            return Ok(());
        }
        if machine.paused || self.network.is_cut(asker, donor) || self.network.is_cut(donor, asker)
        {
            self.plan(RETRANSMISSION_PERIOD, Event::Peer(exchange));
            return Ok(());
        }
        let is_intact = self.network.connection(asker, donor) == exchange.connection
            && (exchange.answered_by).is_none_or(|process| process == machine.incarnation);
        match machine.node.as_ref().filter(|_| is_intact) {
            None => drop(exchange),
            Some(_) if exchange.answered_by.is_some() => {
                let PeerRequest { body, reply, .. } = exchange.request;
                drop(reply.send(body));
            }
            Some(_) if self.pace.chance(self.failed_fetches_permille, 1_000) => {
                drop(exchange);
                if self.pace.chance(1, FAILURES_PER_DEATH) {
                    self.die(donor, Death::Killed)?;
                }
            }
            Some(node) => {
                let request = &mut exchange.request;
                let part_bytes = self.settings.history_part_bytes;
                request.body = match request.kind {
                    transfer::CHANGES => transfer::answer_within(node, &request.body, part_bytes)?,
                    cluster_time::WALL_CLOCK => cluster_time::answer(machine.clock.wall_ms()),
                    snapshot_leases::LEASE_VERSIONS => {
                        snapshot_leases::answer(node, &request.body)?
                    }
                    other => return Err(format!("unknown peer request {other}")),
                };
                self.trace.say(self.now, || {
                    let bytes = request.body.len();
                    format!("machine {donor} sends {bytes} bytes of history to machine {asker}")
                });
                exchange.answered_by = Some(machine.incarnation);
                let after = self.network.delay();
                self.plan(after, Event::Peer(exchange));
                return Ok(());
            }
        }
        self.plan_workers(asker);
        Ok(())
    }
}
