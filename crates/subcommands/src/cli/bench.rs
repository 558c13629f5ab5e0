//! `cstore bench`: connection flags and output around `bench_workloads`.

use std::process::ExitCode;

use super::{CliError, ClusterArgs, print};

/// The flags of `bench`.
#[derive(clap::Args, Debug)]
pub(crate) struct BenchFlags {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    workload: bench_workloads::BenchArgs,
}

pub(crate) fn run(flags: &BenchFlags) -> Result<ExitCode, CliError> {
    let connect = || flags.cluster.access().map_err(|error| error.to_string());
    print(&bench_workloads::run(&flags.workload, &connect)?)?;
    Ok(ExitCode::SUCCESS)
}
