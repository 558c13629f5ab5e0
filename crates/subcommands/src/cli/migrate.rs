//! `cstore migrate`: connection flags, output and exit codes around the `migration` crate.
//!
//! The report, rejected documents and the result go to stdout, progress and warnings to stderr.
//! With `--json`, everything is one JSON object per line on stdout.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use data_transfer::progress::{TransferProgress, Unit};
use indicatif::{HumanBytes, HumanCount};
use migration::{
    DataDirectory, Environment, MigrateOptions, Notice, Origin, Outcome, Phase, Rejection, Report,
    Status, Verdict,
};
use parking_lot::Mutex;

use super::import_export::{ConnectionArgs, warn};
use super::{CliError, counted, password, print, table};

/// The interval between progress lines when stderr is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The exit code if the source was written to while it had to be idle.
pub(super) const SOURCE_ACTIVE: u8 = 4;

#[derive(clap::Args)]
#[command(
    long_about = "Migrate from a running MongoDB deployment to the cluster at --uri. Reports \
     unsupported features, copies the data, and then follows the source's changes. It never writes \
     to the source. After an interruption, the same command resumes.\n\n\
     To finish, stop the application's writes and run the command with --cut-over, which compares \
     all data. It can run beside the first process, which then exits too.\n\n\
     With --from-dbpath, the source is the data directory of a stopped MongoDB. The command runs \
     --mongod on a copy of it, and copies and compares all data in one step.",
    after_long_help = "Exit codes: 0 the target equals the source; 1 error, unsupported feature or rejected document; \
     2 invalid command line; 3 the target differs; 4 the source is still being written to."
)]
pub(crate) struct MigrateArgs {
    /// Connection string of the source: mongodb:// or mongodb+srv://
    #[arg(long, value_name = "URI", required_unless_present = "from_dbpath")]
    from: Option<String>,
    /// Data directory of a stopped MongoDB, which is not changed; implies --cut-over
    #[arg(long, value_name = "DIR", conflicts_with_all = ["from", "from_password_file"])]
    from_dbpath: Option<PathBuf>,
    /// With --from-dbpath: MongoDB's server program, of the version that last ran on the directory
    #[arg(
        long,
        value_name = "PATH",
        default_value = "mongod",
        conflicts_with = "from"
    )]
    mongod: PathBuf,
    /// With --from-dbpath: where its temporary copy is made [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR", conflicts_with = "from")]
    work_dir: Option<PathBuf>,
    /// Read the source's password from this file [default: $CSTORE_SOURCE_PASSWORD, or prompt]
    #[arg(long, value_name = "FILE")]
    from_password_file: Option<PathBuf>,
    #[command(flatten)]
    target: ConnectionArgs,
    #[command(flatten)]
    options: MigrateOptions,
    /// Print the report, progress and result as JSON lines
    #[arg(long)]
    json: bool,
}

struct Output {
    json: bool,
    /// Created on first use, so that it does not overwrite a password prompt.
    bar: std::sync::OnceLock<TransferProgress>,
    last_line: Mutex<Option<(Phase, Instant)>>,
}

pub(crate) fn run(mut args: MigrateArgs) -> Result<ExitCode, CliError> {
    let output = Output {
        json: args.json,
        bar: std::sync::OnceLock::new(),
        last_line: Mutex::default(),
    };
    let file = args.from_password_file.as_deref();
    let work_dir = args.work_dir.clone().unwrap_or_else(std::env::temp_dir);
    let source = match &args.from_dbpath {
        None => Origin::Uri(args.from.as_deref().expect("clap requires a source")),
        Some(path) => {
            args.options.for_idle_source();
            Origin::Directory(DataDirectory {
                path,
                mongod: &args.mongod,
                work_dir: &work_dir,
            })
        }
    };
    let environment = Environment {
        source,
        source_password: &|user| password::of_source(user, file).map_err(failed),
        patience: args.target.cluster()?.patience(),
        target: &|| args.target.access().map_err(failed),
        notify: &|notice| output.show(&notice),
    };
    let result = migration::run(&args.options, &environment);
    if let Some(bar) = output.bar.get() {
        bar.finish();
    }
    let Some(outcome) = result.map_err(|error| CliError::Failed(error.to_string()))? else {
        return Ok(ExitCode::SUCCESS);
    };
    // The exit code must report the verdict even if stdout is closed.
    let _ = if args.json {
        let mut line = serde_json::json!({ "type": "result" });
        if let (Some(line), Ok(serde_json::Value::Object(fields))) =
            (line.as_object_mut(), serde_json::to_value(&outcome))
        {
            line.extend(fields);
        }
        print(&format!("{line}\n"))
    } else {
        print(&outcome_text(&outcome))
    };
    Ok(ExitCode::from(match outcome.verdict {
        Verdict::Equal => 0,
        Verdict::Unsupported => 1,
        Verdict::Different => 3,
        Verdict::SourceActive => SOURCE_ACTIVE,
    }))
}

fn failed(error: impl ToString) -> migration::Error {
    migration::Error::Failed(error.to_string())
}

