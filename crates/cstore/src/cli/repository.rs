//! Access to backup repositories, shared by `backup` and `restore`. Also implements `backup --list`
//! and `backup --verify` for a repository.

use std::path::{Path, PathBuf};

use continuous_backup::{Inventory, Repository, format_time};
use data_transfer::progress::TransferProgress;
use indicatif::{HumanBytes, HumanCount};
use node::{hex, unhex};
use object_storage::{Location, Options};

use super::import_export::warn;
use super::{CliError, counted, print, table};

/// The flags that give access to a repository.
#[derive(clap::Args, Debug)]
pub(crate) struct RepositoryArgs {
    /// Key file that encrypts the repository
    #[arg(long, value_name = "FILE", help_heading = "Backup repository")]
    backup_key_file: Option<PathBuf>,
    /// Read S3 credentials from this file instead of the AWS_* environment variables
    #[arg(long, value_name = "FILE", help_heading = "Backup repository")]
    s3_credentials_file: Option<PathBuf>,
    /// ID of the cluster whose backups to read, if the repository has several
    #[arg(long, value_name = "ID", value_parser = parse_cluster, help_heading = "Backup repository")]
    pub cluster_id: Option<[u8; 16]>,
}

fn parse_cluster(text: &str) -> Result<[u8; 16], &'static str> {
    unhex(text).ok_or("expected 32 hexadecimal digits, as cstore backup --list shows them")
}

impl RepositoryArgs {
    /// The repository at `place` if that is a URL or a directory, and `None` if it is a file.
    pub fn open_unless_file(&self, place: &Path) -> Result<Option<Repository>, CliError> {
        if is_url(place) || (place.is_dir() && place != Path::new("-")) {
            return self.open(place).map(Some);
        }
        self.reject(&format!(
            "{} is not a directory or an s3:// URL",
            place.display()
        ))?;
        Ok(None)
    }

    /// Fails if any repository flag is set, for use when the location is not a repository. Silently
    /// ignoring `--backup-key-file` would leave a backup unencrypted.
    pub fn reject(&self, because: &str) -> Result<(), CliError> {
        let flags = [
            ("backup-key-file", self.backup_key_file.is_some()),
            ("s3-credentials-file", self.s3_credentials_file.is_some()),
            ("cluster-id", self.cluster_id.is_some()),
        ];
        match flags.into_iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) => Err(CliError::Failed(format!(
                "--{flag} applies only to a backup repository, but {because}"
            ))),
            None => Ok(()),
        }
    }

    pub fn open(&self, place: &Path) -> Result<Repository, CliError> {
        let location = match place.to_str() {
            Some(text) => Location::parse(text).map_err(continuous_backup::Error::from)?,
            None => Location::Directory(place.to_owned()),
        };
        let credentials_file = self.s3_credentials_file.clone();
        let (options, key_file) = (Options { credentials_file }, &self.backup_key_file);
        Ok(Repository::open(&location, &options, key_file.as_deref())?)
    }
}

pub(super) fn is_url(place: &Path) -> bool {
    place.to_str().is_some_and(Location::is_url)
}

/// Prints the backups and the periods that can be restored.
pub(super) fn list(repository: &Repository, args: &RepositoryArgs) -> Result<(), CliError> {
    let mut problems = Vec::new();
    let mut texts = Vec::new();
    for inventory in repository.inventory(args.cluster_id)? {
        let head = ["backup", "taken", "entry", "size", "uploaded"];
        let mut rows = vec![head.map(str::to_owned).to_vec()];
        for backup in &inventory.backups {
            let sizes = backup.bytes().map(<[u64; 2]>::from);
            let sizes = sizes.map(|it| it.map(|bytes| HumanBytes(bytes).to_string()));
            problems.extend(sizes.as_ref().err().map(ToString::to_string));
            let name = backup.name;
            let mut row = vec![name.to_string(), format_time(name.taken_ms)];
            row.push(name.index.to_string());
            row.extend(sizes.unwrap_or_else(|_| ["-", "-"].map(str::to_owned)));
            rows.push(row);
        }
        let (id, bytes) = (inventory.cluster_id(), inventory.wal_bytes());
        let (rows, windows) = (table(&rows), windows(&inventory));
        let (id, bytes) = (hex(&id), HumanBytes(bytes));
        texts.push(format!("cluster {id}\n{rows}WAL: {bytes}\n{windows}"));
    }
    print(&texts.join("\n"))?;
    conclude(repository, &problems)
}

fn windows(inventory: &Inventory) -> String {
    let lines = inventory.windows().into_iter().map(|window| {
        let ((first, from_ms), (last, to_ms)) = (window.from, window.to);
        let (from, to) = (format_time(from_ms), format_time(to_ms));
        format!("restorable from {from} to {to} (entries {first} to {last})\n")
    });
    lines.collect()
}

/// Verifies every backup and all of the WAL by reading them.
pub(super) fn verify(
    repository: &Repository,
    args: &RepositoryArgs,
    quiet: bool,
) -> Result<(), CliError> {
    let mut problems = Vec::new();
    for inventory in repository.inventory(args.cluster_id)? {
        let progress = TransferProgress::new(Some(0), quiet);
        let verified = inventory.verify(|done, total| progress.at_of(done, total));
        progress.finish();
        let verified = verified?;
        let mut text = format!("cluster {}\n", hex(&inventory.cluster_id()));
        for backup in &verified.backups {
            text.push_str(&format!("backup {backup}: verified\n"));
        }
        let segments = counted(HumanCount(verified.segments), "segment", "segments");
        text.push_str(&format!("WAL: {segments} verified\n"));
        if verified.problems.is_empty() {
            text.push_str(&windows(&inventory));
        }
        print(&text)?;
        verified.past_gaps.iter().for_each(|gap| warn(gap));
        problems.extend(verified.problems);
    }
    conclude(repository, &problems)
}

fn conclude(repository: &Repository, problems: &[String]) -> Result<(), CliError> {
    let Some((last, others)) = problems.split_last() else {
        return Ok(());
    };
    others.iter().for_each(|problem| warn(problem));
    if others.is_empty() {
        return Err(CliError::Failed(last.clone()));
    }
    warn(last);
    let (url, count) = (repository.url(), problems.len());
    Err(CliError::Failed(format!("{url} has {count} problems")))
}

impl From<continuous_backup::Error> for CliError {
    fn from(error: continuous_backup::Error) -> Self {
        CliError::Failed(error.to_string())
    }
}
