//! Whether the members agree on their settings, their feature level and the time.

use std::collections::BTreeMap;

use cold_sort::ColdSort;

use crate::cli::doctor::findings::Severity::{Critical, Warning};
use crate::cli::doctor::findings::{Findings, members_text};
use crate::cli::doctor::survey::Survey;
use crate::cli::status::period;

const SKEW_WARNING_MS: u64 = 2_000;
/// From here on, the voters no longer confirm the time of a leader whose clock is ahead.
const SKEW_CRITICAL_MS: u64 = 50_000;

pub(super) fn settings(survey: &Survey, findings: &mut Findings) {
    // A setting is compared among the members that report it, since releases can add some.
    let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<i64>>> = BTreeMap::new();
    for (member, facts) in findings.examined(survey) {
        let reported = facts.settings.iter().map(|(name, value)| (&**name, value));
        let location = member
            .backup
            .as_ref()
            .map(|it| ("--backup-to", &it.location));
        for (name, value) in reported.chain(location) {
            let values = settings.entry(name).or_default();
            values.entry(value).or_default().push(member.id);
        }
    }
    for (name, values) in settings.iter().filter(|(_, values)| values.len() > 1) {
        let values = values
            .iter()
            .map(|(value, ids)| format!("{value} on {}", members_text(ids)));
        let message = format!("{name} is {}", values.collect::<Vec<_>>().join(", but "));
        // These differences allow stale reads, leave the keyfile unenforced, hide a member from
        // drivers, or weaken the isolation after a failover.
        let is_unsafe = matches!(
            *name,
            "--leases" | "--key-file" | "--replica-set" | "--transactions"
        );
        let severity = if is_unsafe { Critical } else { Warning };
        let remedy = format!("give every member the same {name}");
        findings.add(severity, "setting_differs", None, &message, &remedy);
    }
}

pub(super) fn feature_level(survey: &Survey, findings: &mut Findings) {
    let members = findings.reachable(survey);
    let highest = members.iter().map(|it| it.feature_level).max().unwrap_or(0);
    for member in members {
        let level = member.feature_level;
        if let Some(held) = member.held_feature_level {
            let message = format!("the feature level is held at {held}, which disables features");
            let remedy = "once you need no rollback, restart without --hold-feature-level";
            findings.add(Warning, "level_held", Some(member), &message, remedy);
        } else if level < highest {
            let message = format!("the release supports feature level {level}, not {highest}");
            let remedy = "finish the upgrade (docs/operations/upgrades.md)";
            findings.add(
                Warning,
                "upgrade_unfinished",
                Some(member),
                &message,
                remedy,
            );
        }
    }
}

pub(super) fn clocks(survey: &Survey, findings: &mut Findings) {
    let mut members = findings.examined(survey);
    members.retain(|(member, facts)| {
        let is_precise = facts.clock_error_ms.unsigned_abs() <= SKEW_WARNING_MS / 2;
        if !is_precise {
            findings.cannot_check(Some(member), "it answered too slowly to compare clocks");
        }
        is_precise
    });
    // The median is the reference, because the polling member's own clock may be the wrong one.
    members.cold_sort_by_key(|(_, facts)| facts.clock_offset_ms);
    let Some(&(reference, median)) = members.get(members.len() / 2) else {
        return;
    };
    for (member, facts) in members {
        let skew_ms = facts.clock_offset_ms.abs_diff(median.clock_offset_ms);
        let error_ms = (facts.clock_error_ms + median.clock_error_ms).unsigned_abs();
        let severity = match skew_ms.saturating_sub(error_ms) {
            ..SKEW_WARNING_MS => continue,
            SKEW_WARNING_MS..SKEW_CRITICAL_MS => Warning,
            _ => Critical,
        };
        let is_ahead = facts.clock_offset_ms > median.clock_offset_ms;
        let direction = if is_ahead { "ahead of" } else { "behind" };
        let (skew, id) = (period(skew_ms.saturating_add(500) / 1_000), reference.id);
        let message = format!("the clock is {skew} {direction} member {id}'s");
        let remedy = "run NTP on every machine; TTL expiry and stored dates use the leader's clock";
        findings.add(severity, "clock_skew", Some(member), &message, remedy);
    }
}
