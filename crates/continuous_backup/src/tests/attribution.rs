//! An object joins a history only with proof that it belongs there.

use super::deletion::{forked_pair, history_of, manual_backup, run_both};
use super::*;
use crate::repository::manifest_name;

pub(super) fn copy_store(from: &World, to: &World) {
    to.state.lock().objects = from.state.lock().objects.clone();
}

pub(super) fn write_through(world: &World, index: u64) {
    (end(world)..index).for_each(|_| world.state.lock().append("write"));
}

pub(super) fn remove_fingerprint(world: &Arc<World>, backup: BackupName) {
    let cluster = world.repository().cluster(CLUSTER);
    let mut manifest = cluster.manifest(&backup).expect("readable");
    manifest.last_entry = None;
    let content = serde_json::to_vec(&manifest).expect("encoded");
    cluster
        .put(&manifest_name(&backup), &content)
        .expect("stored");
}

fn exactly(backup: BackupName) -> Target {
    Target {
        backup: Some(backup),
        ..target(Until::Index(backup.index))
    }
}

/// The backups that are listed and verified under no history.
fn unclaimed(world: &Arc<World>) -> Vec<BackupName> {
    let mut all = world.repository().inventory(None).expect("listed");
    all.retain(|it| it.history().expect("forked").starts_with("unknown"));
    all.iter()
        .flat_map(|it| it.verify(&|_, _| {}).expect("read").backups)
        .collect()
}

/// A cluster that has shipped its own writes, and an earlier clone that has not run yet.
pub(super) fn diverged_pair() -> [Arc<World>; 2] {
    let original = World::new(1, 1_000);
    original.run(10, "write");
    let clone = original.copy(2);
    original.run(5, "write");
    (0..10).for_each(|_| original.tick());
    [original, clone]
}

#[test]
fn a_member_does_not_continue_an_object_that_it_cannot_compare() {
    for is_backup in [false, true] {
        let [original, clone] = diverged_pair();
        if is_backup {
            original.run(2, "mark");
            manual_backup(&original);
        }
        write_through(&clone, end(&original) + 5);
        clone.truncate_logs(|_| end(&original));
        copy_store(&original, &clone);
        clone.state.lock().can_capture = false;
        clone.run(30, "write");
        let plan = clone.repository().plan(target(Until::End));
        assert!(matches!(plan, Err(Error::Gap { .. })));

        // Nor does a follower of the original close the gap from the other side.
        copy_store(&clone, &original);
        original
            .state
            .lock()
            .members
            .entry(1)
            .or_default()
            .is_cut_off = true;
        original.run(1, "write");
        (0..20).for_each(|_| original.tick());
        let plan = original.repository().plan(target(Until::End));
        assert!(matches!(plan, Err(Error::Gap { .. })));

        clone.state.lock().can_capture = true;
        settle(&clone);
    }
}

#[test]
fn no_side_claims_a_manual_backup_without_a_fingerprint() {
    let [continued, branch] = forked_pair();
    let backup = manual_backup(&continued);
    remove_fingerprint(&continued, backup);
    run_both([&continued, &branch], 30);
    assert_eq!(unclaimed(&branch), [backup]);
    assert!(branch.repository().plan(exactly(backup)).is_ok());
    for world in [continued, branch] {
        let repository = world.repository().with_history(history_of(&world, 1));
        restored_from(&world, &repository, target(Until::End)).expect("restorable");
        assert!(repository.resolve_fork(None).is_err());
    }
}

#[test]
fn a_backup_without_a_fingerprint_that_reveals_a_fork_is_restored_only_by_name() {
    let [original, clone] = diverged_pair();
    write_through(&clone, 200);
    copy_store(&original, &clone);
    let backup = manual_backup(&clone);
    remove_fingerprint(&clone, backup);
    copy_store(&clone, &original);
    original.run_until("write", || history_of(&original, 1).is_some());
    let repository = original
        .repository()
        .with_history(Some("continued".to_owned()));
    let error = repository.plan(target(Until::End)).err().expect("disputed");
    assert!(error.to_string().contains("may belong"), "{error}");
    assert!(repository.plan(exactly(backup)).is_ok());
}

#[test]
fn the_manual_backup_of_a_third_copy_stays_unclaimed() {
    for index in [28, 100] {
        let [original, clone] = diverged_pair();
        let (own, third) = (manual_backup(&original), clone.copy(3));
        write_through(&third, index);
        copy_store(&original, &third);
        let foreign = manual_backup(&third);
        copy_store(&third, &clone);
        clone.run(20, "write");
        assert_eq!(unclaimed(&clone), [foreign]);
        let repository = clone
            .repository()
            .with_history(Some("continued".to_owned()));
        assert_eq!(
            repository
                .plan(target(Until::End))
                .expect("restorable")
                .backup(),
            own
        );
    }
}

