//! The registry of running commands, for `currentOp` and `killOp`. A connection runs one command at
//! a time, so each connection has one reusable slot. Registering a command costs a rarely contended
//! lock and a copy of the command's first KiB.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bson::Document;
use database::cursors::Control;
use database::{Caller, ClientId, Runtime};
use parking_lot::Mutex;
use query::{Interrupt, Owner, PlanSummary};
use query_language::interruption::Requester;
use writes::WriteOutcome;

use super::excerpt::Excerpt;
use super::work_totals::WorkTotals;
use crate::command_entry::{Access, Class, Entry};
use crate::request::Request;
use crate::security::{Identity, Login};

/// One connection's slot in the registry.
#[derive(Debug)]
pub(crate) struct Operation {
    pub connection: i64,
    pub identity: Identity,
    /// `client.application.name` of the handshake.
    pub app_name: Mutex<Option<String>>,
    state: Mutex<State>,
    /// The connection's own control block, which commands that open no cursor use. A control block
    /// (`Control`) interrupts an operation, and records its plan and the work it has done.
    own: Arc<Control>,
}

#[derive(Debug)]
struct State {
    /// The operation id. `None` between commands, when the other fields describe the previous
    /// command.
    id: Option<i32>,
    name: &'static str,
    class: Class,
    access: Access,
    began: Instant,
    namespace: String,
    /// The command's session id; empty if it has no session.
    session: Vec<u8>,
    /// The `txnNumber` of the transaction that the command belongs to or ends.
    transaction: Option<i64>,
    excerpt: Excerpt,
    /// The control block that interrupts the command; `None` until the command starts interruptible
    /// work.
    control: Option<Arc<Control>>,
    killed: bool,
    /// The command has no effect besides its reply, so it is killed if its client disconnects.
    is_read: bool,
    deadline: Option<Instant>,
    /// Some of the command's work was interrupted before completion.
    cut_short: bool,
    progress: Option<Progress>,
    /// The work counters, summed over all commands of this connection.
    totals: WorkTotals,
}

/// The progress of a command whose total work is known.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Progress {
    pub done: u64,
    pub total: u64,
    /// The time and the value of `done` at the first progress report. That value may be above zero,
    /// because a command can join work that is already in progress.
    first: (Instant, u64),
}

impl Progress {
    /// The estimated time to completion, extrapolated from the rate since the first report.
    pub fn seconds_remaining(&self) -> Option<u128> {
        let (since, before) = self.first;
        let left = u128::from(self.total.saturating_sub(self.done));
        let ms = (since.elapsed().as_millis() * left).checked_div((self.done - before).into())?;
        Some(ms.div_ceil(1000))
    }
}

impl State {
    fn must_end(&self) -> bool {
        let is_late = self
            .deadline
            .is_some_and(|deadline| Instant::now() >= deadline);
        let control = self.control.as_ref();
        self.killed || is_late || control.is_some_and(|control| control.reason().is_some())
    }
}

impl Requester for Operation {
    fn has_given_up(&self) -> bool {
        database::hand_off::checkpoint();
        let mut state = self.state.lock();
        state.cut_short |= state.must_end();
        state.cut_short
    }
}

impl Caller for Operation {
    fn client_id(&self) -> ClientId {
        self.identity.client_id()
    }

    /// Whether `killOp` has targeted the command.
    fn is_killed(&self) -> bool {
        self.state.lock().killed
    }

    fn is_cut_short(&self) -> bool {
        self.state.lock().cut_short
    }

    fn set_progress(&self, done: u64, total: u64) {
        let progress = &mut self.state.lock().progress;
        // If `done` has decreased, work on the next index has begun, so restart the estimate.
        let continued = progress.filter(|it| it.done <= done);
        let first = continued.map_or_else(|| (Instant::now(), done), |it| it.first);
        *progress = Some(Progress { done, total, first });
    }

    fn interrupt(&self, time_left: Option<Duration>) -> Interrupt {
        self.control_within(time_left).interrupt()
    }
}

/// Marks a command as running until it is dropped.
pub(crate) struct OperationGuard<'a>(&'a Operation);

impl Drop for OperationGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.id = None;
        if let Some(control) = state.control.take() {
            let name = state.name;
            state.totals.add_searches(name, &control);
        }
    }
}

/// The reported state of a connection.
pub(crate) struct Report {
    pub connection: i64,
    pub peer: SocketAddr,
    pub owner: Option<Arc<Login>>,
    /// `None` if the connection is idle.
    pub command: Option<CommandReport>,
}

