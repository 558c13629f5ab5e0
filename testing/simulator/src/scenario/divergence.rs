//! A run in which one document differs on one member, which is often the leader.
//!
//! Either clients write that document together with others, or only the background comparison reads
//! it. While just a bare majority runs, no write may be acknowledged after the mismatch is seen. In
//! the end, that member alone must have been resynced, with its old copy kept. Witnesses have no
//! checksum, so they must neither end the suspension nor delay the resync. With two data members,
//! neither is outvoted, and the operator replaces the altered one.

use bson::{RawDocumentBuf, rawdoc};
use state_machine::{Command, Operation, Statement, WriteCommand};

use super::{PROGRESS_MAX, compare, form, is_at_rest, nothing, positions};
use crate::Random;
use crate::clock::Micros;
use crate::faults::{Plan, leader};
use crate::machine::{Machine, SimulatedNode};
use crate::workload::increments::{ALTERED, DOCUMENTS, collection};
use crate::world::{CheckResult, Death, World};

/// Enough for a write to reach the altered document, and for more to follow it.
pub(super) const OPERATIONS_MIN: u32 = 100;
/// Long enough for replies that are under way to arrive, and for every client to try again.
const SETTLING: Micros = 300_000;

pub(super) fn adapt(plan: &mut Plan) {
    plan.members = plan.members.max(3);
    plan.non_voters = 0;
    plan.feature_levels.fill(node::FEATURE_LEVEL);
    plan.priorities.fill(1);
    // The document is altered in the memtable, and a member that was down must replay the log: with
    // the leader's snapshot, it would abstain.
    plan.settings.memtable_bytes = 1 << 20;
    plan.settings.log_retained_entries = 10_000;
}

pub(super) fn stages(world: &mut World, plan: &Plan, random: &mut Random) -> CheckResult {
    form(world, plan.clone())?;
    until(world, "no comparison ends", |world| {
        is_at_rest(world)
            && nodes(world).any(|it| it.checksum_status().data_compared_index.is_some())
    })?;
    let leading = leader(world).expect("it is at rest");
    insert_documents(world, leading)?;
    let victim = if random.chance(2, 3) {
        leading
    } else {
        random.index(plan.data_members())
    };
    alter(world, victim);

    if random.chance(1, 4) {
        // The first leader after a restart compares the data.
        for at in 0..plan.members {
            node_at(world, at).request_stop();
            world.hosts[at].restart_after = Some(SETTLING);
            world.poke(at);
        }
    } else {
        world.begin_clients();
        if random.chance(2, 3) && plan.data_members() > 2 {
            let others = (0..plan.data_members()).filter(|at| ![victim, leading].contains(at));
            let minority: Vec<usize> = others.take((plan.data_members() - 1) / 2).collect();
            expect_suspension(world, &minority)?;
        }
    }

    let old_id = world.machines[victim].member();
    let is_outvoted = plan.data_members() > 2;
    if !is_outvoted {
        world.hosts[victim].is_altered = false;
        expect_suspension(world, &[])?;
        world.die(victim, Death::PowerLost)?;
        world.wipe(victim);
    }
    until(world, "the altered member is not resynced", |world| {
        world.machines[victim].member() > old_id
    })?;
    world.clients.stopped = true;
    until(world, "the members do not come to rest", is_at_rest)?;
    if node_at(world, victim).space().diverged_copies != u64::from(is_outvoted) {
        return Err("the outvoted copy is not kept".to_owned());
    }
    compare(world)?;
    let reader = node_at(world, victim).reader();
    world.clients.workload.judge(&reader)
}

/// Runs without the `minority` for a while, so that no majority agrees.
fn expect_suspension(world: &mut World, minority: &[usize]) -> CheckResult {
    for at in minority {
        world.hosts[*at].off = true;
        world.die(*at, Death::Killed)?;
    }
    until(world, "the mismatch is not seen", |world| {
        nodes(world).count() > 1
            && nodes(world).all(|it| !it.checksum_status().mismatches.is_empty())
    })?;
    let mut acknowledged = [0; 2];
    for count in &mut acknowledged {
        world.run(world.now + SETTLING, |_| false, nothing)?;
        *count = world.clients.workload.outcomes()[0];
    }
    if acknowledged[0] != acknowledged[1] {
        return Err("writes are acknowledged without an agreeing majority".to_owned());
    }
    for at in minority {
        world.hosts[*at].off = false;
        world.plan_start(1_000, *at);
    }
    Ok(())
}

fn document(id: i64, text: &str) -> RawDocumentBuf {
    rawdoc! { "_id": id, "text": text, "count": 0_i64 }
}

fn insert_documents(world: &mut World, leading: usize) -> CheckResult {
    let insert = |id| Statement {
        statement_id: id as i32,
        operation: Operation::Insert {
            document: document(id, "right"),
        },
    };
    let write = Command::Write(WriteCommand {
        namespace: collection(),
        session: None,
        ordered: true,
        now_ms: 0,
        terms: Default::default(),
        statements: (0..DOCUMENTS).map(insert).collect(),
    });
    node_at(world, leading).propose(write.encode(), Box::new(drop));
    world.poke(leading);
    until(world, "the documents are not inserted", |world| {
        nodes(world).all(|it| it.reader().catalog().collection(&collection()).is_some())
    })
}

/// Changes the document behind apply's back, so that no checksum records it.
fn alter(world: &mut World, at: usize) {
    let reader = node_at(world, at).reader();
    let snapshot = reader.snapshot();
    let id = snapshot
        .collection(&collection())
        .expect("it is created")
        .id;
    let entry = snapshot.scan(id).nth(ALTERED as usize);
    let (key, _) = entry.expect("it is inserted").expect("no fault");
    let wrong = document(ALTERED, "wrong").into_bytes();
    reader
        .engine()
        .write(snapshot.as_of(), &[(key.to_vec(), Some(wrong))]);
    world.hosts[at].is_altered = true;
    world
        .trace
        .say(world.now, || format!("machine {at} is altered"));
}

fn until(world: &mut World, failure: &str, is_over: impl FnMut(&World) -> bool) -> CheckResult {
    if world.run(world.now + PROGRESS_MAX, is_over, nothing)? {
        return Ok(());
    }
    Err(format!("{failure}: {}", positions(world)))
}

/// The running data members.
fn nodes(world: &World) -> impl Iterator<Item = &SimulatedNode> {
    world.machines.iter().filter_map(Machine::data_node)
}

fn node_at(world: &World, at: usize) -> &SimulatedNode {
    world.machines[at].node.as_ref().expect("it runs")
}
