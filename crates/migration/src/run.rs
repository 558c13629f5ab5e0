//! The main loop of a migration process. It runs the checks that precede the first write, acquires
//! the lease, and then retries from the checkpoint until a cut-over or a permanent failure.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use bson::{DateTime, Uuid, rawdoc};
use client::{Access, Password};
use state_machine::FEATURE_LEVEL_SCRIPTS;

use crate::accounts::Accounts;
use crate::change::Position;
use crate::collections::Context;
use crate::cut_over::CutOver;
use crate::data_directory::{DataDirectory, PrivateServer};
use crate::definition::Definition;
use crate::endpoints::{CopyState, Record, Scope, Source, Target};
use crate::follow::Follower;
use crate::options::Patterns;
use crate::progress::{Notice, Phase, Progress};
use crate::source::Deployment;
use crate::source::driver::Driver;
use crate::target::checkpoint::{self, Checkpoint, StoredPosition};
use crate::target::lease::{self, Lease, RENEWAL_INTERVAL, Waited};
use crate::target::pool::Pool;
use crate::target::{self, Cluster, STATE_COLLECTION};
use crate::{Error, MigrateOptions, Outcome, Report, Result, Verdict, rejections};

/// How often the whole catalog is listed, for changes that have no event.
const CATALOG_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The inputs from the command line other than the options.
pub struct Environment<'a> {
    /// The source.
    pub source: Origin<'a>,
    /// Returns the password of the given source user. Called if the connection string has none.
    pub source_password: &'a dyn Fn(&str) -> Result<Password>,
    /// The timeout for finding the source's primary, per command.
    pub patience: Duration,
    /// Returns the target's connection settings. Not called for a dry run.
    pub target: &'a dyn Fn() -> Result<Access>,
    /// Receives progress and warnings. Called from several threads.
    pub notify: &'a (dyn Fn(Notice<'_>) + Sync),
}