#[test]
fn an_overwritten_claim_deletes_nothing_and_is_made_again() {
    let [continued, branch] = forked_pair();
    let cluster = continued.repository().cluster(CLUSTER);
    let (stale, backup) = (
        cluster.get("forks/1").expect("readable"),
        manual_backup(&continued),
    );
    continued.run_until("write", || unclaimed(&continued).is_empty());
    cluster.put("forks/1", &stale).expect("stored");
    assert_eq!(unclaimed(&continued), [backup]);
    let repository = continued.repository().with_history(history_of(&branch, 1));
    assert!(repository.resolve_fork(None).is_err());
    continued.run_until("write", || unclaimed(&continued).is_empty());
}

#[test]
fn an_unreadable_fork_record_allows_only_a_restore_by_name() {
    let [world, _] = forked_pair();
    world
        .repository()
        .cluster(CLUSTER)
        .put("forks/1", b"")
        .expect("stored");
    let before = world.keys("");
    MEMBERS.for_each(|id| world.restart(id));
    world.run(20, "write");
    assert!(reports(&world, 1, "forks/1"));
    assert_eq!(world.keys(""), before);
    assert!(restored_index(&world, target(Until::End)).is_err());
    restored_index(&world, exactly(backups(&world)[0])).expect("restorable");
}

#[test]
fn an_upload_of_the_discarded_history_stops_a_resolution() {
    let [continued, branch] = forked_pair();
    let repository = branch.repository().with_history(history_of(&branch, 1));
    let resolution = repository.resolve_fork(None).expect("a fork");
    run_both([&continued, &branch], 5);
    let error = resolution.apply().expect_err("still running");
    assert!(error.to_string().contains("not resolved"), "{error}");
    repository
        .resolve_fork(None)
        .expect("a fork")
        .apply()
        .expect("resolved");
    settle(&branch);
}

#[test]
fn a_discarded_history_that_keeps_running_forks_again() {
    for kept in 0..2 {
        let pair = forked_pair();
        let (kept, discarded) = (&pair[kept], &pair[1 - kept]);
        discarded.run(10, "write");
        discarded.truncate_logs(|it| it.retained_after);
        let repository = discarded.repository().with_history(history_of(kept, 1));
        repository
            .resolve_fork(None)
            .expect("a fork")
            .apply()
            .expect("resolved");
        discarded.run(50, "write");
        let plan = discarded.repository().plan(target(Until::End));
        assert!(matches!(plan, Err(Error::SeveralHistories { .. })));
        let repository = repository.with_history(Some("continued".to_owned()));
        restored_from(kept, &repository, target(Until::End)).expect("restorable");
        deletion::assert_own_history_is_complete(discarded);
    }
}

#[test]
fn a_wal_that_is_truncated_up_to_the_shipped_entry_leaves_no_gap() {
    for is_restarted in [false, true] {
        let [world, _] = diverged_pair();
        if is_restarted {
            world.truncate_logs(|it| it.retained_after);
            MEMBERS.for_each(|id| world.restart(id));
            world.tick();
        }
        world.truncate_logs(|it| it.applied);
        world.run(10, "write");
        settle(&world);
        assert_eq!(problems(&world), [""; 0]);
    }
}

#[test]
fn a_first_backup_at_the_start_of_the_wal_is_continued() {
    let world = World::new(1, 1_000);
    world.truncate_logs(|it| it.applied);
    (0..10).for_each(|_| world.tick());
    assert_eq!(backups(&world)[0].index, end(&world));
    world.run(10, "write");
    settle(&world);
    assert_eq!(problems(&world), [""; 0]);
}

#[test]
fn a_follower_that_ships_first_after_a_snapshot_leaves_no_gap() {
    for unshipped in [0, 3] {
        let [world, _] = diverged_pair();
        let snapshot = end(&world) + unshipped;
        write_through(&world, snapshot);
        for (id, member) in &mut world.state.lock().members {
            member.is_cut_off = *id != 3;
            member.log_start = if *id == 3 { snapshot } else { 0 };
        }
        world.restart(3);
        world.run(5, "write");
        // A leader that starts just after the first backup records a predecessor for that too.
        let after_backup = format!("-{}-", backups(&world)[0].index + 1);
        let mut predecessors = world.keys("/predecessors/");
        predecessors.retain(|key| !key.contains(&after_backup));
        assert_eq!(predecessors.len(), 1, "{predecessors:?}");
        world.heal();
        settle(&world);
        assert_eq!(problems(&world), [""; 0]);
    }
}

