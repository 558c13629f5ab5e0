//! `cstore init`: bootstraps a cluster whose nodes are all started with the same `--join` list.

use std::process::ExitCode;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use node::hex;

use super::CliError;
use crate::serve::{self, ServeFlags};

/// The `serve` options shown in the help, which locate the data directory. All other `serve`
/// options are accepted but hidden and have no effect, so that `init` and `serve` can be given the
/// same arguments.
const SHOWN: [&str; 2] = ["data_dir", "config"];

/// The flags of `init`, which are the same as those of `serve`.
#[derive(Debug, Clone)]
pub(crate) struct InitFlags(ServeFlags);

impl FromArgMatches for InitFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        ServeFlags::from_arg_matches(matches).map(InitFlags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Args for InitFlags {
    fn augment_args(command: Command) -> Command {
        shown(ServeFlags::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        shown(ServeFlags::augment_args_for_update(command))
    }
}

fn shown(command: Command) -> Command {
    command
        .mut_args(|argument| {
            let hidden = !SHOWN.contains(&argument.get_id().as_str());
            argument.hide(hidden)
        })
        .long_about(
            "Initialize an empty data directory as the first member of a new cluster, \
             without starting it. Run this once, on one machine. Then start every node with \
             the same --join list of all peer addresses: the initialized node becomes the \
             leader and the others join it. A node that restarts with an empty disk rejoins \
             automatically.\n\n\
             An already initialized directory is left unchanged. All options of cstore serve \
             are accepted.",
        )
}

pub(crate) fn run(flags: InitFlags) -> Result<ExitCode, CliError> {
    let (directory, bootstrapped) = serve::bootstrap(flags.0).map_err(CliError::Failed)?;
    let (directory, cluster) = (directory.display(), hex(&bootstrapped.cluster_id));
    super::print(&match bootstrapped.is_new {
        true => format!(
            "initialized {directory} as the first member of the new cluster {cluster}; start \
             it with cstore serve\n"
        ),
        false => format!(
            "{directory} already belongs to a member of cluster {cluster}; nothing was \
             changed\n"
        ),
    })?;
    Ok(ExitCode::SUCCESS)
}