/// Where the data is.
#[derive(Clone, Copy)]
pub enum Origin<'a> {
    /// The connection string of a running deployment.
    Uri(&'a str),
    /// The files of a stopped server.
    Directory(DataDirectory<'a>),
}

/// Starts or resumes a migration, and returns after a cut-over; a dry run returns `None`.
///
/// If another process requested the cut-over and it fails, this process keeps following.
pub fn run(options: &MigrateOptions, environment: &Environment<'_>) -> Result<Option<Outcome>> {
    let progress = Progress::new(environment.notify);
    let selection = options.patterns(None)?.selection()?;
    match environment.source {
        Origin::Uri(uri) => {
            let driver = Driver::open(uri, environment.patience, environment.source_password)?;
            let source = Deployment::new(driver, selection, options.retry_for(), &progress)?;
            if options.dry_run {
                return dry_run(&source, options, &progress).map(|()| None);
            }
            let pool = Pool::new((environment.target)()?);
            check_distinct(&source, &pool)?;
            check_target(&pool)?;
            migrate(source, &pool, options, &progress).map(Some)
        }
        Origin::Directory(directory) => {
            // The target is checked first, because copying the files can take long.
            let access = (!options.dry_run).then(environment.target).transpose()?;
            let pool = access.map(Pool::new);
            pool.iter().try_for_each(check_target)?;
            let start = || PrivateServer::start(directory, &progress);
            let mut server = with_heartbeat([&|| progress.emit()], start)?;
            progress.enter(Phase::Starting);
            let driver = server.driver()?;
            let mut source = Deployment::new(driver, selection, options.retry_for(), &progress)?;
            source.directory = Some(server.findings.clone());
            let result = match &pool {
                None => dry_run(&source, options, &progress).map(|()| None),
                Some(pool) => migrate(source, pool, options, &progress).map(Some),
            };
            result.map_err(|error| server.explain(error))
        }
    }
}

fn migrate(
    mut source: Deployment<'_>,
    pool: &Pool,
    options: &MigrateOptions,
    progress: &Progress<'_>,
) -> Result<Outcome> {
    source.copies_scripts = pool.has_level(FEATURE_LEVEL_SCRIPTS);
    if let Some(checkpoint) = Checkpoint::load(pool)?.filter(|it| it.completed.is_none()) {
        source.selection = options.patterns(Some(&checkpoint.patterns))?.selection()?;
        check_same_source(&source, &checkpoint, pool)?;
    }
    // A cut-over can be delegated to a running migration process, but not with `--recopy`, which
    // that process would not see.
    let can_delegate = options.cut_over && options.recopy.is_empty();
    let free = match lease::wait(pool, can_delegate, progress)? {
        Waited::Free(stored) => stored,
        Waited::Answered(outcome) => return Ok(outcome),
    };
    let previous = Checkpoint::load(pool)?;
    let unfinished = previous.as_ref().filter(|it| it.completed.is_none());
    let patterns = options.patterns(unfinished.map(|it| &it.patterns))?;
    source.selection = patterns.selection()?;
    let definitions = survey(&source, Some(pool), options, progress)?;
    if let Some(obstacle) = source.obstacle.as_ref().filter(|_| !options.cut_over) {
        return Err(Error::Failed(format!(
            "{obstacle}, so it cannot be followed; stop its writes, and add --cut-over to copy and \
             verify it"
        )));
    }
    if unfinished.is_none() {
        let names: Vec<_> = definitions
            .iter()
            .map(|it| it.namespace.to_string())
            .collect();
        patterns.check_matches(&names)?;
        check_new_migration(&source, pool, previous.as_ref())?;
    }
    let start = StoredPosition::At(source.now()?.into());
    let lease = Lease::acquire(pool, &free)?;
    let checkpoint = Checkpoint {
        format: checkpoint::FORMAT,
        owner: lease.owner,
        source: source.address.clone(),
        patterns: patterns.clone(),
        position: unfinished.map_or(start, |it| it.position.clone()),
        completed: None,
    };
    let migration = Migration {
        source: &source,
        target: &Cluster::new(pool, &lease, progress),
        progress,
        options,
        patterns,
    };
    // A failed renewal is ignored here, because `Lease::check` reports it before the next write.
    let result = with_heartbeat([&|| drop(lease.renew()), &|| progress.emit()], || {
        migration.take_over(checkpoint, unfinished.is_some())?;
        migration.run()
    });
    if !matches!(result, Err(Error::Unavailable(_))) {
        // If the release fails, the lease expires.
        let _ = lease.release();
    }
    if let Err(Error::Rejected(first)) = &result {
        progress.warn(&format!(
            "the target rejected {first}; the migration has stopped, and is searching the source for other such documents"
        ));
        match check_documents(&source, options, progress) {
            Ok(()) => {}
            Err(found @ Error::Rejections(_)) => return Err(found),
            Err(error) => progress.warn(&format!("the search is incomplete: {error}")),
        }
    }
    result
}

fn dry_run(
    source: &Deployment<'_>,
    options: &MigrateOptions,
    progress: &Progress<'_>,
) -> Result<()> {
    match survey(source, None, options, progress) {
        // Check the documents even if features are unsupported, so that one run reports both.
        surveyed @ (Ok(_) | Err(Error::Unsupported)) if !options.catalog_only => {
            check_documents(source, options, progress).and(surveyed.map(drop))
        }
        surveyed => surveyed.map(drop),
    }
}

fn check_documents(
    source: &Deployment<'_>,
    options: &MigrateOptions,
    progress: &Progress<'_>,
) -> Result<()> {
    let (definitions, threads) = (source.list(&Scope::All)?, options.parallel.into());
    let find = || rejections::find(source, &definitions, progress, threads);
    match with_heartbeat([&|| progress.emit()], find)? {
        0 => Ok(()),
        count => Err(Error::Rejections(count)),
    }
}

struct Migration<'a> {
    source: &'a Deployment<'a>,
    target: &'a Cluster<'a>,
    progress: &'a Progress<'a>,
    options: &'a MigrateOptions,
    patterns: Patterns,
}

