//! `cstore serve`: options to settings, start, signals, clean stop.

mod addresses;
mod journal;
mod listeners;
mod log_dir;
mod log_output;
mod options;
mod process;
mod security;
mod settings;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::process::ExitCode;

pub(crate) use addresses::PEER_PORT_OFFSET;
pub(crate) use listeners::{Sockets, bind_tcp};
pub(crate) use log_dir::check_owner as check_log_owner;
use node::{Founding, Notice, Part, Severity};
pub(crate) use options::{
    LogFormatOption, LogRotation, ServeFlags, ServeOptions, TlsMode, Topology, parse_switch,
};
pub(crate) use process::{ServeError, run as run_until_stopped};
use server::LogFormat;
pub(crate) use settings::{Settings, SettingsError};

/// The exit code of a wrong command line.
const USAGE: u8 = 2;

/// Runs a node until it is told to stop or fails; returns the process's exit code.
pub(crate) fn run(flags: ServeFlags) -> ExitCode {
    tune_process();
    let settings = match settings(flags) {
        Ok(settings) => settings,
        Err(error) => {
            eprintln!("{}cstore: {error}", journal::prefix(Severity::Error));
            return ExitCode::from(USAGE);
        }
    };
    let log = settings.log.clone();
    match process::run(settings) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let (is_text, has_file) = (log.format() == LogFormat::Text, log.file().is_some());
            if is_text || has_file {
                eprintln!("{}cstore: {error}", journal::prefix(Severity::Error));
            }
            if !is_text || has_file {
                let notice = Notice::new(Severity::Error, Part::Control, error.to_string());
                log.notices().tell(&notice);
            }
            ExitCode::FAILURE
        }
    }
}

/// Makes the data directory that the options name the first member of a new cluster, without running
/// it.
pub(crate) fn found(flags: ServeFlags) -> Result<(PathBuf, Founding), String> {
    let config = settings(flags).map_err(|error| error.to_string())?.node;
    let founding = node::found(&platform::OsDisk, &platform::OsEntropy, &config);
    let founding = founding.map_err(|error| error.to_string())?;
    Ok((config.data_dir, founding))
}

/// Prepares the process and checks the options, for [`run_until_stopped`].
pub(crate) fn prepare(options: &ServeOptions) -> Result<Settings, SettingsError> {
    tune_process();
    Settings::resolve(options)
}

/// What an error on standard error begins with.
pub(crate) fn error_prefix() -> &'static str {
    journal::prefix(Severity::Error)
}

fn tune_process() {
    // Where the kernel does not know this, it is as it was.
    let _ = platform::avoid_huge_pages();
    // Where that is refused, less is kept open.
    let _ = platform::raise_open_files_max();
    // All threads begin with them; those that lower their priority give them up.
    let _ = platform::prefer_short_turns();
}

fn settings(flags: ServeFlags) -> Result<Settings, SettingsError> {
    Settings::resolve(&flags.options()?)
}
