//! The cluster overview: the status and activity reports of all members, merged on one member.
//!
//! HTTP and wire protocol clients get the same document. The overview is cached, so the members are
//! polled for it at most twice per second, regardless of the number of clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::Document;
use cold_sort::ColdSort;
use database::containment::blocking;
use database::wall_ms;
use node::hex;
use server_messages::Encoding;
use server_messages::activity::{
    CollectionRates, Event, MemberOverview, MemberReport, Overview, Question,
};
use server_messages::status::MemberStatus;

use super::ACTIVITY;
use super::collections::busiest;
use super::history::MEMBERS_MAX;
use super::member_report;
use crate::diagnostics::{Diagnostics, cluster_status, layout_warnings, mixed_auth};
use crate::failure::Failure;

/// How long an overview is cached.
const CACHE_LIFETIME: Duration = Duration::from_millis(500);
/// Timeout of a request to a peer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_000);
/// Matching events from two members are merged if they are at most this far apart.
const SAME_EVENT_MS: i64 = 10_000;
const EVENTS_MAX: usize = 100;
const ROWS_MAX: usize = 50;

/// The cluster overview, with the time series after the second `since`.
pub(crate) async fn document(
    diagnostics: &Arc<Diagnostics>,
    since: i64,
) -> Result<Document, Failure> {
    let overview = overview(diagnostics).await;
    let mut document = overview.to_document()?;
    let course = {
        let history = diagnostics.activity.history.lock();
        history.course(since, last_complete())
    };
    document.insert("course", course.to_document()?);
    Ok(document)
}

/// The last second that all members have sampled by now.
fn last_complete() -> i64 {
    wall_ms() / 1_000 - 1
}

async fn overview(diagnostics: &Arc<Diagnostics>) -> Arc<Overview> {
    // Concurrent callers wait for the lock and share the result.
    let mut latest = diagnostics.activity.overview.lock().await;
    if let Some((at, overview)) = &*latest
        && at.elapsed() < CACHE_LIFETIME
    {
        return overview.clone();
    }
    let (members, reports) = tokio::join!(
        cluster_status::collect(diagnostics),
        ask_all(diagnostics, true)
    );
    let overview = Arc::new(merge_reports(diagnostics, members, reports));
    *latest = Some((Instant::now(), overview.clone()));
    overview
}

/// Requests every peer's report and adds its samples to the history. With `in_full`, also includes
/// this member's own report. Omits members that do not respond or do not support the request.
pub(super) async fn ask_all(
    diagnostics: &Arc<Diagnostics>,
    in_full: bool,
) -> BTreeMap<u64, MemberReport> {
    let status = diagnostics.node.status();
    let mut asked = Vec::new();
    for id in status.membership.members.keys().copied() {
        let shared = diagnostics.clone();
        if id == status.id {
            if in_full {
                let question = Question {
                    after: i64::MAX,
                    in_full,
                };
                let own = move || Some(member_report::own(&shared, question));
                asked.push((
                    id.0,
                    blocking(&diagnostics.database, "a status report", own),
                ));
            }
            continue;
        }
        let peer = status.member(id).unwrap_or_default().addresses.peer;
        asked.push((
            id.0,
            blocking(&diagnostics.database, "a peer status request", move || {
                ask(&shared, id.0, &peer, in_full)
            }),
        ));
    }
    let mut reports = BTreeMap::new();
    for (id, task) in asked {
        // An error means that the task panicked, which has already been logged.
        if let Ok(Some(report)) = task.await {
            reports.insert(id, report);
        }
    }
    reports
}

