//! Asks a cluster for everything that the checks read.

use std::collections::BTreeSet;
use std::time::Duration;

use bson::rawdoc;
use client::{Access, Client, ClientError};
use server::checkup::{Facts, Report};
use server_messages::Encoding;

use crate::cli::CliError;
use crate::cli::status::{self, MemberStatus};

const COMMAND_NOT_FOUND: i32 = 59;
/// Longer than a login's wait for the latest users, and than a member's wait for its peers.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// A value, or the reason why it is unknown.
pub(super) type Known<T> = Result<T, String>;

/// The cluster as one member sees it.
pub(super) struct Survey {
    pub has_leader: bool,
    pub layout_warnings: Known<Vec<String>>,
    pub members: Vec<Member>,
}

pub(super) struct Member {
    pub status: MemberStatus,
    pub facts: Known<Facts>,
}

impl Survey {
    /// Asks the seeds and then the members that they name, until one has a complete view: a member
    /// of an earlier release, or one that is cut off, would hide the state of all the others.
    pub fn take(access: &Access) -> Result<Survey, CliError> {
        let mut waiting: Vec<String> = access.hosts.iter().rev().cloned().collect();
        let mut asked = BTreeSet::new();
        let (mut best, mut errors) = (None::<Survey>, Vec::new());
        while let Some(host) = waiting.pop() {
            if !asked.insert(host.clone()) {
                continue;
            }
            match Survey::through(access, host) {
                Ok(survey) if survey.has_leader && survey.layout_warnings.is_ok() => {
                    return Ok(survey);
                }
                Ok(survey) => {
                    let others = survey.members.iter().filter(|it| !it.status.witness);
                    waiting.splice(..0, others.map(|it| it.status.listen.clone()));
                    best = best
                        .into_iter()
                        .chain([survey])
                        .max_by_key(Survey::coverage);
                }
                // The other members have the same users, and would each log a failed login.
                Err(CliError::Client(error)) if error.is_refusal() => {
                    return best.ok_or(error.into());
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        best.ok_or_else(|| CliError::Failed(errors.join("; ")))
    }

    fn coverage(&self) -> (bool, usize, usize) {
        let count = |is_so: fn(&&Member) -> bool| self.members.iter().filter(is_so).count();
        (
            self.has_leader,
            count(|it| it.facts.is_ok()),
            count(|it| it.status.reachable),
        )
    }

    fn through(access: &Access, host: String) -> Result<Survey, CliError> {
        let mut access = access.clone();
        access.hosts = vec![host];
        let mut connection = Client::new(&access)
            .with_reply_timeout(REPLY_TIMEOUT)
            .any_member()?;
        let reply = connection.run("admin", rawdoc! { "cstoreStatus": 1 })?;
        let document = status::document(connection.address(), &reply)?;
        let report: Known<Report> = match connection.run("admin", rawdoc! { "cstoreCheckup": 1 }) {
            Ok(reply) => Report::decode(reply.as_bytes())
                .map_err(|error| format!("malformed reply: {error}")),
            Err(ClientError::Command {
                code: COMMAND_NOT_FOUND,
                ..
            }) => Err("the member that answered runs an earlier release".to_owned()),
            Err(ClientError::Unauthorized { .. }) => {
                Err("the user lacks privileges; grant it the role clusterMonitor".to_owned())
            }
            Err(error) => Err(error.to_string()),
        };
        let members = status::members(&document)?.into_iter();
        let members = members.map(|status| Member {
            facts: facts_of(&status, &report),
            status,
        });
        Ok(Survey {
            has_leader: status::integer(&document, "leader").is_some(),
            members: members.collect(),
            layout_warnings: report.map(|it| it.layout_warnings),
        })
    }
}

/// The reason for not checking a member that did not answer.
pub(super) const UNREACHABLE: &str = "it is unreachable";

fn facts_of(member: &MemberStatus, report: &Known<Report>) -> Known<Facts> {
    if !member.reachable {
        return Err(UNREACHABLE.to_owned());
    }
    let mut all = report.as_ref().map_err(String::clone)?.members.iter();
    let own = all.find(|it| it.id.cast_signed() == member.id);
    let own = own.ok_or("it has just left the cluster")?.clone();
    own.facts.ok_or(own.error.unwrap_or_default())
}