impl Migration<'_> {
    fn take_over(&self, mut checkpoint: Checkpoint, is_resumed: bool) -> Result<()> {
        let pool = self.target.pool;
        if !is_resumed {
            checkpoint::remove_records(pool)?;
            return checkpoint.save(pool);
        }
        let mut has_copies = false;
        for (namespace, record) in self.target.records()? {
            let name = namespace.to_string();
            if !self.source.is_selected(&namespace)
                || self.options.recopy.iter().any(|it| it.matches(&name))
            {
                let state = CopyState::Invalid;
                self.target
                    .save_record(&namespace, Some(&Record { state, ..record }))?;
            } else {
                has_copies |= record.state != CopyState::Invalid;
            }
        }
        if has_copies {
            self.progress
                .warn("resuming from the checkpoint on the target");
        } else {
            checkpoint.position = StoredPosition::At(self.source.now()?.into());
        }
        checkpoint.save(pool)
    }

    fn run(&self) -> Result<Outcome> {
        let patience = self.options.retry_for();
        let mut failing_since = None;
        loop {
            let before = self.progress.status();
            let mut has_followed = false;
            let error = match self.attempt(&mut has_followed) {
                Ok(Some(outcome)) if outcome.verdict == Verdict::Equal || self.options.cut_over => {
                    return Ok(outcome);
                }
                Ok(outcome) => {
                    let first = outcome.and_then(|it| it.problems.into_iter().next());
                    let first = first.as_deref().unwrap_or("its process was interrupted");
                    self.progress
                        .warn(&format!("the cut-over failed ({first}); still following"));
                    failing_since = None;
                    continue;
                }
                Err(error @ (Error::Unavailable(_) | Error::CursorLost(_))) => error,
                Err(error) => return Err(error),
            };
            if has_followed || self.progress.status().documents > before.documents {
                failing_since = None;
            }
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= patience {
                return Err(Error::Unavailable(format!(
                    "{error}; run the same command again to resume"
                )));
            }
            self.progress.warn(&format!("{error}; retrying"));
            self.progress.enter(Phase::Retrying);
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Copies, follows and cuts over, starting from the checkpoint. Returns `None` if the process
    /// that requested the cut-over no longer waits for it.
    fn attempt(&self, has_followed: &mut bool) -> Result<Option<Outcome>> {
        let (lease, options) = (self.target.lease, self.options);
        let context = Context {
            source: self.source,
            target: self.target,
            progress: self.progress,
            threads: options.parallel.into(),
        };
        let mut follower = Follower::start(context)?;
        let mut listed = Instant::now();
        while !options.cut_over && lease.request().is_none() {
            if listed.elapsed() >= CATALOG_INTERVAL {
                follower.recheck_catalog();
                listed = Instant::now();
            }
            lease.check()?;
            follower.step()?;
            *has_followed = true;
        }
        let cut_over = CutOver {
            context,
            source: self.source,
            target: self.target,
            options,
        };
        let request = lease.request();
        let mut outcome = cut_over.run(&mut follower)?;
        outcome.notes.extend(self.patterns.note());
        if options.cut_over {
            self.conclude(&outcome, lease.request())?;
        } else if request.is_some() && request == lease.request() {
            self.conclude(&outcome, request)?;
        } else {
            return Ok(None);
        }
        Ok(Some(outcome))
    }

    fn conclude(&self, outcome: &Outcome, request: Option<Uuid>) -> Result<()> {
        let (pool, lease) = (self.target.pool, self.target.lease);
        if outcome.verdict == Verdict::Equal {
            lease.check()?;
            let mut checkpoint = Checkpoint::load(pool)?.ok_or(Error::Superseded)?;
            checkpoint.completed = Some(DateTime::now());
            checkpoint.save(pool)?;
        }
        let answered = request.map_or(Ok(()), |request| lease.answer(request, outcome));
        if outcome.verdict == Verdict::Equal {
            // The migration is complete, so a failure here must not start another attempt. The next
            // migration removes leftover records.
            let _ = checkpoint::remove_records(pool);
            return Ok(());
        }
        answered
    }
}

/// Runs each task once per `RENEWAL_INTERVAL` while `work` runs. A task can block, so each has its
/// own thread.
fn with_heartbeat<T, const N: usize>(
    tasks: [&(dyn Fn() + Sync); N],
    work: impl FnOnce() -> T,
) -> T {
    std::thread::scope(|scope| {
        let _running = tasks.map(|task| {
            let (running, stopped) = mpsc::channel::<()>();
            scope.spawn(move || {
                while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    task();
                }
            });
            running
        });
        work()
    })
}

