//! `cstore member`: lists and changes the membership; one file per subcommand.
//!
//! A change is sent to the leader, follows leader changes, and is safe to repeat. Progress is
//! printed as it happens; with `--json`, only the outcome is printed, as one document. An error
//! gives the reason and the remedy.

mod add;
mod demote;
mod list;
mod promote;
mod remove;
mod transfer;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use bson::{Document, RawDocument, RawDocumentBuf, rawdoc};
use client::{Access, Client, ClientError};

use super::status::{self, MemberStatus};
use super::{CliError, ClusterArgs, counted};

/// The subcommands of `member`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum MemberCommand {
    /// List the members
    List(list::ListArgs),
    /// Print the command that starts a new member and wait until it has caught up
    Add(add::AddArgs),
    /// Remove running or failed members from the cluster
    Remove(remove::RemoveArgs),
    /// Promote a learner or a non-voting member to a voter
    Promote(promote::PromoteArgs),
    /// Make a member permanently non-voting; it keeps replicating and serving reads
    Demote(demote::DemoteArgs),
    /// Transfer leadership to another member
    TransferLeader(transfer::TransferArgs),
}

/// The flags that all membership changes share.
#[derive(clap::Args, Clone, Debug)]
struct ChangeArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Suppress progress messages and print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(command: &MemberCommand) -> Result<ExitCode, CliError> {
    match command {
        MemberCommand::List(args) => list::run(args),
        MemberCommand::Add(args) => add::run(args),
        MemberCommand::Remove(args) => remove::run(args),
        MemberCommand::Promote(args) => promote::run(args),
        MemberCommand::Demote(args) => demote::run(args),
        MemberCommand::TransferLeader(args) => transfer::run(args),
    }
}

/// Error codes whose message is shown to the operator as is: unknown member (74), and a change that
/// the current membership does not allow (103).
const REFUSALS: [i32; 2] = [74, 103];
/// The error code for a change that is still in progress; the command should be retried.
const CHANGE_IN_PROGRESS: i32 = 262;
/// The timeout for one reply. A leader replies within this time even while the change is in
/// progress, unless it is partitioned or hung.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);

/// The client session with the leader for one membership change.
struct Conversation {
    access: Access,
    client: Client,
    /// How long a change is retried while it is in progress (`--wait`).
    patience: Duration,
    json: bool,
}

/// The cluster as its leader describes it.
struct Cluster {
    leader: Option<i64>,
    feature_level: i64,
    members: Vec<MemberStatus>,
}

impl Conversation {
    fn new(args: &ChangeArgs) -> Result<Conversation, CliError> {
        let access = args.cluster.access()?;
        Ok(Conversation {
            client: Client::new(&access).with_reply_timeout(REPLY_TIMEOUT),
            access,
            patience: args.cluster.patience(),
            json: args.json,
        })
    }

    /// Discards the cached leader.
    fn forget_leader(&mut self) {
        self.client = Client::new(&self.access).with_reply_timeout(REPLY_TIMEOUT);
    }

    /// Prints a progress line, except with `--json`.
    fn say(&self, text: &str) -> Result<(), CliError> {
        match self.json {
            true => Ok(()),
            false => super::print(&format!("{text}\n")),
        }
    }

    /// Prints the outcome if `--json` was given.
    fn conclude(&self, outcome: &Document) -> Result<ExitCode, CliError> {
        if self.json {
            super::print(&status::as_json(outcome))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Runs a command on the leader, retrying across leader changes and while it is in progress.
    fn ask(&mut self, command: &RawDocument) -> Result<RawDocumentBuf, CliError> {
        let deadline = Instant::now() + self.patience;
        loop {
            return match self.client.run("admin", command) {
                Ok(reply) => Ok(reply),
                Err(ClientError::Command { code, message, .. }) if code == CHANGE_IN_PROGRESS => {
                    if Instant::now() < deadline {
                        continue;
                    }
                    let seconds = self.patience.as_secs();
                    Err(CliError::Failed(format!(
                        "timed out after {seconds} s: {message}; check `cstore status` and \
                         retry"
                    )))
                }
                Err(ClientError::Command { code, message, .. }) if REFUSALS.contains(&code) => {
                    Err(CliError::Failed(message))
                }
                Err(error) => Err(error.into()),
            };
        }
    }

    fn cluster(&mut self) -> Result<Cluster, CliError> {
        let reply = self.ask(&rawdoc! { "cstoreStatus": 1 })?;
        let document = status::document("the leader", &reply)?;
        Ok(Cluster {
            leader: status::integer(&document, "leader"),
            feature_level: status::integer(&document, "feature_level").unwrap_or(1),
            members: status::members(&document)?,
        })
    }
}

impl Cluster {
    fn member(&self, id: i64) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.id == id)
    }

    fn require_non_voting_level(&self) -> Result<(), CliError> {
        self.require_level("non-voting members", node::FEATURE_LEVEL_NON_VOTING)
    }

    /// Fails unless the cluster's feature level supports a kind of member. Checked on the client,
    /// because an older leader lacks the commands and would give no useful error.
    fn require_level(&self, members: &str, needed: u32) -> Result<(), CliError> {
        let level = self.feature_level;
        if level >= i64::from(needed) {
            return Ok(());
        }
        Err(CliError::Failed(format!(
            "{members} require feature level {needed}, and the cluster is at level {level}; \
             upgrade every member, and restart any that has --hold-feature-level without it"
        )))
    }

    /// A member's ID and address, for messages.
    fn name(&self, id: i64) -> String {
        match self.member(id) {
            Some(member) if !member.listen.is_empty() => {
                format!("member {id} ({})", member.listen)
            }
            _ => format!("member {id}"),
        }
    }

    /// Resolves a member ID or address. IDs are not validated here, because only the leader knows
    /// the former members.
    fn resolve(&self, named: &str) -> Result<i64, CliError> {
        if let Ok(id) = named.parse::<i64>() {
            return Ok(id);
        }
        let wanted = named.to_ascii_lowercase();
        let found = self
            .members
            .iter()
            .find(|member| member.addresses().contains(&&*wanted));
        found.map(|member| member.id).ok_or_else(|| {
            let all: Vec<String> = self.members.iter().map(|it| self.name(it.id)).collect();
            CliError::Failed(format!(
                "no member has the address {named}; the members are {}",
                all.join(", ")
            ))
        })
    }

    /// Describes the number of voters and how many failures they tolerate.
    fn describe_fault_tolerance(&self) -> String {
        let voters = self.members.iter().filter(|member| member.voter).count();
        let losses = voters.saturating_sub(1) / 2;
        let witnesses = self.members.iter().filter(|it| it.voter && it.witness);
        let witnesses = match witnesses.count() {
            0 => String::new(),
            some => format!(" (including {})", counted(some, "witness", "witnesses")),
        };
        let (voters, losses) = (
            counted(voters, "voter", "voters"),
            match losses {
                0 => "none of them".to_owned(),
                some => some.to_string(),
            },
        );
        format!("the cluster now has {voters}{witnesses} and tolerates the loss of {losses}")
    }
}

/// The member IDs in the array `field` of a reply.
fn ids(reply: &RawDocument, field: &str) -> Vec<i64> {
    let Ok(array) = reply.get_array(field) else {
        return Vec::new();
    };
    array
        .into_iter()
        .flatten()
        .filter_map(|id| id.as_i64())
        .collect()
}

#[cfg(test)]
mod tests;
