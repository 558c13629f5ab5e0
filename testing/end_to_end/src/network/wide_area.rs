//! Links between regions, emulated in user space because many kernels lack netem.
//!
//! Each machine routes traffic for other regions into a TUN device. A thread reads IP packets from
//! it and queues them on the link to their destination's region, whose thread writes them to the
//! destination's device when they are due. TCP itself therefore sees the delay and the loss.
//!
//! A link never reorders packets and has no bandwidth limit. It drops packets when its queue is
//! full, as a router does.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use splitmix::Random;

use super::Door;
use super::system::{Tun, create_tun};

/// The name of the TUN device on every machine.
pub(super) const DEVICE: &str = "wan0";
/// The capacity of a link, and of a device's queue.
pub(super) const PACKETS_MAX: usize = 16_384;
/// The default MTU of a TUN device.
const PACKET_BYTES_MAX: usize = 1_500;

/// The name of a region.
pub type Region = &'static str;

/// One direction of the path between two regions.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link {
    /// The minimum one-way delay.
    pub delay: Duration,
    /// The maximum random delay that is added to it.
    pub jitter: Duration,
    /// The share of packets that are dropped at random.
    pub loss_percent: u64,
}

impl Link {
    /// A lossless link that gives this round-trip time when it is used in both directions.
    pub fn with_round_trip(round_trip: Duration) -> Link {
        Link {
            delay: round_trip / 2,
            ..Link::default()
        }
    }
}

/// A machine's attachment to the links.
pub(super) struct Endpoint {
    pub region: Region,
    address: Ipv4Addr,
    device: Tun,
    unplugged: AtomicBool,
    /// Whether the machine's region is cut off.
    cut_off: AtomicBool,
}

impl Endpoint {
    /// Creates the TUN device on the machine behind `door`.
    pub(super) fn create(door: Door, region: Region, address: Ipv4Addr) -> io::Result<Endpoint> {
        // A device belongs to the namespace of the thread that creates it.
        let creating = std::thread::spawn(move || {
            door.enter()?;
            create_tun(DEVICE)
        });
        Ok(Endpoint {
            region,
            address,
            device: creating.join().expect("the thread does not panic")?,
            unplugged: AtomicBool::new(false),
            cut_off: AtomicBool::new(false),
        })
    }

    fn is_reachable(&self) -> bool {
        !self.unplugged.load(Ordering::Acquire) && !self.cut_off.load(Ordering::Acquire)
    }
}

struct Packet {
    due: Instant,
    to: Arc<Endpoint>,
    bytes: Vec<u8>,
}

struct DelayLine {
    link: Link,
    queue: SyncSender<Packet>,
    bytes: AtomicU64,
}

/// The links between all regions. Its threads exit once it is dropped and the devices are deleted.
#[derive(Default)]
pub(super) struct WideArea {
    /// Indexed by machine.
    pub endpoints: Vec<Arc<Endpoint>>,
    lines: BTreeMap<(Region, Region), DelayLine>,
}

impl WideArea {
    /// Starts forwarding packets. `link` describes the path from one region to another.
    pub(super) fn start(
        endpoints: Vec<Endpoint>,
        link: impl Fn(Region, Region) -> Link,
    ) -> Arc<WideArea> {
        let mut lines = BTreeMap::new();
        for from in endpoints.iter().map(|it| it.region) {
            for to in endpoints.iter().map(|it| it.region) {
                if from != to {
                    let line = || DelayLine::start(link(from, to));
                    lines.entry((from, to)).or_insert_with(line);
                }
            }
        }
        let endpoints = endpoints.into_iter().map(Arc::new).collect();
        let wide_area = Arc::new(WideArea { endpoints, lines });
        for machine in 0..wide_area.endpoints.len() {
            let wide_area = wide_area.clone();
            spawn_urgent(move || wide_area.forward_from(machine));
        }
        wide_area
    }

    /// Has no effect on a machine outside all regions.
    pub(super) fn set_unplugged(&self, machine: usize, unplugged: bool) {
        if let Some(endpoint) = self.endpoints.get(machine) {
            endpoint.unplugged.store(unplugged, Ordering::Release);
        }
    }

    pub(super) fn set_cut_off(&self, region: Region, cut_off: bool) {
        let inside = || self.endpoints.iter().filter(|it| it.region == region);
        assert!(inside().next().is_some(), "there is no region {region}");
        inside().for_each(|endpoint| endpoint.cut_off.store(cut_off, Ordering::Release));
    }

    pub(super) fn bytes_sent(&self, from: Region, to: Region) -> u64 {
        self.lines[&(from, to)].bytes.load(Ordering::Relaxed)
    }

    fn forward_from(&self, machine: usize) {
        let from = &self.endpoints[machine];
        let mut random = Random::new(machine as u64);
        let mut buffer = [0; PACKET_BYTES_MAX];
        loop {
            match from.device.recv(&mut buffer) {
                Ok(length) => self.forward(from, &buffer[..length], &mut random),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The device was deleted.
                Err(_) => return,
            }
        }
    }

    fn forward(&self, from: &Endpoint, packet: &[u8], random: &mut Random) {
        let address = ipv4_destination(packet);
        let Some(to) = self.endpoints.iter().find(|it| Some(it.address) == address) else {
            return;
        };
        let line = &self.lines[&(from.region, to.region)];
        if !from.is_reachable() || !to.is_reachable() || random.chance(line.link.loss_percent, 100)
        {
            return;
        }
        line.bytes.fetch_add(packet.len() as u64, Ordering::Relaxed);
        let jitter = line.link.jitter * random.between(0, 1_000) / 1_000;
        let packet = Packet {
            due: Instant::now() + line.link.delay + jitter,
            to: to.clone(),
            bytes: packet.to_vec(),
        };
        line.queue.try_send(packet).ok();
    }
}

impl DelayLine {
    fn start(link: Link) -> DelayLine {
        let (queue, packets) = sync_channel(PACKETS_MAX);
        spawn_urgent(move || deliver(packets));
        DelayLine {
            link,
            queue,
            bytes: AtomicU64::new(0),
        }
    }
}

fn deliver(packets: Receiver<Packet>) {
    for packet in packets {
        std::thread::sleep(packet.due.saturating_duration_since(Instant::now()));
        // This fails only after the device was deleted.
        packet.to.device.send(&packet.bytes).ok();
    }
}

/// A real network does not slow down when the machines are busy, so these threads get a higher
/// priority where that is permitted.
fn spawn_urgent(work: impl FnOnce() + Send + 'static) {
    std::thread::spawn(move || {
        rustix::process::setpriority_process(None, -15).ok();
        work();
    });
}

/// `None` for other protocols: the kernel also sends IPv6 router solicitations.
fn ipv4_destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let address: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
    (packet[0] >> 4 == 4).then(|| address.into())
}
