//! Whether the members are available, and whether their layout survives a failure.

use crate::cli::doctor::findings::Findings;
use crate::cli::doctor::findings::Severity::{Critical, Warning};
use crate::cli::doctor::survey::{Member, Survey, UNREACHABLE};
use crate::cli::witness_log;

/// As in the alert `CstoreLag`. Lag in seconds would not do: the first write after an idle hour
/// makes every follower an hour late for a moment.
const LAG_ENTRIES_MAX: i64 = 50_000;
/// The time that a witness should last, so that an operator can repair or replace a data member.
const WITNESS_SECONDS_MIN: u64 = 3_600;

pub(super) fn members(survey: &Survey, findings: &mut Findings) {
    if !survey.has_leader {
        let message = "the cluster has no leader, and accepts no writes";
        let remedy =
            "start a majority of the voters; if they are lost, see docs/operations/recovery.md";
        findings.add(Critical, "no_leader", None, message, remedy);
    }
    for member in survey.members.iter().map(|it| &it.status) {
        if !member.reachable {
            let severity = if member.voter { Critical } else { Warning };
            let cause = member.error.as_deref().unwrap_or("no answer");
            let message = format!("{} is unreachable: {cause}", member.listen);
            let remedy =
                "read its server log, and start it or replace it (docs/operations/cluster.md)";
            findings.add(severity, "unreachable", Some(member), &message, remedy);
        } else if let Some(cause) = &member.unhealthy {
            let message = format!("avoids leadership and reads because of {cause}");
            let remedy = "check its disk, CPU limit or network (docs/operations/cluster.md)";
            findings.add(Warning, "unhealthy", Some(member), &message, remedy);
        } else if member.recovering {
            let message = if member.witness {
                "has not caught up since it started"
            } else {
                "serves no reads while it is catching up or in maintenance mode"
            };
            let remedy = "watch `cstore status`, or send it `replSetMaintenance: false`";
            findings.add(Warning, "recovering", Some(member), message, remedy);
        } else if let Some(lag) = member.lag_entries.filter(|lag| *lag > LAG_ENTRIES_MAX) {
            let message = format!("is {lag} log entries behind");
            let remedy = "look for an fsync lock, or a slow disk, CPU or network";
            findings.add(Warning, "lagging", Some(member), &message, remedy);
        }
    }
}

pub(super) fn voters(survey: &Survey, findings: &mut Findings) {
    let count = survey.members.iter().filter(|it| it.status.voter).count();
    if count == 1 {
        let message = "there is one voter, so any failure stops the cluster";
        let remedy = "start two more members with --join";
        findings.add(Warning, "single_voter", None, message, remedy);
    } else if count > 0 && count.is_multiple_of(2) {
        let message = format!("{count} voters survive no more failures than {}", count - 1);
        let remedy = match count {
            2 => "start a third voter with --join, or run `cstore member promote ID`",
            _ => "start another voter with --join, or run `cstore member demote ID`",
        };
        findings.add(Warning, "even_voters", None, &message, remedy);
    }
    let is_data_voter = |it: &&Member| it.status.voter && !it.status.witness;
    let data_voters: Vec<_> = survey.members.iter().filter(is_data_voter).collect();
    let has_witness = data_voters.len() < count;
    let can_lead = |it: &&&Member| it.status.priority != Some(0);
    if has_witness && data_voters.len() == 1 {
        let message = "only one voter stores the data, so the loss of its disk loses the data";
        let remedy = "start another data member with --join";
        findings.add(Critical, "single_data_voter", None, message, remedy);
    } else if has_witness && data_voters.iter().filter(can_lead).count() == 1 {
        let message = "only one data voter has a priority above 0, so there is no failover";
        let remedy = "restart another data member with a higher --priority, and without --hidden";
        findings.add(Warning, "single_data_voter", None, message, remedy);
    }
    match &survey.layout_warnings {
        Ok(warnings) => {
            for message in warnings {
                let remedy = "change the members' locations, tags or votes (docs/operations/multi_region.md)";
                findings.add(Warning, "weak_layout", None, message, remedy);
            }
        }
        Err(reason) => findings.cannot_check(None, reason),
    }
}

pub(super) fn witnesses(survey: &Survey, findings: &mut Findings) {
    let members = survey.members.iter().map(|it| &it.status);
    for member in members.filter(|it| it.witness) {
        let Some(log) = &member.witness_log else {
            let reason = if member.reachable {
                "it has not reported on its log yet"
            } else {
                UNREACHABLE
            };
            findings.cannot_check(Some(member), reason);
            continue;
        };
        let is_short = log.seconds_left.is_some_and(|it| it < WITNESS_SECONDS_MIN);
        let (severity, code, remedy) = if log.is_full {
            (Critical, "witness_full", witness_log::REMEDY)
        } else if !log.waits_for.is_empty() {
            let severity = if is_short { Critical } else { Warning };
            (severity, "witness_filling", witness_log::REMEDY)
        } else if is_short {
            (Warning, "witness_small", "grow the witness's disk")
        } else {
            continue;
        };
        let message = witness_log::describe(log);
        findings.add(severity, code, Some(member), &message, remedy);
    }
}
