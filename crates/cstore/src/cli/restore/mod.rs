//! `cstore restore`: a backup into a new cluster, or a dump into one that runs.

mod access;
mod arguments;
mod deferred_indexes;
mod into_cluster;
mod new_cluster;
mod oplog;
mod plan;
mod source;

use std::process::ExitCode;

use super::CliError;
pub(crate) use arguments::RestoreArgs;

pub(crate) fn run(args: &RestoreArgs) -> Result<ExitCode, CliError> {
    match &args.data_dir {
        Some(data_dir) => new_cluster::run(args, data_dir),
        None => into_cluster::run(args),
    }
}