/// Fetches a peer's report, with its timestamps converted to this member's clock.
fn ask(diagnostics: &Diagnostics, id: u64, peer: &str, in_full: bool) -> Option<MemberReport> {
    let known = diagnostics.activity.history.lock().last(id);
    let ahead = diagnostics.activity.clocks.lock().get(&id).copied();
    let question = Question {
        after: known + ahead.unwrap_or(0),
        in_full,
    };
    let question = question.encode().ok()?;
    let answer = diagnostics
        .node
        .ask_peer(peer, ACTIVITY, &question, ANSWER_TIMEOUT);
    let error = answer.as_ref().err().map(String::as_str);
    if let Some(error) = diagnostics.activity.peer_errors.note(id, error) {
        let sentence = format!("requests to member {id} fail: {error}");
        diagnostics.notices.warn(node::Part::Network, sentence);
    }
    let answer = answer.ok()?;
    let mut report = MemberReport::decode(&answer).ok()?;
    if let Some(has_auth) = report.auth {
        mixed_auth::note(diagnostics, id, has_auth);
    }
    // How far the peer's clock is ahead, rounded to whole seconds so that network latency does not
    // shift the samples.
    let ahead = (report.now_ms - wall_ms() + 500).div_euclid(1_000);
    diagnostics.activity.clocks.lock().insert(id, ahead);
    subtract_clock_offset(&mut report, ahead);
    let mut history = diagnostics.activity.history.lock();
    for sample in std::mem::take(&mut report.seconds) {
        history.note(id, sample);
    }
    Some(report)
}

fn subtract_clock_offset(report: &mut MemberReport, seconds: i64) {
    for sample in &mut report.seconds {
        sample.second -= seconds;
    }
    for slow in &mut report.slow {
        slow.at_ms -= seconds * 1_000;
    }
    for event in &mut report.events {
        event.at_ms -= seconds * 1_000;
    }
}

fn merge_reports(
    diagnostics: &Diagnostics,
    members: Vec<MemberStatus>,
    mut reports: BTreeMap<u64, MemberReport>,
) -> Overview {
    let status = diagnostics.node.status();
    let until = last_complete();
    let members = members.into_iter().map(|status| {
        let rates = diagnostics.activity.history.lock().rates(status.id, until);
        let report = reports.get(&status.id);
        let number = |of: fn(&MemberReport) -> u64| report.map_or(0, of);
        MemberOverview {
            reads: rates.reads,
            writes: rates.writes,
            connections: number(|it| it.connections),
            cursors: number(|it| it.cursors),
            change_streams: number(|it| it.change_streams),
            transactions_open: number(|it| it.transactions_open),
            status,
        }
    });
    let members: Vec<_> = members.collect();
    let slow_ms = reports.values().map(|report| report.slow_ms).min();
    remember(&mut diagnostics.activity.remembered.lock(), &mut reports);
    let mut all = MemberReport::default();
    for report in reports.values_mut() {
        all.transactions.append(&mut report.transactions);
        all.running.append(&mut report.running);
        all.slow.append(&mut report.slow);
        all.collections.append(&mut report.collections);
        all.events.append(&mut report.events);
        all.search_indexes.append(&mut report.search_indexes);
    }
    all.transactions
        .cold_sort_by_key(|it| std::cmp::Reverse(it.open_ms));
    all.transactions.truncate(ROWS_MAX);
    all.running
        .cold_sort_by_key(|it| std::cmp::Reverse(it.running_ms));
    all.running.truncate(ROWS_MAX);
    all.slow.cold_sort_by_key(|it| std::cmp::Reverse(it.at_ms));
    all.slow.truncate(ROWS_MAX);
    member_report::sort_search_indexes(&mut all.search_indexes);
    Overview {
        now_ms: wall_ms(),
        member: status.id.0,
        cluster_id: hex(&status.cluster_id),
        replica_set: diagnostics.settings.replica_set.clone(),
        term: i64::try_from(status.term.0).unwrap_or(i64::MAX),
        leader: status.leader.map(|leader| leader.0),
        joint: status.membership.outgoing.is_some(),
        warnings: [
            layout_warnings::of(&status),
            mixed_auth::warnings(members.iter().map(|it| &it.status)),
        ]
        .concat(),
        members,
        transactions: all.transactions,
        running: all.running,
        slow_ms: slow_ms.unwrap_or_default(),
        slow: all.slow,
        collections: sum(all.collections),
        events: merge_events(all.events),
        search_indexes: all.search_indexes,
    }
}

/// Caches the slow commands and events in `reports`, then fills in the cached ones for members that
/// did not respond, to help diagnose their failure.
fn remember(
    remembered: &mut BTreeMap<u64, MemberReport>,
    reports: &mut BTreeMap<u64, MemberReport>,
) {
    for (id, report) in reports.iter() {
        let past = MemberReport {
            slow: report.slow.clone(),
            events: report.events.clone(),
            ..MemberReport::default()
        };
        remembered.insert(*id, past);
    }
    while remembered.len() > MEMBERS_MAX {
        remembered.pop_first();
    }
    for (id, past) in remembered.iter() {
        reports.entry(*id).or_insert_with(|| past.clone());
    }
}

