//! Whether the members are available, and whether their layout survives a failure.

use crate::cli::doctor::findings::Findings;
use crate::cli::doctor::findings::Severity::{Critical, Warning};
use crate::cli::doctor::survey::Survey;

/// As in the alert `CstoreLag`. Lag in seconds would not do: the first write after an idle hour
/// makes every follower an hour late for a moment.
const LAG_ENTRIES_MAX: i64 = 50_000;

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
            let message = "serves no reads while it is catching up or in maintenance mode";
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
