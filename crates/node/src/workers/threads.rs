//! The node's threads: each sleeps on its worker's inbox and lets the worker work it off.
//!
//! The only place that knows threads exist. A storage fault on any of them ends all of them.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use platform::{Clock, Disk};
use state_machine::limits::STACK_BYTES;

use crate::error::Fault;
use crate::events::{Event, StoragePart, end_worker};
use crate::startup::parts::Workers;
use crate::workers::apply_worker::ApplySide;
use crate::workers::core_worker::CoreWorker;
use crate::workers::log_worker::FullDiskReporter;
use crate::workers::mailbox::Mailbox;
use crate::workers::prefetch::{self, LookAhead, Prefetcher};

/// How many times as long as it took the rest after a step of the segments' allocator is.
const SEGMENTS_REST_RATIO: u32 = 4;
/// The longest such rest.
const SEGMENTS_REST_MAX: Duration = Duration::from_millis(50);

/// Runs the core until the node ends.
fn run_core<C: Clock>(mut worker: CoreWorker<C>) {
    let inbox = worker.inboxes.core.clone();
    let mut events = Vec::new();
    worker.begin();
    loop {
        let rest = worker.rest();
        inbox.drain_patiently(&mut events, Some(rest.time), rest.until_more);
        if !worker.wake(&mut events) {
            return;
        }
    }
}

/// Starts a thread that feeds `work` what its inbox holds until it is closed; a fault is told to
/// the core.
fn spawn_worker<T: Send + 'static>(
    name: &str,
    inbox: Arc<Mailbox<T>>,
    core: Arc<Mailbox<Event>>,
    mut work: impl FnMut(&mut Vec<T>) -> Result<(), Fault> + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            let mut items = Vec::new();
            while inbox.drain(&mut items, None) {
                if let Err(fault) = work(&mut items) {
                    end_worker(&inbox, &core, fault);
                    return;
                }
            }
        })
}

/// The apply thread: works its inbox off, then flushes, so that the next start has nothing to
/// replay.
fn spawn_apply<D: Disk>(mut side: ApplySide<D>) -> std::io::Result<JoinHandle<()>> {
    std::thread::Builder::new()
        .name("apply".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(move || {
            let inbox = side.inbox.clone();
            let mut items = Vec::new();
            let mut is_healthy = true;
            while is_healthy && inbox.drain(&mut items, None) {
                is_healthy = side.work(&mut items);
            }
            if is_healthy {
                side.finish();
            }
            // Clones of the node keep the engine alive after the directory lock is released.
            side.worker.engine.close();
        })
}

/// Starts the threads of a node.
pub(crate) fn spawn<D: Disk, C: Clock>(
    workers: Workers<D, C>,
) -> std::io::Result<Vec<JoinHandle<()>>> {
    let Workers {
        core,
        mut log,
        mut apply,
        mut background,
        archiver,
    } = workers;
    let inboxes = core.inboxes.clone();
    let core_inbox = inboxes.core.clone();
    let allocator = log.log.background_allocator();
    let segments = inboxes.segments.clone();
    let resting = inboxes.segments.clone();
    let mut segments_report = FullDiskReporter::new(StoragePart::Segments, &inboxes.core);
    let prefetcher = Arc::new(Prefetcher::new(core.gauges.clone()));
    apply.worker.look_ahead = Some(LookAhead::new(prefetcher.clone()));
    let reader = apply.worker.reader.clone();
    let mut threads = vec![
        spawn_worker("log", inboxes.log, core_inbox.clone(), move |work| {
            log.round_beside(work, &segments)
        })?,
        spawn_worker(
            "segments",
            inboxes.segments.clone(),
            core_inbox.clone(),
            move |work| {
                work.clear();
                let mut began = Instant::now();
                // While the disk is full it is asked to again.
                while segments_report.checked(allocator.step())? == Some(true)
                    && !resting.is_closed()
                {
                    // The log's syncs go between; should the log need a segment sooner, it makes it
                    // itself.
                    let rest = began.elapsed() * SEGMENTS_REST_RATIO;
                    resting.rest(rest.min(SEGMENTS_REST_MAX));
                    began = Instant::now();
                }
                Ok(())
            },
        )?,
        spawn_apply(apply)?,
        spawn_worker("background", inboxes.background, core_inbox, move |work| {
            background.round(work)
        })?,
    ];
    for number in 0..prefetch::HELPERS {
        let (prefetcher, reader) = (prefetcher.clone(), reader.clone());
        let builder = std::thread::Builder::new()
            .name(format!("prefetch-{number}"))
            .stack_size(STACK_BYTES);
        threads.push(builder.spawn(move || prefetcher.help(&reader))?);
    }
    if let Some(archiver) = archiver {
        let builder = std::thread::Builder::new().name("archive".to_owned());
        threads.push(builder.spawn(move || archiver.run())?);
    }
    let builder = std::thread::Builder::new().name("core".to_owned());
    threads.push(builder.spawn(move || run_core(core))?);
    Ok(threads)
}