/// Sums each collection's rates over all members.
fn sum(rates: Vec<CollectionRates>) -> Vec<CollectionRates> {
    let mut sums: BTreeMap<String, CollectionRates> = BTreeMap::new();
    for rates in rates {
        let sum = sums.entry(rates.namespace.clone()).or_default();
        sum.namespace = rates.namespace;
        sum.reads += rates.reads;
        sum.writes += rates.writes;
        sum.read_ms += rates.read_ms;
        sum.write_ms += rates.write_ms;
    }
    let mut sums = sums.into_values().collect();
    busiest(&mut sums);
    sums
}

/// Sorts newest first, and merges matching events of several members into one that lists them all.
fn merge_events(mut events: Vec<Event>) -> Vec<Event> {
    events.cold_sort_by_key(|event| event.at_ms);
    let mut once: Vec<Event> = Vec::new();
    for event in events {
        let recent = once.iter_mut().rev();
        let mut recent = recent.take_while(|it| event.at_ms - it.at_ms <= SAME_EVENT_MS);
        let same =
            recent.find(|it| gist(it) == gist(&event) && !it.members.contains(&event.members[0]));
        match same {
            Some(same) => same.members.extend(event.members),
            None => once.push(event),
        }
    }
    once.reverse();
    once.truncate(EVENTS_MAX);
    once
}

/// The event's message without duration and cause, which may differ between members.
fn gist(event: &Event) -> &str {
    let sentence = event.sentence.as_str();
    let ends = ["; ", ": ", ", after "].into_iter();
    let end = ends.filter_map(|end| sentence.find(end)).min();
    &sentence[..end.unwrap_or(sentence.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_events_of_several_members_are_merged() {
        let event = |at_ms, member, sentence: &str| Event {
            at_ms,
            sentence: sentence.to_owned(),
            members: vec![member],
            ..Event::default()
        };
        let events = merge_events(vec![
            event(1_000, 1, "member 2 (h:1) elected leader; failover 9 ms"),
            event(1_000, 1, "member 3 (h:2) is unreachable: reset"),
            event(1_400, 2, "member 2 (h:1) elected leader; failover 12 ms"),
            event(2_000, 1, "member 2 (h:1) elected leader"),
            event(99_000, 3, "member 2 (h:1) elected leader"),
        ]);
        let told: Vec<_> = events
            .iter()
            .map(|it| (it.at_ms, it.members.as_slice()))
            .collect();
        assert_eq!(
            told,
            [
                (99_000, &[3_u64][..]),
                (2_000, &[1]),
                (1_000, &[1]),
                (1_000, &[1, 2]),
            ]
        );
    }

    #[test]
    fn the_events_of_an_unreachable_member_are_retained() {
        let report = |sentence: &str| MemberReport {
            connections: 7,
            events: vec![Event {
                sentence: sentence.to_owned(),
                ..Event::default()
            }],
            ..MemberReport::default()
        };
        let mut remembered = BTreeMap::new();
        let mut reports = BTreeMap::from([(1, report("a")), (2, report("b"))]);
        remember(&mut remembered, &mut reports);
        let mut later = BTreeMap::from([(1, report("c"))]);
        remember(&mut remembered, &mut later);
        assert_eq!(later[&1].events[0].sentence, "c");
        assert_eq!(later[&2].events[0].sentence, "b");
        assert_eq!(later[&2].connections, 0, "it has none any more");
    }

    #[test]
    fn collection_rates_are_summed_over_members() {
        let rates = |namespace: &str, reads, read_ms| CollectionRates {
            namespace: namespace.to_owned(),
            reads,
            read_ms,
            ..CollectionRates::default()
        };
        let sums = sum(vec![
            rates("a.b", 1.0, 2.0),
            rates("a.c", 9.0, 3.0),
            rates("a.b", 2.0, 5.0),
        ]);
        assert_eq!(sums, [rates("a.b", 3.0, 7.0), rates("a.c", 9.0, 3.0)]);
    }
}
