//! `cstore member promote ID`: makes a learner or a permanent non-voting member a voter.

use std::process::ExitCode;

use bson::{doc, rawdoc};

use super::super::CliError;
use super::{ChangeArgs, Conversation};

/// The flags of `member promote`.
#[derive(clap::Args, Debug)]
pub(crate) struct PromoteArgs {
    /// Member ID or address, as shown by `cstore member list`
    #[arg(value_name = "ID|HOST:PORT")]
    member: String,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) fn run(args: &PromoteArgs) -> Result<ExitCode, CliError> {
    let mut conversation = Conversation::new(&args.change)?;
    let before = conversation.cluster()?;
    let id = before.resolve(&args.member)?;
    let reply = conversation.ask(&rawdoc! { "cstorePromoteMember": 1, "member": id })?;
    let already = reply.get_bool("already").unwrap_or(false);
    let after = conversation.cluster()?;
    let name = after.name(id);
    match already {
        true => conversation.say(&format!("{name} is already a voter; nothing to do"))?,
        false => conversation.say(&format!(
            "{name} is now a voter; {}",
            after.describe_fault_tolerance()
        ))?,
    }
    conversation.conclude(&doc! { "promoted": id, "already": already, "leader": after.leader })
}