impl Output {
    /// Prints a notice. Write errors are ignored, so that a closed stdout does not stop the
    /// migration.
    fn show(&self, notice: &Notice<'_>) {
        match notice {
            _ if self.json => {
                let line = serde_json::to_string(notice).expect("plain data");
                let _ = print(&format!("{line}\n"));
            }
            Notice::Report(report) => self.aside(|| drop(print(&report_text(report)))),
            Notice::Rejected(rejection) => self.aside(|| drop(print(&rejection_text(rejection)))),
            Notice::Warning { message } => self.aside(|| warn(message)),
            Notice::Progress(status) => {
                let bar = self
                    .bar
                    .get_or_init(|| TransferProgress::of(Unit::Time, None, false));
                draw(bar, status);
                let mut last = self.last_line.lock();
                let is_due = last.is_none_or(|(phase, time)| {
                    phase != status.phase || time.elapsed() >= LINE_INTERVAL
                });
                if bar.is_hidden() && is_due {
                    crate::stderr::line(status_text(status));
                    *last = Some((status.phase, Instant::now()));
                }
            }
        }
    }

    /// Prints without overwriting the progress bar.
    fn aside(&self, write: impl FnOnce()) {
        match self.bar.get() {
            Some(bar) => bar.aside(write),
            None => write(),
        }
    }
}

/// Shows a bar for the phases whose length is known, and otherwise the status.
fn draw(bar: &TransferProgress, status: &Status) {
    let documents = |name| {
        let total = status.documents_total.max(status.documents);
        bar.in_phase(name, Unit::Pieces, status.documents, total);
    };
    match status.phase {
        Phase::CopyingFiles => {
            bar.in_phase(
                "copying files",
                Unit::Bytes,
                status.bytes,
                status.bytes_total,
            );
        }
        Phase::Checking => documents("checking documents"),
        Phase::Copying => documents("copying documents"),
        Phase::Verifying => documents("verifying documents"),
        _ => {
            bar.count(Unit::Time);
            bar.say(&status_text(status));
        }
    }
}

fn rejection_text(rejection: &Rejection) -> String {
    let Rejection {
        namespace,
        id,
        reason,
    } = rejection;
    match id {
        Some(id) => format!("rejected: {namespace}: _id {id}: {reason}\n"),
        None => format!("rejected: {namespace}: a document without a readable _id: {reason}\n"),
    }
}

fn status_text(status: &Status) -> String {
    let total = status.documents_total.max(status.documents);
    let percent = (status.documents * 100).checked_div(total).unwrap_or(100);
    let documents = format!(
        "{} of {} ({percent}%)",
        HumanCount(status.documents),
        counted(HumanCount(total), "document", "documents")
    );
    let lag = status.lag_seconds.unwrap_or(0);
    let changes = format!(
        "{} applied, lag {lag} s",
        counted(HumanCount(status.changes), "change", "changes")
    );
    match status.phase {
        Phase::CopyingFiles => format!(
            "copying files: {} of {}",
            HumanBytes(status.bytes),
            HumanBytes(status.bytes_total)
        ),
        Phase::StartingMongod => "starting mongod on the copy".to_owned(),
        Phase::Starting => "starting".to_owned(),
        Phase::Checking => format!("checking: {documents}"),
        Phase::Copying => format!("copying: {documents}"),
        Phase::CatchingUp => format!("catching up: {changes}"),
        Phase::Indexing => "building indexes".to_owned(),
        Phase::Following => format!("following: {changes}; ready for --cut-over"),
        Phase::Verifying => format!("verifying: {documents}"),
        Phase::Finishing => "enabling unique indexes, TTL indexes and capped limits".to_owned(),
        Phase::Retrying => "waiting for the source or the target".to_owned(),
    }
}

fn report_text(report: &Report) -> String {
    let Report {
        source,
        collections,
        views,
        indexes,
        users,
        roles,
        ..
    } = report;
    let mut text = format!(
        "source: {source}\n{}, about {}, {}, {}, {}, {}\n",
        counted(collections, "collection", "collections"),
        counted(HumanCount(report.documents), "document", "documents"),
        counted(indexes, "index", "indexes"),
        counted(views, "view", "views"),
        counted(users, "user", "users"),
        counted(roles, "role", "roles")
    );
    text += &lines("note", &report.notes);
    text += &lines("unsupported", &report.unsupported);
    if report.unsupported.is_empty() {
        text += "no unsupported features found\n";
    }
    text
}

fn outcome_text(outcome: &Outcome) -> String {
    let mut rows = vec![
        ["collection", "documents", "hash", "target"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for it in &outcome.collections {
        let target = if it.source_hash == it.target_hash {
            "equal".to_owned()
        } else {
            let documents = counted(it.target_documents, "document", "documents");
            format!("{documents}, {}", it.target_hash)
        };
        rows.push(vec![
            it.namespace.clone(),
            it.source_documents.to_string(),
            it.source_hash.clone(),
            target,
        ]);
    }
    let (label, conclusion) = match outcome.verdict {
        Verdict::Equal => (
            "",
            "cut-over complete: documents, options and indexes are equal; switch the application to the target",
        ),
        Verdict::Unsupported => (
            "unsupported",
            "cut-over failed: restart the migration with --ns-exclude or --skip-unsupported",
        ),
        Verdict::Different => (
            "difference",
            "cut-over failed: the target differs; restart the migration with --recopy DB.COLL",
        ),
        Verdict::SourceActive => (
            "write",
            "cut-over failed: the source is still being written to; stop the writes and repeat it",
        ),
    };
    let compared = if rows.len() > 1 {
        table(&rows)
    } else {
        String::new()
    };
    format!(
        "{compared}{}{}{conclusion}\n",
        lines("note", &outcome.notes),
        lines(label, &outcome.problems)
    )
}

fn lines(label: &str, texts: &[String]) -> String {
    texts
        .iter()
        .map(|text| format!("{label}: {text}\n"))
        .collect()
}