/// The reported state of a running command.
pub(crate) struct CommandReport {
    pub id: i32,
    pub name: &'static str,
    pub class: Class,
    pub namespace: String,
    /// The command's session id; empty if it has no session.
    pub session: Vec<u8>,
    /// The `txnNumber` of the command's transaction.
    pub transaction: Option<i64>,
    pub command: Document,
    pub running: Duration,
    pub plan: Option<PlanSummary>,
    pub progress: Option<Progress>,
    pub killed: bool,
    /// The command is waiting for new data, as a tailable cursor does.
    pub waits: bool,
}

impl Operation {
    fn new(connection: i64, identity: Identity, runtime: Runtime) -> Self {
        Operation {
            connection,
            identity,
            app_name: Mutex::default(),
            state: Mutex::new(State {
                id: None,
                name: "",
                class: Class::Other,
                access: Access::Free,
                began: Instant::now(),
                namespace: String::new(),
                session: Vec::new(),
                transaction: None,
                excerpt: Excerpt::default(),
                control: None,
                killed: false,
                is_read: false,
                deadline: None,
                cut_short: false,
                progress: None,
                totals: WorkTotals::default(),
            }),
            own: Control::new(runtime),
        }
    }

    /// Registers the start of a command.
    pub(crate) fn begin(
        &self,
        id: i32,
        command: &Entry,
        request: &Request<'_>,
    ) -> OperationGuard<'_> {
        let mut state = self.state.lock();
        state.id = Some(id);
        (state.name, state.class, state.access) = (command.name, command.class, command.access);
        state.began = Instant::now();
        state.namespace.clear();
        request.write_namespace(&mut state.namespace);
        let options = &request.options;
        state.session.clear();
        state.session.extend(options.lsid.unwrap_or_default());
        let number = options.txn_number;
        state.transaction = number.filter(|_| options.is_in_transaction());
        state.excerpt.take(request, command.has_secrets);
        state.control = None;
        state.killed = false;
        state.is_read = command.is_query(request);
        let limit = request.options.max_time_ms.map(Duration::from_millis);
        state.deadline = limit.and_then(|limit| state.began.checked_add(limit));
        state.cut_short = false;
        state.progress = None;
        state.totals.command_mut(command.name).total += 1;
        OperationGuard(self)
    }

    /// Counts the running command as failed.
    pub(crate) fn count_failure(&self) {
        let mut state = self.state.lock();
        let name = state.name;
        state.totals.command_mut(name).failed += 1;
    }

    /// Counts the documents that the running command has written.
    pub(crate) fn count_writes(&self, outcome: &WriteOutcome) {
        self.state.lock().totals.add_writes(outcome);
    }

    /// Attaches `control` to the running command, and kills it if the command was already killed.
    pub(crate) fn runs_under(&self, control: &Arc<Control>) {
        let mut state = self.state.lock();
        if state.killed {
            control.kill();
        }
        state.control = Some(control.clone());
    }

    /// The command's control block, if one is attached.
    pub(crate) fn control(&self) -> Option<Arc<Control>> {
        self.state.lock().control.clone()
    }

    /// How long the command has waited for new data, as a tailable cursor does.
    pub(crate) fn waited(&self) -> Duration {
        let state = self.state.lock();
        state
            .control
            .as_ref()
            .map(|control| control.waited())
            .unwrap_or_default()
    }

    /// The command's control block. If none is attached yet, attaches the connection's own block,
    /// with `time_left` as its time limit.
    pub(crate) fn control_within(&self, time_left: Option<Duration>) -> Arc<Control> {
        let mut state = self.state.lock();
        if let Some(control) = &state.control {
            return control.clone();
        }
        self.own.serve_anew();
        self.own.limit(time_left);
        if state.killed {
            self.own.kill();
        }
        state.control = Some(self.own.clone());
        self.own.clone()
    }

    fn report(&self) -> Report {
        let state = self.state.lock();
        let command = state.id.map(|id| CommandReport {
            id,
            name: state.name,
            class: state.class,
            namespace: state.namespace.clone(),
            session: state.session.clone(),
            transaction: state.transaction,
            command: state.excerpt.document(),
            running: state.began.elapsed(),
            plan: state.control.as_ref().and_then(|control| control.plan()),
            progress: state.progress,
            killed: state.killed,
            waits: state
                .control
                .as_ref()
                .is_some_and(|control| control.waits()),
        });
        Report {
            connection: self.connection,
            peer: self.identity.peer,
            owner: self.identity.login(),
            command,
        }
    }

    /// The transaction of the running command, and the command's elapsed time.
    fn transaction_under_way(&self) -> Option<(TransactionName, Duration)> {
        let state = self.state.lock();
        state.id?;
        let name = (state.session.clone(), state.transaction?);
        Some((name, state.began.elapsed()))
    }

    /// Interrupts the running command if it has this id. Returns the interrupted command's
    /// transaction, if any.
    fn kill(&self, id: i32) -> Option<TransactionName> {
        let mut state = self.state.lock();
        if state.id != Some(id) {
            return None;
        }
        state.killed = true;
        if let Some(control) = &state.control {
            control.kill();
        }
        Some((state.session.clone(), state.transaction?))
    }
}

