//! Machines and links that work, but slowly.
//!
//! A worker's step takes no simulated time, so a slow resource postpones the steps that use it.
//! An impaired link behaves like TCP: a late packet holds up the rest of its connection.

use consensus::{Envelope, Message};
use peer_transport::Limits;
use peer_transport::codec::envelope_bytes;

use crate::Random;
use crate::clock::{Micros, SECOND};

/// A delay that outlasts every run. The operation completes when the fault ends.
pub const HANG: Micros = 3_600 * SECOND;
/// Linux's default period for CPU limits.
pub const CPU_PERIOD: Micros = 100_000;
/// Linux's minimum TCP retransmission timeout, which doubles with each further loss.
const RETRANSMISSION_TIMEOUT: Micros = 200_000;
/// The largest message that passes [`Impairment::DropsLargePackets`].
const SMALL_PACKET_BYTES_MAX: usize = 1_400;

/// The delays of one machine. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slowness {
    /// Delays the WAL, flushes and the background worker.
    pub sync: Micros,
    /// Delays the same, and apply, which writes the change history.
    pub write: Micros,
    /// Delays apply, flushes, the background worker and the read probe, as if nothing were cached.
    pub read: Micros,
    /// Delays the tasks of the database, as if they queued behind other requests.
    pub requests: Micros,
    /// The process gets no CPU for this long at the start of each [`CPU_PERIOD`].
    pub throttled: Micros,
}

impl Slowness {
    /// The delay of work that reads, writes and syncs.
    pub(crate) fn disk(&self) -> Micros {
        self.read + self.write + self.sync
    }

    /// The first time from `time` on at which the process has a CPU.
    pub(crate) fn runnable_at(&self, time: Micros) -> Micros {
        time + self.throttled.saturating_sub(time % CPU_PERIOD)
    }
}

/// A fault of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub enum Impairment {
    /// Packets are lost and retransmitted.
    Lossy {
        /// Of 100 transmissions.
        percent: u64,
    },
    /// Single large packets are lost, and retransmitted once.
    IsolatedLosses {
        /// The shortest time between two losses.
        interval: Micros,
    },
    /// Messages queue for bandwidth.
    Narrow {
        /// Of each connection.
        bytes_per_second: u64,
    },
    /// A large message blocks its connection until that times out, as with a wrong MTU.
    DropsLargePackets,
}

/// A stream of bytes from one machine to another, in which messages keep their order.
#[derive(Clone, Copy, Debug)]
pub enum Lane {
    /// Heartbeats, votes, replies and pings.
    Control,
    /// Append requests and link probes.
    Append,
    /// The return direction of the receiver's control connection.
    ControlEcho,
    /// The return direction of the receiver's append connection.
    AppendEcho,
}

/// The properties of a message that matter to an impaired link.
#[derive(Clone, Copy, Debug)]
pub struct Traffic {
    pub(crate) bytes: usize,
    pub(crate) lane: Lane,
}

impl Traffic {
    /// A Raft message.
    pub fn of(envelope: &Envelope) -> Traffic {
        Traffic {
            bytes: envelope_bytes(envelope),
            lane: match envelope.message {
                Message::AppendRequest { .. } | Message::LogReply(_) => Lane::Append,
                _ => Lane::Control,
            },
        }
    }

    /// A ping or a join request.
    pub fn control(bytes: usize) -> Traffic {
        Traffic {
            bytes,
            lane: Lane::Control,
        }
    }
}

/// The state of each [`Lane`] of an impaired link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ImpairedLink {
    impairment: Impairment,
    busy_until: [Micros; 4],
    next_isolated_loss: Micros,
}

impl ImpairedLink {
    pub fn new(impairment: Impairment) -> ImpairedLink {
        ImpairedLink {
            impairment,
            busy_until: [0; 4],
            next_isolated_loss: 0,
        }
    }

    /// When a message arrives that a healthy link would deliver at `due`; `None` if it is lost.
    pub fn carry(&mut self, traffic: Traffic, due: Micros, random: &mut Random) -> Option<Micros> {
        let busy_until = &mut self.busy_until[traffic.lane as usize];
        let connection_timeout = Limits::default().unacknowledged_timeout.as_micros() as Micros;
        *busy_until = match self.impairment {
            Impairment::Lossy { percent } => {
                let mut delay = 0;
                while delay < connection_timeout && random.chance(percent, 100) {
                    delay = 2 * delay + RETRANSMISSION_TIMEOUT;
                }
                (due + delay).max(*busy_until)
            }
            Impairment::IsolatedLosses { interval }
                if traffic.bytes > SMALL_PACKET_BYTES_MAX && due >= self.next_isolated_loss =>
            {
                self.next_isolated_loss = due + interval;
                (due + RETRANSMISSION_TIMEOUT).max(*busy_until)
            }
            Impairment::IsolatedLosses { .. } => due.max(*busy_until),
            Impairment::Narrow { bytes_per_second } => {
                due.max(*busy_until) + traffic.bytes as u64 * SECOND / bytes_per_second
            }
            Impairment::DropsLargePackets if due < *busy_until => return None,
            Impairment::DropsLargePackets if traffic.bytes <= SMALL_PACKET_BYTES_MAX => due,
            Impairment::DropsLargePackets => {
                *busy_until = due + connection_timeout;
                return None;
            }
        };
        Some(*busy_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_append_holds_up_later_appends_but_no_heartbeat() {
        let arrivals = |impairment| {
            let mut link = ImpairedLink::new(impairment);
            let messages = [
                (3_000, Lane::Append),
                (100, Lane::Append),
                (100, Lane::Control),
            ];
            messages
                .map(|(bytes, lane)| link.carry(Traffic { bytes, lane }, 5, &mut Random::new(0)))
        };
        let narrow = Impairment::Narrow {
            bytes_per_second: 1_000_000,
        };
        assert_eq!(arrivals(narrow), [Some(3_005), Some(3_105), Some(105)]);
        assert_eq!(
            arrivals(Impairment::IsolatedLosses { interval: SECOND }),
            [Some(200_005), Some(200_005), Some(5)]
        );
        assert_eq!(
            arrivals(Impairment::DropsLargePackets),
            [None, None, Some(5)]
        );
    }

    #[test]
    fn a_throttled_process_runs_at_the_end_of_each_period() {
        let slowness = Slowness {
            throttled: 98_000,
            ..Slowness::default()
        };
        let times = [1, 98_000, 99_999, 100_000].map(|time| slowness.runnable_at(time));
        assert_eq!(times, [98_000, 98_000, 99_999, 198_000]);
    }
}
