//! A run in which joins, the data comparison, an index build and a snapshot session must all succeed
//! while the load never pauses.
//!
//! One member has data when two more join. The clients run the fixed workloads, and each seed draws
//! its other [`Features`].

use std::ops::Range;
use std::sync::Arc;

use bson::{RawDocumentBuf, Timestamp, rawdoc};
use database::{
    Database, Error, OperationContext, ReadLevel, Uninterrupted, catalog, index_build, read_point,
    write_path,
};
use platform::Clock;
use state_machine::limits::READABLE_WINDOW;
use state_machine::{Command, Namespace};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use super::{form, judge_at_rest, nothing, positions};
use crate::Random;
use crate::clock::Micros;
use crate::faults::{Plan, leader, separate_regions};
use crate::workload::{DATABASE, clustered_options};
use crate::world::{CheckResult, Death, World};

const MEMBERS: usize = 3;
/// The load adds one document in each period.
const PERIOD: Micros = 25_000;
/// One such document in each period is more than the data comparison reads.
const LARGE_DOCUMENT_BYTES: usize = 32 << 10;
/// Large documents fill more than one slice of the comparison before it begins.
const FIRST_DOCUMENTS: i64 = 12;
/// The small entries in each period of a busy run. A distant member always lacks hundreds of them.
const BUSY_ENTRIES: usize = 150;
const DISTANT_ROUND_TRIP: Micros = 80_000;
const SLOW_APPLY: Micros = 200_000;
/// How long each job may take.
const JOB_MAX: Micros = 15_000_000;

#[derive(Debug)]
struct Features {
    /// The options of the growing collection. A clustered one grows in the middle.
    options: RawDocumentBuf,
    /// Whether it grows faster than the comparison reads.
    grows_fast: bool,
    /// Whether thousands of entries are written in each second.
    is_busy: bool,
    is_distant: bool,
    /// Whether the new members apply their log long after they have stored it.
    applies_slowly: bool,
    has_non_voter: bool,
    /// Whether a new member, or the leader, is killed during the joins.
    kills_new_member: bool,
    kills_leader: bool,
}

impl Features {
    fn draw(random: &mut Random) -> Features {
        // Both heavy loads together would make the checkers hash a large state too often.
        let load = random.index(6);
        Features {
            options: match random.index(3) {
                0 => rawdoc! { "capped": true, "size": 1_i64 << 20 },
                1 => clustered_options(),
                _ => rawdoc! {},
            },
            grows_fast: load == 0,
            is_busy: load == 1,
            is_distant: random.chance(1, 2),
            applies_slowly: random.chance(1, 2),
            has_non_voter: random.chance(1, 3),
            kills_new_member: random.chance(1, 3),
            kills_leader: random.chance(1, 3),
        }
    }
}

pub(super) fn adapt(plan: &mut Plan) {
    (plan.members, plan.witnesses) = (1, 0);
    plan.non_voters = 0;
    plan.feature_levels.fill(node::FEATURE_LEVEL);
    plan.priorities.fill(1);
    plan.settings.memtable_bytes = 256 << 10;
    plan.settings.log_segment_bytes = 256 << 10;
    // The drawn tail is shorter than a busy period. Members would then keep installing snapshots,
    // each of which ends their snapshot sessions.
    plan.settings.log_retained_entries = 100_000;
    // The model does not measure scans.
    plan.settings.has_production_engine = true;
}

pub(super) fn stages(world: &mut World, plan: &Plan, random: &mut Random) -> CheckResult {
    form(world, plan.clone())?;
    let features = Features::draw(random);
    world.trace.say(world.now, || format!("{features:?}"));
    let mut run = LoadedCluster {
        world,
        features,
        next_write: Micros::MAX,
        next_id: FIRST_DOCUMENTS,
    };
    run.create_collection()?;
    run.next_write = run.world.now;
    run.world.begin_clients();
    run.join_members(random)?;
    run.until("the data comparison", |world| {
        let mut nodes = world.machines.iter().filter_map(|it| it.node.as_ref());
        nodes.any(|node| node.checksum_status().data_compared_index.is_some())
    })?;
    run.features.grows_fast = false;
    run.read_one_snapshot(random.index(MEMBERS))?;
    judge_at_rest(world)
}

struct LoadedCluster<'w> {
    world: &'w mut World,
    features: Features,
    next_write: Micros,
    next_id: i64,
}