/// Identifies a transaction by its session id and `txnNumber`.
pub(crate) type TransactionName = (Vec<u8>, i64);

/// Counts of running commands, by type of data access.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ActiveCommands {
    pub readers: usize,
    pub writers: usize,
    pub others: usize,
}

/// The slots of all connections.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    places: Mutex<BTreeMap<i64, Arc<Operation>>>,
    /// The summed work counters of closed connections. Lock this before `places`, so that a report
    /// counts a closing connection exactly once.
    closed: Mutex<WorkTotals>,
    issued: AtomicU64,
}

impl Operations {
    /// Registers a new connection.
    pub(crate) fn open(
        &self,
        connection: i64,
        identity: Identity,
        runtime: Runtime,
    ) -> Arc<Operation> {
        let operation = Arc::new(Operation::new(connection, identity, runtime));
        self.places.lock().insert(connection, operation.clone());
        operation
    }

    /// Unregisters a closed connection.
    pub(crate) fn close(&self, connection: i64) {
        let mut closed = self.closed.lock();
        let operation = self.places.lock().remove(&connection);
        if let Some(operation) = operation {
            closed.add(&operation.state.lock().totals);
        }
    }

    /// The work counters, summed over all connections since the process started.
    pub(crate) fn totals(&self) -> WorkTotals {
        let (mut totals, open) = {
            let closed = self.closed.lock();
            (closed.clone(), self.all())
        };
        for operation in open {
            totals.add(&operation.state.lock().totals);
        }
        totals
    }

    /// The next operation id. Starts at 1, and wraps to 1 after `i32::MAX`.
    pub(crate) fn next_id(&self) -> i32 {
        const IDS: u64 = i32::MAX as u64;
        (self.issued.fetch_add(1, Ordering::Relaxed) % IDS) as i32 + 1
    }

    /// The state of every connection, oldest first.
    pub(crate) fn reports(&self) -> Vec<Report> {
        self.all().iter().map(|place| place.report()).collect()
    }

    /// Counts the running commands, except those that wait for change stream events.
    pub(crate) fn active(&self) -> ActiveCommands {
        let mut active = ActiveCommands::default();
        for place in self.all() {
            let state = place.state.lock();
            let waits = |control: &Arc<Control>| control.waits();
            if state.id.is_none() || state.control.as_ref().is_some_and(waits) {
                continue;
            }
            *match (state.class, state.access) {
                (Class::GetMore, _) | (_, Access::Read) => &mut active.readers,
                (_, Access::Write) => &mut active.writers,
                _ => &mut active.others,
            } += 1;
        }
        active
    }

    /// The user who runs the command with this id; `Some(None)` if its connection is
    /// unauthenticated, and `None` if no such command is running.
    pub(crate) fn owner_of(&self, id: i32) -> Option<Option<Arc<Login>>> {
        let places = self.all();
        let place = places
            .iter()
            .find(|place| place.state.lock().id == Some(id));
        place.map(|place| place.identity.login())
    }

    /// Interrupts the command with this id at its next interrupt check, if it is still running.
    /// Returns the command's transaction, if any.
    pub(crate) fn kill(&self, id: i32) -> Option<TransactionName> {
        self.all().iter().find_map(|place| place.kill(id))
    }

    /// Interrupts reads that have run for at least `age` and whose connection `is_closed`. Writes
    /// run to completion: a client may send one and disconnect on purpose.
    pub(crate) fn kill_abandoned_reads(&self, age: Duration, is_closed: impl Fn(i64) -> bool) {
        for operation in self.all() {
            let state = operation.state.lock();
            let id = state
                .id
                .filter(|_| state.is_read && state.began.elapsed() >= age);
            drop(state);
            if let Some(id) = id.filter(|_| is_closed(operation.connection)) {
                operation.kill(id);
            }
        }
    }

    /// The transactions that are running a command, with that command's elapsed time.
    pub(crate) fn transactions_under_way(&self) -> HashMap<TransactionName, Duration> {
        let places = self.all();
        let under_way = places.iter().filter_map(|it| it.transaction_under_way());
        under_way.collect()
    }

    fn all(&self) -> Vec<Arc<Operation>> {
        self.places.lock().values().cloned().collect()
    }
}
