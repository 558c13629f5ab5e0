//! What a check reads and records. Taking members from [`Findings::reachable`] or
//! [`Findings::examined`] records the others as not checked.

use serde::Serialize;
use server::checkup::Facts;

use super::survey::{Survey, UNREACHABLE};
use crate::cli::status::MemberStatus;

/// In order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Severity {
    /// Data or availability is at risk now, or at the next failure.
    Critical,
    Warning,
}

#[derive(Debug, Serialize)]
pub(super) struct Problem {
    pub check: &'static str,
    /// A stable name for scripts; the texts may change.
    pub code: &'static str,
    pub severity: Severity,
    /// The affected members; empty if it is the cluster as a whole.
    pub members: Vec<i64>,
    pub message: String,
    pub remedy: String,
}

/// The checks that could not see a member, or the whole cluster, for one reason.
#[derive(Debug, Serialize)]
pub(super) struct NotChecked {
    pub checks: Vec<&'static str>,
    pub member: Option<i64>,
    pub reason: String,
}

/// The results of the checks so far.
#[derive(Debug, Default, Serialize)]
pub(super) struct Findings {
    /// The name of the running check.
    #[serde(skip)]
    pub check: &'static str,
    pub problems: Vec<Problem>,
    pub not_checked: Vec<NotChecked>,
}

impl Findings {
    /// The members whose status is known.
    pub fn reachable<'a>(&mut self, survey: &'a Survey) -> Vec<&'a MemberStatus> {
        let all = survey.members.iter().map(|member| &member.status);
        let (reachable, others): (Vec<_>, Vec<_>) = all.partition(|it| it.reachable);
        for member in others {
            self.cannot_check(Some(member), UNREACHABLE);
        }
        reachable
    }

    /// The members whose status and facts are known.
    pub fn examined<'a>(&mut self, survey: &'a Survey) -> Vec<(&'a MemberStatus, &'a Facts)> {
        let mut examined = Vec::new();
        for member in &survey.members {
            match &member.facts {
                Ok(facts) => examined.push((&member.status, facts)),
                Err(reason) => self.cannot_check(Some(&member.status), reason),
            }
        }
        examined
    }

    pub fn cannot_check(&mut self, member: Option<&MemberStatus>, reason: &str) {
        let member = member.map(|it| it.id);
        let mut known = self.not_checked.iter_mut();
        match known.find(|it| it.member == member && it.reason == reason) {
            Some(same) if same.checks.contains(&self.check) => {}
            Some(same) => same.checks.push(self.check),
            None => self.not_checked.push(NotChecked {
                checks: vec![self.check],
                member,
                reason: reason.to_owned(),
            }),
        }
    }

    /// Records a problem. Members with the same one share an entry.
    pub fn add(
        &mut self,
        severity: Severity,
        code: &'static str,
        member: Option<&MemberStatus>,
        message: &str,
        remedy: &str,
    ) {
        let member = member.map(|it| it.id);
        let mut known = self.problems.iter_mut();
        match known.find(|it| {
            (it.severity, it.code, &*it.message, &*it.remedy) == (severity, code, message, remedy)
        }) {
            Some(same) => same.members.extend(member),
            None => self.problems.push(Problem {
                check: self.check,
                code,
                severity,
                members: member.into_iter().collect(),
                message: message.to_owned(),
                remedy: remedy.to_owned(),
            }),
        }
    }

    pub fn has_passed(&self) -> bool {
        self.problems.iter().all(|it| it.check != self.check)
            && self
                .not_checked
                .iter()
                .all(|it| !it.checks.contains(&self.check))
    }
}

/// `member 1`, or `members 1, 2`.
pub(super) fn members_text(ids: &[i64]) -> String {
    let noun = if ids.len() == 1 { "member" } else { "members" };
    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
    format!("{noun} {}", ids.join(", "))
}
