//! `cstore member add [HOST:PEERPORT]`: monitors a joining node until it becomes a voter.
//!
//! The new node itself requests to join, with `cstore serve --join`, since only that node knows its
//! data directory. This command prints how to start the node, waits for it and shows its progress,
//! and is safe to interrupt and repeat. The command changes the cluster only with `--learner`, by
//! demoting a node that joined without that flag.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use bson::doc;
use data_transfer::progress::{TransferProgress, Unit};
use indicatif::HumanBytes;

use super::super::CliError;
use super::super::status::MemberStatus;
use super::{ChangeArgs, Cluster, Conversation, demote};

/// Interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between progress lines when there is no terminal.
const LINE_PERIOD: Duration = Duration::from_secs(5);

/// The flags of `member add`.
#[derive(clap::Args, Debug)]
pub(crate) struct AddArgs {
    /// Peer address of the new node [default: the next node that joins]
    #[arg(value_name = "HOST:PEERPORT")]
    peer: Option<String>,
    /// Add a permanent non-voting member (read replica) instead of a voter
    #[arg(long)]
    learner: bool,
    /// Add a witness: a voter that keeps the log, but no collections
    #[arg(long, conflicts_with = "learner")]
    witness: bool,
    /// Time limit for the node to catch up
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = crate::cli::seconds)]
    timeout: u64,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) fn run(args: &AddArgs) -> Result<ExitCode, CliError> {
    let mut conversation = Conversation::new(&args.change)?;
    let first = conversation.cluster()?;
    if args.learner {
        first.require_non_voting_level()?;
    }
    if args.witness {
        first.require_level("witnesses", node::FEATURE_LEVEL_WITNESS)?;
    }
    let known: BTreeSet<i64> = first.members.iter().map(|member| member.id).collect();
    let mut follower = Follower {
        peer: args.peer.as_deref().map(str::to_ascii_lowercase),
        known,
        non_voting: args.learner,
        witness: args.witness,
        id: None,
        bar: TransferProgress::of(Unit::Pieces, Some(0), args.change.json),
        next_line: Instant::now(),
    };
    if follower.find(&first).is_none() {
        conversation.say(&follower.instruction(&first))?;
    }
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    loop {
        let cluster = conversation.cluster()?;
        follower.check_role(&cluster)?;
        if let Some(member) = follower
            .find(&cluster)
            .filter(|it| args.learner && !it.non_voting)
        {
            let (id, name) = (member.id, cluster.name(member.id));
            if member.voter && first.member(id).is_some_and(|it| it.voter) {
                return Err(CliError::Failed(format!(
                    "{name} is already a voter; to make it non-voting, run `cstore member demote {id}`"
                )));
            }
            conversation.say(&format!("{name} joined without --learner; demoting it"))?;
            demote::demote(&mut conversation, id)?;
            continue;
        }
        if let Some(member) = follower.report_progress(&conversation, &cluster)? {
            follower.bar.finish();
            let name = cluster.name(member);
            conversation.say(&if cluster.member(member).is_some_and(|it| it.non_voting) {
                format!("{name} has caught up and serves reads as a non-voting member")
            } else {
                let role = if args.witness { "witness" } else { "voter" };
                format!(
                    "{name} is now a {role}; {}",
                    cluster.describe_fault_tolerance()
                )
            })?;
            return conversation.conclude(&doc! {
                "added": member,
                "leader": cluster.leader,
                "members": cluster.members.iter().map(|member| member.id).collect::<Vec<_>>(),
            });
        }
        if Instant::now() >= deadline {
            follower.bar.finish();
            return Err(follower.timeout_error(&cluster, args.timeout));
        }
        sleep(POLL_INTERVAL);
    }
}

/// Tracks the progress of the joining node.
struct Follower {
    peer: Option<String>,
    /// The IDs of the members that existed when the command started. Without `peer`, the joining
    /// node is the member that is not among them.
    known: BTreeSet<i64>,
    /// Whether the node is to be a permanent non-voting member (`--learner`).
    non_voting: bool,
    /// Whether the node is to be a witness (`--witness`).
    witness: bool,
    id: Option<i64>,
    bar: TransferProgress,
    next_line: Instant,
}

