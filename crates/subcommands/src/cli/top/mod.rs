//! `cstore top`: a terminal dashboard of cluster activity, refreshed every second. With `--once`,
//! or if stdout is not a terminal, it prints one page and exits.
//!
//! Any member can report on the whole cluster (`cstoreActivity`). If the polled member becomes
//! unreachable, `top` switches to another.

mod activity;
mod layout;
mod page;
mod screen;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::Duration;

use bson::{Bson, Document, rawdoc};
use client::{Access, Client, ClientError, Connection};

use self::activity::Activity;
use self::layout::Size;
use super::{CliError, ClusterArgs, status};

/// The reply timeout. It includes the time that the polled member needs to query the other members.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// Seconds of history shown.
const SECONDS_SHOWN: i64 = 120;
/// The page size for a file or a pipe, wide enough for long names.
const PIPE: Size = Size {
    width: 200,
    height: usize::MAX,
};

/// The flags of `top`.
#[derive(clap::Args, Debug)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Refresh interval
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = interval)]
    interval: Duration,
    /// Print once and exit (the default when output is not a terminal)
    #[arg(long)]
    once: bool,
    /// Print once as JSON and exit
    #[arg(long)]
    json: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    const LEAST: f64 = 0.1;
    const MOST: f64 = 3_600.0;
    match text.parse() {
        Ok(seconds) if (LEAST..=MOST).contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err(format!("expected {LEAST} to {MOST} seconds")),
    }
}

pub(crate) fn run(args: &TopArgs) -> Result<ExitCode, CliError> {
    let mut source = Source::new(args.cluster.access()?);
    // Poll once before opening the screen, so that an error is printed as for any other subcommand.
    let first = source.look()?;
    if args.json {
        let json = Bson::Document(first).into_relaxed_extjson();
        super::print(&format!("{json}\n"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let first = Activity::read(&first)?;
    if args.once || !std::io::stdout().is_terminal() {
        super::print(&layout::plain(&page::lines(&first, PIPE)))?;
        return Ok(ExitCode::SUCCESS);
    }
    let looks = spawn_poller(source, args.interval);
    screen::show(first, &looks)?;
    Ok(ExitCode::SUCCESS)
}

/// Polls on a dedicated thread until the receiver is dropped.
fn spawn_poller(
    mut source: Source,
    interval: Duration,
) -> mpsc::Receiver<Result<Activity, CliError>> {
    let (sender, looks) = mpsc::sync_channel(1);
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(interval);
            let look = source.look().and_then(|found| Activity::read(&found));
            if sender.send(look).is_err() {
                return;
            }
        }
    });
    looks
}

/// A connection to any reachable member.
struct Source {
    access: Access,
    connection: Option<Connection>,
    /// The start of the time series to request, in Unix seconds on the server's clock.
    since: i64,
}

impl Source {
    fn new(access: Access) -> Self {
        Source {
            access,
            connection: None,
            since: 0,
        }
    }

    /// Fetches the activity, switching to another member if the connected one is unreachable.
    fn look(&mut self) -> Result<Document, CliError> {
        if let Some(connection) = &mut self.connection {
            match ask(connection, self.since) {
                Ok(found) => {
                    self.since = since(&found);
                    return Ok(found);
                }
                Err(CliError::Client(error)) if !error.is_refusal() => self.connection = None,
                Err(error) => return Err(error),
            }
        }
        let client = Client::new(&self.access).with_reply_timeout(ANSWER_TIMEOUT);
        let connection = self.connection.insert(client.any_member()?);
        let found = ask(connection, self.since)?;
        self.since = since(&found);
        self.remember(&found);
        Ok(found)
    }

    /// Adds the discovered members to the seed list, in case the connected member becomes
    /// unreachable.
    fn remember(&mut self, found: &Document) {
        for member in status::members(found).unwrap_or_default() {
            let is_known = self.access.hosts.contains(&member.listen);
            if !member.listen.is_empty() && !member.witness && !is_known {
                self.access.hosts.push(member.listen);
            }
        }
    }
}

fn since(found: &Document) -> i64 {
    status::integer(found, "now_ms").unwrap_or(0) / 1_000 - SECONDS_SHOWN
}

fn ask(connection: &mut Connection, since: i64) -> Result<Document, CliError> {
    let command = rawdoc! { "cstoreActivity": 1, "since": since };
    const UNKNOWN_COMMAND: i32 = 59;
    match connection.run("admin", command) {
        Err(ClientError::Command {
            address,
            code: UNKNOWN_COMMAND,
            ..
        }) => Err(CliError::Failed(format!(
            "{address} runs a version that does not support top; use cstore status"
        ))),
        reply => status::document(connection.address(), &reply?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_or_out_of_range_intervals_are_rejected() {
        assert_eq!(interval("0.5"), Ok(Duration::from_millis(500)));
        for wrong in ["0", "-1", "nan", "1e9", "x", ""] {
            assert!(interval(wrong).is_err(), "{wrong}");
        }
    }
}
