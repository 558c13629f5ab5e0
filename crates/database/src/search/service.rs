//! Connects the search indexes to the node, and runs their background work.

use std::sync::Arc;
use std::time::Duration;

use bson::RawDocument;
use document::DocumentError;
use node::{HistoryError, Node, Notices, Part};
use platform::{Disk, IdleCores};
use query::{
    AggregateRequest, Interrupt, QueryError, SearchIndexStatus, SearchKind, SearchOutput,
    SearchProvider, SearchRequest,
};
pub use search::check_definition;
use search::{Admission, Awaited, Directory, HistoryLost, Host, Progress, Records, SearchIndexes};
use state_machine::limits::STACK_BYTES;
use state_machine::{Namespace, ReadableState};
use tokio::sync::Notify;

use crate::runtime::{Runtime, ask};
use crate::{Config, Database, OperationContext};

/// The bounds of the background task's exponential backoff while it has no work. Searches do not
/// wait for that task.
const IDLE_MIN: Duration = Duration::from_millis(2);
const IDLE_MAX: Duration = Duration::from_millis(64);
/// How often a member without search indexes checks whether one has been created.
const UNUSED_PERIOD: Duration = Duration::from_secs(1);
const HISTORY_READ_BYTES: usize = 256 << 10;
const PAUSE: Duration = Duration::from_micros(20);

pub(crate) struct SearchService {
    indexes: Arc<SearchIndexes>,
    /// Wakes the background task from its sleep.
    wake: Notify,
}

impl SearchService {
    pub fn new(
        disk: impl Disk,
        node: &Node,
        config: &Config,
        notices: &Notices,
        runtime: &Runtime,
    ) -> Self {
        let (clock, started) = (runtime.clone(), runtime.now());
        let member = Member {
            elapsed: Box::new(move || clock.since(started)),
            cores: runtime
                .workers()
                .map(|_| IdleCores::of_machine(STACK_BYTES)),
            node: node.clone(),
            notices: notices.clone(),
        };
        let directory = Directory::new(disk, config.search_dir.clone(), node::protected_space);
        let indexes = SearchIndexes::new(member, directory, config.search_memory_bytes)
            .with_member_memory(config.memory.bytes());
        SearchService {
            indexes: Arc::new(indexes),
            wake: Notify::new(),
        }
    }

    pub fn cache_bytes(&self) -> u64 {
        self.indexes.cache_bytes()
    }

    pub fn statuses(&self) -> Vec<SearchIndexStatus> {
        let statuses = self.indexes.statuses();
        // Wake the background task, so that a client that polls for a new index does not have to
        // wait for the task's next wake-up.
        if !statuses.is_empty() {
            self.wake.notify_one();
        }
        statuses
    }
}

impl SearchProvider for SearchService {
    fn check(&self, kind: SearchKind, specification: &RawDocument) -> Result<(), DocumentError> {
        search::check_query(kind, specification)
    }

    fn search(
        &self,
        state: &Arc<dyn ReadableState>,
        namespace: &Namespace,
        request: &SearchRequest,
        interrupt: &Interrupt,
    ) -> Result<SearchOutput, QueryError> {
        self.indexes.search(state, namespace, request, interrupt)
    }
}

/// Waits, without a thread, while a pipeline would only join others that wait for the build of a
/// search index. Keep the result until the first batch is computed.
///
/// An interrupted operation passes, to fail in its search. So does a transaction, whose snapshot may
/// have another index.
pub async fn admit(
    context: &OperationContext<'_>,
    request: &AggregateRequest,
) -> impl Send + use<> {
    let (indexes, runtime) = (&context.database.search.indexes, &context.database.runtime);
    let mut pause = IDLE_MIN;
    loop {
        let mut awaited = Awaited::default();
        indexes.find_awaited(&request.namespace, &request.pipeline, &mut awaited);
        if awaited.is_empty() || context.transaction.is_some() {
            return None;
        }
        runtime.blocking(true, || indexes.exclude_served(&mut awaited));
        loop {
            match indexes.admit(&awaited) {
                Admission::Granted(places) => return Some(places),
                _ if context.caller.is_killed() || context.is_out_of_time() => return None,
                Admission::Outdated => break,
                Admission::Deferred => runtime.sleep(pause).await,
            }
            pause = IDLE_MAX.min(pause * 2);
        }
    }
}

/// Runs the background indexing. Dropping the future waits for the current step, so that the data
/// directory can be reopened at once.
pub(crate) async fn run(database: Arc<Database>) {
    let (service, runtime) = (&database.search, &database.runtime);
    let indexes = CloseOnDrop(service.indexes.clone());
    let mut idle = IDLE_MIN;
    loop {
        let pause = if !database.node.status().caught_up {
            IDLE_MAX
        } else if indexes.0.is_unused() {
            UNUSED_PERIOD
        } else {
            let indexes = indexes.0.clone();
            let step =
                ask(|done| runtime.spawn_low_priority(Box::new(move || done(indexes.step()))));
            match step.await {
                Some(Ok(Progress::Worked)) => {
                    idle = IDLE_MIN;
                    continue;
                }
                Some(Ok(Progress::Idle)) => {
                    idle = IDLE_MAX.min(idle * 2);
                    idle
                }
                // The engine has reported a storage fault to the node, which stops.
                Some(Err(_)) | None => UNUSED_PERIOD,
            }
        };
        runtime.timeout(pause, service.wake.notified()).await.ok();
    }
}

struct CloseOnDrop(Arc<SearchIndexes>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

struct Member {
    elapsed: Box<dyn Fn() -> Duration + Send + Sync>,
    /// `None` if the executor lends no threads.
    cores: Option<IdleCores>,
    node: Node,
    notices: Notices,
}

impl Host for Member {
    fn snapshot(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.node.reader().snapshot())
    }

    fn changes_after(&self, index: u64) -> Result<Records, HistoryLost> {
        match self.node.changes_after(index, HISTORY_READ_BYTES) {
            Ok(batch) => Ok(Records {
                records: batch.records,
                until: batch.until,
            }),
            Err(HistoryError::Lost { since }) => Err(HistoryLost { since }),
            // The indexes wait as for a history that lags, and keep their backlogs.
            Err(HistoryError::OutOfDescriptors) => Ok(Records {
                records: Vec::new(),
                until: index,
            }),
        }
    }

    fn now(&self) -> Duration {
        (self.elapsed)()
    }

    fn repeat_on_idle_cores(&self, work: &(dyn Fn() -> bool + Sync)) {
        match &self.cores {
            Some(cores) => cores.repeat(work),
            None => while work() {},
        }
    }

    fn pause(&self) {
        std::thread::sleep(PAUSE);
    }

    fn inform(&self, message: String) {
        self.notices.say(Part::Storage, message);
    }

    fn warn(&self, message: String) {
        self.notices.warn(Part::Storage, message);
    }
}
