//! `cstore restore --data-dir`: creates the first member of a new cluster from a backup, optionally
//! replaying a WAL archive up to an index or a time.

use std::path::Path;
use std::process::ExitCode;

use data_transfer::progress::{TransferProgress, Unit};
use indicatif::HumanCount;
use node::{Until, hex};
use offline_tools::{BackupHead, BackupSummary, RestoreStep, RestoreSummary};
use platform::{Clock, OsClock, OsDisk, OsEntropy};

use super::super::backup::{describe, open, time};
use super::super::{CliError, counted, print};
use super::RestoreArgs;

/// Parses the value of `--to-time` into milliseconds since the epoch.
pub(super) fn parse_time(text: &str) -> Result<i64, String> {
    bson::DateTime::parse_rfc3339_str(text)
        .map(bson::DateTime::timestamp_millis)
        .map_err(|_| {
            "invalid timestamp; expected RFC 3339, such as 2026-05-01T12:30:00Z or \
             2026-05-01T14:30:00.250+02:00"
                .to_owned()
        })
}

pub(super) fn run(args: &RestoreArgs, data_dir: &Path) -> Result<ExitCode, CliError> {
    refuse_dump(args.from())?;
    let (backup, length) = open(args.from())?;
    let head = backup.head().clone();
    let until = match (args.new_cluster.to_index, args.new_cluster.to_time) {
        (Some(index), _) => Until::Index(index),
        (None, Some(time)) => Until::Time(time),
        (None, None) => Until::End,
    };
    let archive = args
        .new_cluster
        .archive_dir
        .as_ref()
        .map(|directory| (directory.as_path(), until));
    let progress = TransferProgress::new(length, args.quiet);
    let watch = |step: RestoreStep| match step {
        RestoreStep::Reading { bytes, documents } => progress.at(bytes, documents),
        RestoreStep::Comparing { done, of } => {
            progress.in_phase("verifying the restored data", Unit::Bytes, done, of);
        }
        RestoreStep::Replaying { done, of } => {
            progress.in_phase("archived entries", Unit::Pieces, done, of);
        }
    };
    let now_ms = OsClock::new().wall_ms();
    let restored = offline_tools::restore(
        &OsDisk, &OsEntropy, data_dir, backup, archive, now_ms, watch,
    );
    progress.finish();
    let restored = restored?;
    let mut text = format!("{}\n", describe(&head, &restored.summary));
    text.push_str(&conclusion(args, data_dir, &head, &restored));
    print(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Rejects a dump, which cannot initialize a cluster, with a hint.
fn refuse_dump(path: &Path) -> Result<(), CliError> {
    match data_transfer::restore::is_dump(path)? {
        false => Ok(()),
        true => Err(CliError::File {
            path: path.display().to_string(),
            reason: "not a backup; to restore a dump into a running cluster, omit --data-dir"
                .to_owned(),
        }),
    }
}

fn conclusion(
    args: &RestoreArgs,
    data_dir: &Path,
    head: &BackupHead,
    restored: &RestoreSummary,
) -> String {
    let mut text = String::new();
    if args.new_cluster.archive_dir.is_some() {
        let made = match restored.last_ms {
            Some(last) => format!(", the last written at or before {}", time(last)),
            None => String::new(),
        };
        text.push_str(&format!(
            "{} replayed{made}\n",
            counted(HumanCount(restored.replayed), "entry", "entries")
        ));
    }
    if restored.ends_before_time {
        text.push_str(
            "NOTE: the archive ends before the requested time; writes after its last entry \
             were not restored\n",
        );
    }
    if let Some(users) = users(&restored.summary) {
        text.push_str(&format!(
            "users restored: {}, with their passwords and roles; enable authentication with \
             cstore serve --auth\n",
            HumanCount(users)
        ));
    }
    let mut command = format!(
        "cstore serve --data-dir {}",
        quoted(&data_dir.to_string_lossy())
    );
    match &head.replica_set {
        Some(name) => command.push_str(&format!(" --replica-set={}", quoted(name))),
        None => text.push_str(
            "NOTE: this backup does not record the replica set's name; unless it was cstore, add \
             --replica-set NAME to the command below\n",
        ),
    }
    text.push_str(&format!(
        "restored as of entry {}: cluster {}, in {}; start it with {command}\n",
        restored.index,
        hex(&restored.cluster_id),
        data_dir.display(),
    ));
    text
}

/// Quotes a word for the shell if necessary.
fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+:@".contains(letter);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The number of users in the backup, if there are any.
fn users(summary: &BackupSummary) -> Option<u64> {
    let mut collections = summary.collections.iter();
    let users = collections.find(|it| it.namespace.to_string() == "admin.system.users")?;
    Some(users.counts.documents).filter(|count| *count > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_a_shell_would_interpret_are_quoted() {
        assert_eq!(quoted("/var/lib/rs-0"), "/var/lib/rs-0");
        assert_eq!(quoted("ann's $set"), r"'ann'\''s $set'");
    }

    #[test]
    fn times_may_have_an_offset() {
        let utc = parse_time("2026-05-01T12:30:00Z").expect("a time");
        assert_eq!(parse_time("2026-05-01T14:30:00+02:00"), Ok(utc));
        assert_eq!(parse_time("2026-05-01T12:30:00.250Z"), Ok(utc + 250));
        parse_time("yesterday").expect_err("no time");
    }
}
