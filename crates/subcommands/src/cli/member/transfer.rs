//! `cstore member transfer-leader [ID]`: transfers leadership without failing any operation.

use std::process::ExitCode;

use bson::{doc, rawdoc};

use super::super::CliError;
use super::{ChangeArgs, Conversation};

/// The flags of `member transfer-leader`.
#[derive(clap::Args, Debug)]
pub(crate) struct TransferArgs {
    /// ID or address of the new leader [default: the most up-to-date voter with the highest
    /// priority]
    #[arg(value_name = "ID|HOST:PORT")]
    to: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) fn run(args: &TransferArgs) -> Result<ExitCode, CliError> {
    let mut conversation = Conversation::new(&args.change)?;
    let before = conversation.cluster()?;
    let to = args
        .to
        .as_deref()
        .map(|named| before.resolve(named))
        .transpose()?;
    if to.is_some() && to == before.leader {
        let name = before.name(to.unwrap_or_default());
        conversation.say(&format!("{name} is already the leader; nothing to do"))?;
        return conversation.conclude(&doc! { "leader": to, "before": before.leader });
    }
    let mut command = rawdoc! { "cstoreTransferLeadership": 1 };
    if let Some(from) = before.leader {
        command.append(bson::raw::cstr!("from"), from);
    }
    if let Some(to) = to {
        command.append(bson::raw::cstr!("to"), to);
    }
    conversation.ask(&command)?;
    // Rediscover the leader.
    conversation.forget_leader();
    let after = conversation.cluster()?;
    let leads = after
        .leader
        .map_or_else(|| "an unknown member".to_owned(), |id| after.name(id));
    let led = before
        .leader
        .map_or_else(|| "an unknown member".to_owned(), |id| before.name(id));
    conversation.say(&format!(
        "{leads} is now the leader; the previous leader was {led}"
    ))?;
    conversation.conclude(&doc! { "leader": after.leader, "before": before.leader })
}