impl Follower {
    fn find<'a>(&self, cluster: &'a Cluster) -> Option<&'a MemberStatus> {
        // Search the newest members first: a dead member and its replacement may share an address.
        let mut candidates = cluster.members.iter().rev();
        match &self.peer {
            Some(peer) => candidates.find(|it| it.addresses().contains(&&**peer)),
            None => candidates.find(|it| !self.known.contains(&it.id)),
        }
    }

    /// Fails if the node joined as a witness but should store data, or the reverse. The operator
    /// would otherwise count on a copy of the data that does not exist.
    fn check_role(&self, cluster: &Cluster) -> Result<(), CliError> {
        let Some(member) = self.find(cluster).filter(|it| it.witness != self.witness) else {
            return Ok(());
        };
        let (role, flag) = if member.witness {
            ("a witness", "without")
        } else {
            ("a data member", "with")
        };
        Err(CliError::Failed(format!(
            "{} is {role}; to change that, run `cstore member remove {}`, and start it on an empty \
             data directory {flag} --witness",
            cluster.name(member.id),
            member.id
        )))
    }

    /// Reports progress. Returns the member's id once it votes or, if non-voting, serves reads.
    fn report_progress(
        &mut self,
        conversation: &Conversation,
        cluster: &Cluster,
    ) -> Result<Option<i64>, CliError> {
        let Some(member) = self.find(cluster) else {
            return Ok(None);
        };
        if self.id != Some(member.id) {
            self.id = Some(member.id);
            let name = cluster.name(member.id);
            let what = match member.voter {
                true => format!("{name} is already a member"),
                false if member.non_voting => format!("{name} joined as a non-voting member"),
                false => format!("{name} joined as a learner (non-voting until it has caught up)"),
            };
            self.bar.aside(|| conversation.say(&what))?;
        }
        if member.non_voting && !self.non_voting {
            return Err(CliError::Failed(format!(
                "{} is non-voting and will not be promoted automatically; run `cstore member \
                 promote {}`, or repeat this command with --learner",
                cluster.name(member.id),
                member.id
            )));
        }
        if member.voter || member.non_voting && member.reachable && !member.recovering {
            return Ok(Some(member.id));
        }
        self.progress(conversation, cluster, member)?;
        Ok(None)
    }

    fn progress(
        &mut self,
        conversation: &Conversation,
        cluster: &Cluster,
        member: &MemberStatus,
    ) -> Result<(), CliError> {
        let newest = cluster.members.iter().filter_map(|it| it.last_index).max();
        let (done, all) = (member.applied_index.unwrap_or(0), newest.unwrap_or(0));
        let text = match (member.reachable, member.snapshot_bytes) {
            (true, Some(bytes)) => {
                format!(
                    "{} of the snapshot received",
                    HumanBytes(bytes.cast_unsigned())
                )
            }
            (true, None) => format!("{done} of {all} log entries"),
            (false, _) => "unreachable".to_owned(),
        };
        let number = |value| u64::try_from(value).unwrap_or(0);
        match member.snapshot_bytes.map(number) {
            Some(bytes) => {
                // Estimate the snapshot's size from the members' engine sizes.
                let held = cluster.members.iter().map(|it| it.space.engine_bytes).max();
                let held = number(held.unwrap_or(0));
                self.bar.count(Unit::Bytes);
                self.bar.at_of(bytes, held.max(bytes));
                self.bar.say("snapshot");
            }
            None => {
                self.bar.count(Unit::Pieces);
                self.bar.at_of(number(done), number(all));
                self.bar.say("log entries");
            }
        }
        let lines = self.bar.is_hidden() && Instant::now() >= self.next_line;
        if lines {
            self.next_line = Instant::now() + LINE_PERIOD;
            conversation.say(&format!(
                "{} is catching up: {text}",
                cluster.name(member.id)
            ))?;
        }
        Ok(())
    }

    fn timeout_error(&self, cluster: &Cluster, seconds: u64) -> CliError {
        CliError::Failed(match self.find(cluster) {
            None => format!(
                "no node asked to join within {seconds} s. {}",
                self.instruction(cluster)
            ),
            Some(member) => format!(
                "{} is not {} after {seconds} s: {}. Replication continues in the \
                 background; see `cstore status`",
                cluster.name(member.id),
                if self.non_voting {
                    "serving reads"
                } else {
                    "a voter"
                },
                match member.reachable {
                    true => "it is still catching up",
                    false => "it is unreachable",
                }
            ),
        })
    }

    /// Instructions for starting the joining node.
    fn instruction(&self, cluster: &Cluster) -> String {
        let contacts: Vec<&str> = cluster
            .members
            .iter()
            .filter(|member| member.reachable)
            .map(|member| &*member.peer_listen)
            .collect();
        let listen = match &self.peer {
            Some(peer) => format!("--listen HOST:PORT --peer-listen {peer}"),
            None => "--listen HOST:PORT".to_owned(),
        };
        let role = if self.witness {
            " --witness"
        } else if self.non_voting {
            " --learner"
        } else {
            ""
        };
        format!(
            "waiting for the node to join; if it is not running, start it with an empty data \
         directory:\n  \
         cstore serve --data-dir DIR {listen} --join {}{role}",
            contacts.join(",")
        )
    }
}