#[test]
fn a_late_upload_does_not_close_the_gap_before_the_wal_of_a_clone() {
    for overlap in 0..3 {
        let [original, clone] = diverged_pair();
        copy_store(&original, &clone);
        original.run(2, "write");
        (0..10).for_each(|_| original.tick());
        let last = end(&original);
        write_through(&clone, last + 5);
        clone.truncate_logs(|_| last - overlap);
        clone.state.lock().can_capture = false;
        clone.run(10, "write");
        let uploaded = clone.state.lock().objects.clone();
        original.state.lock().objects.extend(uploaded);
        let at = |until| restored_index(&original, target(until));
        let error = at(Until::End).expect_err("two histories");
        assert!(matches!(
            error,
            Error::Gap { .. } | Error::MixedHistories { .. }
        ));
        assert_eq!(at(Until::Index(last - 1)).ok(), Some(last - 1));
    }
}

#[test]
fn neither_a_restore_nor_retention_relies_on_a_manual_backup_without_a_fingerprint() {
    let original = World::new(1, 20);
    original.run(10, "write");
    let clone = original.copy(2);
    write_through(&clone, 25);
    let backup = manual_backup(&clone);
    remove_fingerprint(&clone, backup);
    write_through(&original, 30);
    copy_store(&clone, &original);
    original.run(5, "write");
    assert!(original.repository().plan(exactly(backup)).is_ok());
    original.run_until("write", || {
        let restored = restored_index(&original, target(Until::Index(30)));
        assert_eq!(restored.is_ok(), backups(&original).contains(&backup));
        restored.is_err()
    });
}

#[test]
fn an_old_manual_backup_of_a_third_copy_does_not_move_the_fork() {
    let [original, third] = diverged_pair();
    let clone = original.copy(3);
    original.run(5, "write");
    write_through(&third, 23);
    copy_store(&original, &third);
    let stray = manual_backup(&third);
    copy_store(&third, &clone);
    clone.run(20, "write");
    assert_eq!(unclaimed(&clone), [stray]);
    let repository = clone
        .repository()
        .with_history(Some("continued".to_owned()));
    assert!(repository.resolve_fork(None).is_err());
    let cluster = repository.cluster(CLUSTER);
    cluster.delete([manifest_name(&stray)]).expect("deleted");
    let resolution = repository.resolve_fork(None).expect("a fork");
    resolution.apply().expect("resolved");
    for index in 20..35 {
        restored_from(&original, &repository, target(Until::Index(index))).expect("restorable");
    }
}

/// A forked pair, a backup from before its fork, a copy from after that backup that has not run
/// yet, and a manual backup of a copy from before it.
fn forked_pair_with_a_stray_backup() -> ([Arc<World>; 3], BackupName, BackupName) {
    let original = World::new(1, 1_000);
    original.run(5, "write");
    let third = original.copy(3);
    original.run(5, "write");
    let shared = manual_backup(&original);
    original.run(5, "write");
    let [clone, dormant] = [2, 4].map(|seed| original.copy(seed));
    run_both([&original, &clone], 40);
    write_through(&third, 15);
    copy_store(&original, &third);
    let stray = manual_backup(&third);
    let worlds = [original, clone, dormant];
    worlds.iter().for_each(|it| copy_store(&third, it));
    (worlds, shared, stray)
}

/// Checks that each history, once `stray` is removed, keeps `shared` and the WAL around it.
fn assert_every_resolution_keeps(world: &Arc<World>, shared: BackupName, stray: BackupName) {
    let cluster = world.repository().cluster(CLUSTER);
    cluster.delete([manifest_name(&stray)]).expect("deleted");
    let objects = world.state.lock().objects.clone();
    for history in cluster.histories().expect("listed") {
        let name = history.history().name().to_owned();
        let repository = world.repository().with_history(Some(name.clone()));
        let resolution = repository.resolve_fork(None).expect("a fork");
        assert!(!resolution.backups.contains(&shared), "{name}");
        resolution.apply().expect("resolved");
        restored_index(world, target(Until::Index(shared.index - 1))).expect("restorable");
        world.state.lock().objects = objects.clone();
    }
}

#[test]
fn an_old_manual_backup_of_a_third_copy_causes_no_second_fork() {
    let ([original, clone, _], shared, stray) = forked_pair_with_a_stray_backup();
    run_both([&original, &clone], 40);
    let listed = unclaimed(&original);
    assert_every_resolution_keeps(&original, shared, stray);
    assert_eq!(listed, [stray]);
    assert_eq!(original.keys("/forks/").len(), 1);
    for world in [original, clone] {
        let repository = world.repository().with_history(history_of(&world, 1));
        let from_first = Target {
            backup: Some(backups(&world)[0]),
            ..target(Until::End)
        };
        let restored = restored_from(&world, &repository, from_first).expect("restorable");
        assert!(end(&world) - restored <= 8, "4 s of writes");
    }
}

#[test]
fn an_old_manual_backup_of_a_third_copy_does_not_move_a_second_fork() {
    let ([_, _, dormant], shared, stray) = forked_pair_with_a_stray_backup();
    dormant.run(40, "write");
    assert_eq!(dormant.keys("/forks/").len(), 2);
    assert_every_resolution_keeps(&dormant, shared, stray);
}
