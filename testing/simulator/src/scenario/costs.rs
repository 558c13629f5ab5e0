//! A run that checks what writes cost, in counts rather than times. It has no faults.
//!
//! Some clients run a few large operations, while the others run small ones on the same documents until
//! the large ones are done. Operations are preempted inside their evaluations, so that others commit
//! meanwhile. `ledger` has the limits.

mod generator;
mod ledger;
mod operations;
mod shape;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bson::rawdoc;
use consensus::{EntryKind, Envelope, LogIndex, Message};
use database::Database;
use node::MemoryBudget;
use parking_lot::Mutex;
use state_machine::{FEATURE_LEVEL_LARGE_COMMITS, FEATURE_LEVEL_RESULTS, SessionStamp, Snapshot};

use self::generator::{Generator, Operation};
use self::ledger::Ledger;
use self::operations::{Execution, namespace};
use self::shape::{HOT_DOCUMENTS, Shape};
use super::{PROGRESS_MAX, REST_MAX, compare, form, is_at_rest, nothing};
use crate::faults::{Plan, leader};
use crate::view::{CheckResult, Checker, WorldView};
use crate::workload::find;
use crate::world::World;
use crate::{Random, preemption};

/// The smallest budget that a member accepts.
const MEMORY_BUDGET_BYTES: u64 = 128 << 20;
/// What all operations may hold together under that budget.
const HELD_BYTES_MAX: u64 = 128 << 20;
/// The limit of pending writes under that budget, 32 MiB, and the entries that may exceed it in a turn.
const PENDING_BYTES_MAX: u64 = 64 << 20;
/// One run in this many rewrites more than the budget at once. Such a run takes several seconds.
const OVERSIZED_PERIOD: u64 = 64;
const OVERSIZED_GROUPS: i64 = 12;
const OVERSIZED_GROUP_BYTES: usize = 14 << 20;

/// One run in this many has the oldest feature level at which the leader evaluates writes.
const HELD_PERIOD: u64 = 4;

/// Some clients pause between operations, so that there are moments without an open transaction.
const REST_MICROS_MAX: u64 = 4_000;

/// Shrinks the cluster, because the cost of a write does not depend on it.
pub(super) fn adapt(plan: &mut Plan, seed: u64) {
    plan.members = if is_oversized(seed) { 1 } else { 2 };
    (plan.witnesses, plan.non_voters) = (0, 0);
    let is_held = seed % HELD_PERIOD == 1;
    (plan.feature_levels).fill(if is_held {
        FEATURE_LEVEL_RESULTS
    } else {
        node::FEATURE_LEVEL
    });
    plan.priorities.fill(1);
    plan.settings.memtable_bytes = 64 << 20;
    plan.settings.log_segment_bytes = 4 << 20;
    plan.settings.log_retained_entries = 10_000;
    plan.settings.has_production_engine = true;
}

fn is_oversized(seed: u64) -> bool {
    seed % OVERSIZED_PERIOD == 7
}

/// Adds up the entries that the leader sends, each once.
struct LogSize {
    last: LogIndex,
    bytes: Arc<AtomicU64>,
}

impl Checker for LogSize {
    fn stepped(&mut self, _: &WorldView<'_>, _: usize) -> CheckResult {
        Ok(())
    }

    fn sent(&mut self, envelope: &Envelope) -> CheckResult {
        if let Message::AppendRequest { entries, .. } = &envelope.message {
            for entry in entries {
                if let (true, EntryKind::Command(payload)) = (entry.index > self.last, &entry.kind)
                {
                    self.last = entry.index;
                    (self.bytes).fetch_add(payload.len() as u64, Ordering::Relaxed);
                }
            }
        }
        Ok(())
    }
}

pub(super) fn stages(
    world: &mut World,
    plan: &Plan,
    seed: u64,
    random: &mut Random,
) -> CheckResult {
    let log_bytes = Arc::new(AtomicU64::new(0));
    world.memory = MemoryBudget::new(MEMORY_BUDGET_BYTES);
    world.commit_parts_shift = random.index(2);
    world.checkers.push(Box::new(LogSize {
        last: LogIndex(0),
        bytes: log_bytes.clone(),
    }));
    form(world, plan.clone())?;
    world.run(world.now + REST_MAX, is_at_rest, nothing)?;
    let at = leader(world).ok_or("there is no leader")?;
    let mut shape = Shape::draw(random);
    if is_oversized(seed) {
        shape = shape.enlarge(OVERSIZED_GROUPS, OVERSIZED_GROUP_BYTES);
    }
    world.trace.say(world.now, || format!("{shape:?}"));
    let created = world.spawn(at, |database| operations::create(database, shape.clone()));
    let mut created = created.expect("the leader runs");
    world.run(world.now + PROGRESS_MAX, |_| !created.is_empty(), nothing)?;
    let created = created.try_recv().map_err(|_| "the load does not end")?;
    created.map_err(|error| format!("the load fails: {error}"))?;
    log_bytes.store(0, Ordering::Relaxed);

    let ledger = start_clients(world, at, &shape, is_oversized(seed), random);
    let snapshot = await_clients(world, at, &ledger)?;
    let mut ledger = ledger.lock();
    if plan.feature_levels[0] >= FEATURE_LEVEL_LARGE_COMMITS {
        ledger.check_log(log_bytes.load(Ordering::Relaxed));
    }
    ledger.check_memory(HELD_BYTES_MAX, PENDING_BYTES_MAX);
    world.trace.note(ledger.total.increments);
    (world.trace).say(world.now, || {
        format!("percent of limits: {:?}", ledger.highest)
    });
    ledger.finding.take().map_or(Ok(()), Err)?;
    let all = find(&snapshot, &namespace(), &rawdoc! {}).map_err(|it| it.to_string())?;
    let sum: i32 = all.iter().filter_map(|it| it.get_i32("n").ok()).sum();
    let acknowledged = ledger.total.increments;
    if !shape.is_capped && sum as u64 != acknowledged {
        return Err(format!(
            "{sum} increments are stored, {acknowledged} acknowledged"
        ));
    }
    world.run(world.now + REST_MAX, is_at_rest, nothing)?;
    compare(world)
}