impl LoadedCluster<'_> {
    fn create_collection(&mut self) -> CheckResult {
        let options = self.features.options.clone();
        let bytes = self.document_bytes();
        let at = self.primary()?;
        self.call(at, "the first load", |database| async move {
            let create = Command::CreateCollection {
                namespace: namespace(),
                options,
            };
            catalog::change(&OperationContext::new(&database, &Uninterrupted), &create).await?;
            insert(database.clone(), i64::MAX - 1..i64::MAX, bytes).await?;
            insert(database, 0..FIRST_DOCUMENTS, bytes).await
        })
    }

    fn join_members(&mut self, random: &mut Random) -> CheckResult {
        for _ in 1..MEMBERS {
            let at = self.world.add_machine(false, node::FEATURE_LEVEL);
            let host = &mut self.world.hosts[at];
            host.non_voting = self.features.has_non_voter && at == 1;
            host.apply_delay = SLOW_APPLY * Micros::from(self.features.applies_slowly);
            self.world.plan_start(1_000, at);
        }
        if self.features.is_distant {
            separate_regions(self.world, DISTANT_ROUND_TRIP);
        }
        self.until("the admission", |world| world.machines[1].node.is_some())?;
        for (at, is_killed) in [
            (1, self.features.kills_new_member),
            (0, self.features.kills_leader),
        ] {
            if is_killed {
                let end = self.world.now + random.below(SLOW_APPLY);
                self.until("the wait", |world| world.now >= end)?;
                self.world.hosts[at].restart_after = Some(random.within(1_000..500_000));
                self.world.die(at, Death::Killed)?;
            }
        }
        self.until("the initial sync", |world| {
            (0..MEMBERS).all(|at| world.database(at).is_some_and(|it| it.view().is_readable()))
        })?;
        for host in &mut self.world.hosts {
            host.apply_delay = 0;
        }
        Ok(())
    }

    /// Begins a snapshot session on `first`, and continues it on every member after an index build,
    /// once its version has left their windows.
    fn read_one_snapshot(&mut self, first: usize) -> CheckResult {
        let expected = self.call(first, "the first snapshot read", |it| read(it, None))?;
        let at = self.primary()?;
        self.call(at, "the index build", |database| async move {
            let context = OperationContext::new(&database, &Uninterrupted);
            let index = rawdoc! { "name": "n", "key": { "n": 1 } };
            index_build::create_indexes(&context, namespace(), vec![index]).await
        })?;
        let entries = if self.features.is_busy {
            READABLE_WINDOW + 500
        } else {
            20
        };
        for at in 0..MEMBERS {
            let database = self.world.database(at).ok_or("a member is down")?;
            self.until("replication", |_| {
                database.applied_index() > expected.index + entries
            })?;
            database.node().reader().shorten_window(expected.index + 1);
            let found = self.call(at, "a later snapshot read", |it| {
                read(it, Some(expected.time))
            })?;
            if found != expected {
                return Err(format!("machine {at} reads {found:?}, not {expected:?}"));
            }
        }
        Ok(())
    }

    fn primary(&mut self) -> Result<usize, String> {
        let find = |world: &World| {
            leader(world).filter(|at| world.database(*at).is_some_and(|it| it.view().is_primary()))
        };
        self.until("the election", |world| find(world).is_some())?;
        Ok(find(self.world).expect("it was just found"))
    }

    /// Runs `task` on a machine, beside the load.
    fn call<T: Send, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &mut self,
        at: usize,
        job: &str,
        task: impl FnOnce(Arc<Database>) -> F,
    ) -> Result<T, String> {
        let mut result = self.world.spawn(at, task).ok_or("a member is down")?;
        self.until(job, |_| !result.is_empty())?;
        let result = result.try_recv().expect("it is not empty");
        result.map_err(|error| format!("{job} fails on machine {at}: {error}"))
    }

    /// Continues the load until `is_done`.
    fn until(&mut self, job: &str, mut is_done: impl FnMut(&World) -> bool) -> CheckResult {
        let end = self.world.now + JOB_MAX;
        while !self
            .world
            .run(self.next_write.min(end), &mut is_done, nothing)?
        {
            if self.world.now >= end {
                return Err(format!(
                    "{job} does not end under load: {}",
                    positions(self.world)
                ));
            }
            self.next_write += PERIOD;
            self.write();
        }
        Ok(())
    }

    /// Starts the writes of one period, without waiting for those of the last.
    fn write(&mut self) {
        let Some(at) = leader(self.world) else { return };
        let machine = &self.world.machines[at];
        if let Some(node) = machine.node.as_ref().filter(|_| self.features.is_busy) {
            let mark = Command::time_mark(machine.clock.wall_ms());
            for _ in 0..BUSY_ENTRIES {
                node.propose(mark.encode(), Box::new(drop));
            }
        }
        let ids = self.next_id..self.next_id + 1;
        self.next_id = ids.end;
        let bytes = self.document_bytes();
        self.world
            .spawn(at, |database| insert(database, ids, bytes));
    }

    fn document_bytes(&self) -> usize {
        LARGE_DOCUMENT_BYTES * usize::from(self.features.grows_fast)
    }
}

/// The result of a snapshot read.
#[derive(Debug, PartialEq)]
struct Reading {
    index: u64,
    time: Timestamp,
    hash: Option<[u8; 16]>,
}

async fn read(database: Arc<Database>, at_time: Option<Timestamp>) -> Result<Reading, Error> {
    let mut context = OperationContext::new(&database, &Uninterrupted);
    context.read_concern.level = Some(ReadLevel::Snapshot);
    context.read_concern.allows_follower = true;
    context.read_concern.at_time = at_time;
    let snapshot = read_point::snapshot(&context).await?;
    Ok(Reading {
        index: snapshot.as_of(),
        time: snapshot.cluster_time(),
        hash: snapshot.collection_hash(&namespace())?,
    })
}

async fn insert(database: Arc<Database>, ids: Range<i64>, bytes: usize) -> Result<(), Error> {
    let documents = ids
        .map(|id| rawdoc! { "_id": id, "n": id, "text": "x".repeat(bytes) })
        .collect();
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    let context = OperationContext::new(&database, &Uninterrupted);
    let outcome = write_path::run(&context, planner).await?;
    let error = outcome.errors().next().map(|(_, error)| error.clone());
    error.map_or(Ok(()), |error| Err(error.into()))
}

fn namespace() -> Namespace {
    Namespace::new(DATABASE, "growing")
}

#[cfg(test)]
mod tests {
    use crate::checkers;
    use crate::scenario::{Settings, Workload, run};

    #[test]
    fn background_work_ends_while_the_load_continues() {
        let settings = Settings {
            workload: Workload::Background,
            operations: Some(20),
            ..Settings::default()
        };
        for seed in 0..2 {
            let report = run(seed, &settings, checkers::all());
            assert_eq!(report.finding, None, "seed {seed}");
        }
    }
}
