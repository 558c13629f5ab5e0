//! `cstore member remove ID|ADDRESS…`: removes one or more members, which may be unreachable or
//! include the leader.

use std::process::ExitCode;

use bson::{doc, rawdoc};

use super::super::CliError;
use super::{ChangeArgs, Conversation, ids};

/// The flags of `member remove`.
#[derive(clap::Args, Debug)]
pub(crate) struct RemoveArgs {
    /// Member IDs or addresses, as shown by `cstore member list`
    #[arg(required = true, value_name = "ID|HOST:PORT")]
    members: Vec<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) fn run(args: &RemoveArgs) -> Result<ExitCode, CliError> {
    let mut conversation = Conversation::new(&args.change)?;
    let before = conversation.cluster()?;
    let named: Vec<i64> = args
        .members
        .iter()
        .map(|named| before.resolve(named))
        .collect::<Result<_, _>>()?;
    if let Some(leader) = before.leader.filter(|leader| named.contains(leader)) {
        let others = |voter: &&i64| before.member(**voter).is_some_and(|it| it.voter);
        if before.members.iter().filter(|it| it.voter).count() > named.iter().filter(others).count()
        {
            let name = before.name(leader);
            conversation.say(&format!(
                "{name} is the leader; transferring leadership first"
            ))?;
        }
    }
    let mut members = bson::RawArrayBuf::new();
    named.iter().for_each(|id| members.push(*id));
    let reply = conversation.ask(&rawdoc! { "cstoreRemoveMembers": 1, "members": members })?;
    // If a reply was lost, the retry's reply omits the members that the first attempt removed. So
    // also count every node that was a member before the command.
    for id in &named {
        let removed = ids(&reply, "removed").contains(id) || before.member(*id).is_some();
        conversation.say(&match removed {
            true => format!(
                "{} was removed{}",
                before.name(*id),
                process_exit_note(&before, *id)
            ),
            false => format!("member {id} was already removed; nothing to do"),
        })?;
    }
    let after = conversation.cluster()?;
    conversation.say(&after.describe_fault_tolerance())?;
    conversation.conclude(&doc! {
        "removed": named,
        "leader": after.leader,
        "members": after.members.iter().map(|member| member.id).collect::<Vec<_>>(),
    })
}

fn process_exit_note(before: &super::Cluster, id: i64) -> &'static str {
    match before.member(id).is_some_and(|member| member.reachable) {
        true => "; its process will exit",
        false => "; if restarted, it will log its removal and exit",
    }
}
