//! Backfills the change history from other members, so that clients can resume from before the
//! snapshot that this member received.
//!
//! This file only chooses donors and requests parts. The node checks each part for continuity, so a
//! donor that fails or trims its history cannot cause a gap.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use node::{HistoryPosition, Part};
use tokio::time::{Instant, sleep};

use super::transfer::{CHANGES, Reply, Version, encode_request};
use crate::mongo_wire::containment::blocking;
use crate::mongo_wire::server::Server;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PART_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between rounds.
const PERIOD: Duration = Duration::from_millis(250);
/// The pause between parts, which leaves the disks and the network to clients.
const REST: Duration = Duration::from_millis(20);
/// After this long without progress, waiting streams fail with 286.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

struct Donor {
    peer: String,
    version: Version,
    /// Its history starts after this log index.
    since: u64,
}

/// Runs pending backfills until the server stops.
pub(crate) async fn run(server: Arc<Server>) {
    let (mut furthest, mut progressed) = (None, Instant::now());
    loop {
        let history = server.node.change_history();
        let progress = Some((history.since, history.fetched_until));
        // Without a leader this member may be isolated, and its membership out of date.
        let has_leader = server.node.status().leader.is_some();
        if !history.is_partial || !has_leader || progress > furthest {
            (furthest, progressed) = (progress, Instant::now());
        }
        if history.is_partial && progressed.elapsed() >= STALL_TIMEOUT {
            server.notices.warn(Part::Storage, format!(
                "no reachable member could provide the change history up to log index {}; change streams cannot \
                 resume from before it on this member",
                history.since
            ));
            server.node.abandon_earlier_changes(history.since);
        } else if history.is_partial && !try_donors(&server, history.since).await && has_leader {
            server.node.abandon_earlier_changes(history.since);
        }
        server
            .changes
            .backfill_rounds
            .send_modify(|round| *round += 1);
        sleep(PERIOD).await;
    }
}

/// Tries the donors with the longest history first. False if no member has anything before `since`.
async fn try_donors(server: &Arc<Server>, since: u64) -> bool {
    let status = server.node.status();
    let (mut donors, mut is_uncertain) = (Vec::new(), status.member(status.id).is_none());
    for id in status
        .membership
        .members
        .keys()
        .filter(|id| **id != status.id)
    {
        match probe(
            server,
            status.member(*id).unwrap_or_default().addresses.peer,
        )
        .await
        {
            Some(donor) if donor.since < since => donors.push(donor),
            Some(_) => {}
            None => is_uncertain = true,
        }
    }
    donors.sort_by_key(|donor| (donor.since, Reverse(donor.version)));
    for donor in &mut donors {
        let before = server.node.change_history().fetched_until;
        fetch(server, donor).await;
        // A donor that made progress gets another round before one that retains less takes over.
        if server.node.change_history().fetched_until != before {
            break;
        }
    }
    is_uncertain || !donors.is_empty()
}

async fn probe(server: &Arc<Server>, peer: String) -> Option<Donor> {
    // The reply for a position beyond the log carries no records.
    let end = HistoryPosition::after(u64::MAX);
    for version in [Version::Parts, Version::WholeRecords] {
        if let Some(reply) = request(server, &peer, version, end, PROBE_TIMEOUT).await {
            let since = Reply::decode(version, server.node.status().cluster_id, &reply)?.since;
            return Some(Donor {
                peer,
                version,
                since,
            });
        }
    }
    None
}

/// Fetches from one donor until the backfill ends or the donor cannot continue.
async fn fetch(server: &Arc<Server>, donor: &mut Donor) -> Option<()> {
    let fetched_until = server.node.change_history().fetched_until;
    let mut at = HistoryPosition::after(fetched_until.unwrap_or(0).max(donor.since));
    while server.node.change_history().is_partial {
        sleep(REST).await;
        let reply = request(server, &donor.peer, donor.version, at, PART_TIMEOUT).await?;
        let reply = Reply::decode(donor.version, server.node.status().cluster_id, &reply)?;
        if reply.part.is_none() && reply.since > at.after {
            // The donor has trimmed its history past this position.
            (donor.since, at) = (reply.since, HistoryPosition::after(reply.since));
            continue;
        }
        let (node, since, part) = (server.node.clone(), donor.since, reply.part?);
        let storing = blocking(&server.notices, "storing change history", move || {
            node.add_earlier_changes(since, at, &part)
                .then(|| part.end(at))
        });
        at = storing.await.ok()??;
    }
    Some(())
}

async fn request(
    server: &Arc<Server>,
    peer: &str,
    version: Version,
    at: HistoryPosition,
    timeout: Duration,
) -> Option<Vec<u8>> {
    let (node, peer) = (server.node.clone(), peer.to_owned());
    let asking = blocking(&server.notices, "fetching change history", move || {
        node.ask_peer(&peer, CHANGES, &encode_request(version, at), timeout)
    });
    asking.await.ok()?.ok()
}