fn survey(
    source: &Deployment<'_>,
    target: Option<&Pool>,
    options: &MigrateOptions,
    progress: &Progress<'_>,
) -> Result<Vec<Definition>> {
    let definitions = source.list(&Scope::All)?;
    // The report's reads use the source's default read concern. If that is `majority`, they could
    // block indefinitely, whereas this wait is bounded.
    source.await_majority()?;
    let mut report = Report::new(source, &definitions, &Accounts::read(source, target)?)?;
    report.notes.extend(source.omissions()?);
    progress.report(&report);
    if !report.unsupported.is_empty() && !options.skip_unsupported {
        return Err(Error::Unsupported);
    }
    // Open a change stream now, to detect a missing privilege before anything is written.
    source.watch(&Position::At(source.now()?))?.poll()?;
    Ok(definitions)
}

/// This and [`check_target`] keep a mistyped command from writing to the source.
fn check_distinct(source: &Deployment<'_>, pool: &Pool) -> Result<()> {
    let hello = pool.run("admin", &rawdoc! { "hello": 1 })?;
    let process = hello
        .get_document("topologyVersion")
        .and_then(|it| it.get_object_id("processId"));
    if source.process.is_some() && process.ok() == source.process {
        return Err(Error::Failed(
            "--from and --uri are the same deployment".to_owned(),
        ));
    }
    Ok(())
}

fn check_target(pool: &Pool) -> Result<()> {
    if pool
        .run("admin", &rawdoc! { "buildInfo": 1 })?
        .get_str("cstoreVersion")
        .is_err()
    {
        let advice = "the target is not a Collection Store cluster; --from is the source and --uri the target";
        return Err(Error::Failed(advice.to_owned()));
    }
    Ok(())
}

fn check_same_source(source: &Deployment<'_>, checkpoint: &Checkpoint, pool: &Pool) -> Result<()> {
    let (now, before) = (&source.address, &checkpoint.source);
    if now.replica_set == before.replica_set {
        if now.hosts.iter().any(|host| before.hosts.contains(host)) {
            return Ok(());
        }
        // Fall back to comparing collection UUIDs, because hosts can be replaced, and a mongos or a
        // standalone server lists no hosts.
        let records = checkpoint::records(pool)?;
        let uuids: Vec<_> = records
            .iter()
            .filter_map(|(_, it)| it.identity.uuid.as_ref())
            .collect();
        let is_known = |it: &Definition| {
            it.identity
                .uuid
                .as_ref()
                .is_some_and(|it| uuids.contains(&it))
        };
        if uuids.is_empty() || source.list(&Scope::All)?.iter().any(is_known) {
            return Ok(());
        }
    }
    Err(Error::Failed(format!(
        "the target has an unfinished migration from another source; to abandon it, drop its \
         collections and admin.{STATE_COLLECTION} on the target"
    )))
}

fn check_new_migration(
    source: &Deployment<'_>,
    pool: &Pool,
    previous: Option<&Checkpoint>,
) -> Result<()> {
    let mut occupied = Vec::new();
    for namespace in target::namespaces(pool)? {
        if source.is_selected(&namespace) && target::is_occupied(pool, &namespace)? {
            occupied.push(namespace.to_string());
        }
    }
    if occupied.is_empty() {
        return Ok(());
    }
    let completed = previous.and_then(|it| it.completed?.try_to_rfc3339_string().ok());
    let history =
        completed.map(|time| format!(" (a migration to it was completed and verified at {time})"));
    Err(Error::Failed(format!(
        "the target already has data in {:.500}{}; nothing was changed. Drop it, or use --ns-exclude",
        occupied.join(", "),
        history.unwrap_or_default()
    )))
}
