//! `cstore member demote ID`: makes a voter or a learner a permanent non-voting member.

use std::process::ExitCode;

use bson::{doc, rawdoc};

use super::super::CliError;
use super::{ChangeArgs, Conversation};

/// The flags of `member demote`.
#[derive(clap::Args, Debug)]
pub(crate) struct DemoteArgs {
    /// Member ID or address, as shown by `cstore member list`
    #[arg(value_name = "ID|HOST:PORT")]
    member: String,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) fn run(args: &DemoteArgs) -> Result<ExitCode, CliError> {
    let mut conversation = Conversation::new(&args.change)?;
    let before = conversation.cluster()?;
    before.require_non_voting_level()?;
    let id = before.resolve(&args.member)?;
    let already = demote(&mut conversation, id)?;
    let after = conversation.cluster()?;
    let name = after.name(id);
    conversation.say(&if already {
        format!("{name} is already non-voting; nothing to do")
    } else {
        format!(
            "{name} is now non-voting; {}",
            after.describe_fault_tolerance()
        )
    })?;
    conversation.conclude(&doc! { "demoted": id, "already": already, "leader": after.leader })
}

/// Demotes the member, and returns whether it was already non-voting.
pub(super) fn demote(conversation: &mut Conversation, id: i64) -> Result<bool, CliError> {
    let reply = conversation.ask(&rawdoc! { "cstoreDemoteMember": 1, "member": id })?;
    Ok(reply.get_bool("already").unwrap_or(false))
}