fn start_clients(
    world: &mut World,
    at: usize,
    shape: &Shape,
    is_oversized: bool,
    random: &mut Random,
) -> Arc<Mutex<Ledger>> {
    let large = if is_oversized {
        shape.groups
    } else {
        random.within(1..4) as i64
    };
    let clients = large + random.below(4) as i64;
    let mut ledger = Ledger::default();
    (ledger.clients, ledger.unfinished) = (clients as u64, large as u64);
    let ledger = Arc::new(Mutex::new(ledger));
    for client in 0..clients {
        let mut generator = Generator {
            shape: shape.clone(),
            random: random.fork(),
            client,
            issued: 0,
        };
        let large = match client < large {
            true if is_oversized => vec![generator.update_many(client..client + 1)],
            true => Vec::from_iter((0..random.within(1..4)).map(|_| generator.large())),
            false => Vec::new(),
        };
        world.spawn(at, |database| {
            run_client(database, generator, large, ledger.clone())
        });
    }
    ledger
}

/// Runs the `large` operations or, if there are none, small ones until no client has a large one left.
async fn run_client(
    database: Arc<Database>,
    mut generator: Generator,
    mut large: Vec<Operation>,
    ledger: Arc<Mutex<Ledger>>,
) {
    let (client, is_small) = (generator.client, large.is_empty());
    let prefers_transactions = generator.random.chance(1, 2);
    let rests = generator.random.chance(1, 2);
    let is_strict = generator.random.chance(1, 4);
    for txn_number in 1.. {
        if rests {
            let pause = Duration::from_micros(generator.random.below(REST_MICROS_MAX));
            database.runtime().sleep(pause).await;
        }
        let goes_on = is_small && ledger.lock().unfinished > 0;
        let small = || goes_on.then(|| generator.small(prefers_transactions));
        let Some(operation) = large.pop().or_else(small) else {
            break;
        };
        let (name, shape) = (operation.name(), &generator.shape);
        ledger.lock().begin(client, name, operation.reach(shape));
        let lsid = vec![client as u8; 16];
        let execution = Execution {
            database: database.clone(),
            session: SessionStamp { lsid, txn_number },
            shape: shape.clone(),
            is_strict,
        };
        match preemption::run(database.runtime(), shape.pace, execution.run(operation)).await {
            (Ok(work), usage) => ledger.lock().end(client, work, usage),
            (Err(error), _) => return ledger.lock().report(format!("{name} fails: {error}")),
        }
    }
    let mut ledger = ledger.lock();
    ledger.unfinished -= u64::from(!is_small);
    ledger.ended += 1;
}

/// Returns the leader's final state. Meanwhile, checks that the times in the hot documents only rise.
fn await_clients(world: &mut World, at: usize, ledger: &Mutex<Ledger>) -> Result<Snapshot, String> {
    let reader = world.machines[at].node.as_ref().expect("it leads").reader();
    let database = world.database(at).expect("it leads");
    let (mut times, mut seen) = ([None; HOT_DOCUMENTS as usize], 0);
    let hot = rawdoc! { "_id": { "$gte": 0, "$lt": HOT_DOCUMENTS } };
    loop {
        let finished = ledger.lock().finished;
        let has_changed = |_: &World| {
            let mut ledger = ledger.lock();
            ledger.pending_peak = (ledger.pending_peak).max(database.write_memory_bytes() as u64);
            ledger.pool_peak = (ledger.pool_peak).max(database.query_memory().held_bytes() as u64);
            if std::mem::replace(&mut seen, reader.applied_index()) < seen {
                for document in find(&reader.snapshot(), &namespace(), &hot).expect("no fault") {
                    let id = document.get_i32("_id").expect("it is counted") as usize;
                    let time = document.get_datetime("at").ok();
                    if std::mem::replace(&mut times[id], time) > time {
                        ledger.report(format!("the time of document {id} goes back"));
                    }
                }
            }
            ledger.finished > finished || ledger.ended == ledger.clients || ledger.finding.is_some()
        };
        if !world.run(world.now + PROGRESS_MAX, has_changed, nothing)? {
            return Err(ledger.lock().stalled(Duration::from_micros(PROGRESS_MAX)));
        }
        let mut ledger = ledger.lock();
        ledger.finding.take().map_or(Ok(()), Err)?;
        if ledger.ended == ledger.clients {
            return Ok(reader.snapshot());
        }
    }
}
