//! Backfills the change history from other members, so that clients can resume from before the
//! snapshot that this member received.
//!
//! This file only chooses the donors (the members to fetch from) and requests their history part by
//! part. The node checks each part for continuity, so a donor that fails or trims its history
//! cannot cause a gap.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use node::{HistoryPosition, Part};

use super::transfer::{CHANGES, Reply, Version, encode_request};
use crate::Database;
use crate::containment::blocking;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PART_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two iterations of the backfill task.
const PERIOD: Duration = Duration::from_millis(250);
/// The pause between two requests for history, which leaves disk and network bandwidth for clients.
const REQUEST_PAUSE: Duration = Duration::from_millis(20);
/// After this long without progress the backfill is abandoned, and the streams that wait for it
/// fail with `ChangeStreamHistoryLost` (286).
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

struct Donor {
    peer: String,
    version: Version,
    /// The donor's history starts after this log index.
    since: u64,
}

/// Runs pending backfills until the server stops.
pub async fn run(database: Arc<Database>) {
    let (mut furthest, mut progressed) = (None, database.runtime.now());
    loop {
        let history = database.node.change_history();
        let progress = Some((history.since, history.fetched_until));
        // Without a leader this member may be isolated, and its membership out of date, so it does
        // not abandon the backfill.
        let has_leader = database.node.status().leader.is_some();
        if !history.is_partial || !has_leader || progress > furthest {
            (furthest, progressed) = (progress, database.runtime.now());
        }
        if history.is_partial && database.runtime.since(progressed) >= STALL_TIMEOUT {
            database.notices.warn(Part::Storage, format!(
                "no reachable member could provide the change history up to log index {}; change streams cannot \
                 resume from before it on this member",
                history.since
            ));
            database.node.abandon_earlier_changes(history.since);
        } else if history.is_partial && !try_donors(&database, history.since).await && has_leader {
            database.node.abandon_earlier_changes(history.since);
        }
        database
            .changes
            .backfill_rounds
            .send_modify(|round| *round += 1);
        database.runtime.sleep(PERIOD).await;
    }
}

/// Fetches history from other members, starting with the donor that retains the most. Returns false
/// only if it is certain that no member has history before the log index `since`.
async fn try_donors(database: &Arc<Database>, since: u64) -> bool {
    let status = database.node.status();
    let (mut donors, mut is_uncertain) = (Vec::new(), status.member(status.id).is_none());
    for id in status
        .membership
        .members
        .keys()
        .filter(|id| **id != status.id && !status.is_witness(**id))
    {
        match probe(
            database,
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
        let before = database.node.change_history().fetched_until;
        fetch(database, donor).await;
        // If the donor made progress, retry it in the next iteration instead of falling back to a
        // donor that retains less.
        if database.node.change_history().fetched_until != before {
            break;
        }
    }
    is_uncertain || !donors.is_empty()
}

async fn probe(database: &Arc<Database>, peer: String) -> Option<Donor> {
    // Ask for a position beyond the end of the log, so that the reply reports where the donor's
    // history starts but carries no records.
    let end = HistoryPosition::after(u64::MAX);
    for version in [Version::Parts, Version::WholeRecords] {
        if let Some(reply) = request(database, &peer, version, end, PROBE_TIMEOUT).await {
            let since = Reply::decode(version, database.node.status().cluster_id, &reply)?.since;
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
async fn fetch(database: &Arc<Database>, donor: &mut Donor) -> Option<()> {
    let fetched_until = database.node.change_history().fetched_until;
    let mut at = HistoryPosition::after(fetched_until.unwrap_or(0).max(donor.since));
    while database.node.change_history().is_partial {
        database.runtime.sleep(REQUEST_PAUSE).await;
        let reply = request(database, &donor.peer, donor.version, at, PART_TIMEOUT).await?;
        let reply = Reply::decode(donor.version, database.node.status().cluster_id, &reply)?;
        if reply.part.is_none() && reply.since > at.after {
            // The donor has trimmed its history past this position.
            (donor.since, at) = (reply.since, HistoryPosition::after(reply.since));
            continue;
        }
        let (node, since, part) = (database.node.clone(), donor.since, reply.part?);
        let storing = blocking(database, "storing change history", move || {
            node.add_earlier_changes(since, at, &part)
                .then(|| part.end(at))
        });
        at = storing.await.ok()??;
    }
    Some(())
}

async fn request(
    database: &Arc<Database>,
    peer: &str,
    version: Version,
    at: HistoryPosition,
    timeout: Duration,
) -> Option<Vec<u8>> {
    let body = encode_request(version, at);
    let reply = database
        .runtime
        .ask_peer(&database.node, peer, CHANGES, body, timeout);
    reply.await
}
