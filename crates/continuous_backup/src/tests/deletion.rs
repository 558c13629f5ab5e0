//! Neither one member's setting nor a clone deletes what the cluster wanted to keep.

use std::time::Duration;

use super::*;

fn set_retention(world: &Arc<World>, id: u64, seconds: u64) {
    world.reconfigure(id, |it| it.retention = Duration::from_secs(seconds));
}

/// The history that a member's status names as its own.
pub(super) fn history_of(world: &World, id: u64) -> Option<String> {
    let error = world.status(id).error?;
    error
        .split('"')
        .nth(1)
        .filter(|it| *it != "unknown")
        .map(str::to_owned)
}

/// Runs two clusters on one store for one tick. With `is_race`, neither sees the other's uploads.
fn tick_both(worlds: [&World; 2], is_race: bool) {
    let [first, second] = worlds;
    first.tick();
    if !is_race {
        second.state.lock().objects = first.state.lock().objects.clone();
    }
    second.tick();
    if is_race {
        second
            .state
            .lock()
            .objects
            .extend(first.state.lock().objects.clone());
    }
    first.state.lock().objects = second.state.lock().objects.clone();
}

/// Checks that the members agree on their history, and that it has all but the latest writes.
pub(super) fn assert_own_history_is_complete(world: &Arc<World>) {
    let name = history_of(world, 1);
    assert!(MEMBERS.clone().all(|id| history_of(world, id) == name));
    let repository = world.repository().with_history(name);
    let restored = restored_from(world, &repository, target(Until::End)).expect("restorable");
    let recent_ms = world.state.lock().wall_ms() - 4_000;
    let is_due = |it: &ArchivedEntry| it.time_ms < recent_ms && it.payload.starts_with(b"write");
    assert!(
        !world.state.lock().log[restored as usize..]
            .iter()
            .any(is_due)
    );
    assert!(world.status(1).restorable_ms > Some(recent_ms - 30_000));
}

/// Checks that a resolution is rejected, and removes the manifests that the error names.
fn remove_doubtful_backups(world: &World, repository: &Repository) {
    let error = repository
        .resolve_fork(None)
        .err()
        .expect("rejected")
        .to_string();
    let (_, paths) = error.split_once("try again: ").expect("a list");
    let is_named = |key: &str| paths.split(", ").any(|it| key.ends_with(it));
    world.state.lock().objects.retain(|key, _| !is_named(key));
}

pub(super) fn run_both(worlds: [&World; 2], seconds: u64) {
    for _ in 0..2 * seconds {
        worlds.iter().for_each(|it| it.state.lock().append("write"));
        tick_both(worlds, false);
    }
}

/// The cluster whose history continued, and one in a branch.
pub(super) fn forked_pair() -> [Arc<World>; 2] {
    let original = World::new(1, 1_000);
    original.run(10, "write");
    let clone = original.copy(2);
    run_both([&original, &clone], 40);
    let mut pair = [original, clone];
    pair.sort_by_key(|it| history_of(it, 1).expect("forked") != "continued");
    pair
}

pub(super) fn manual_backup(world: &Arc<World>) -> BackupName {
    let last = world.state.lock().log.last().expect("an entry").clone();
    let head = offline_tools::BackupHead {
        cluster_id: CLUSTER,
        index: end(world),
        term: 1,
        taken_ms: last.time_ms,
        replica_set: None,
        feature_level: None,
    };
    let digest = ring::digest::digest(&ring::digest::SHA256, &last.payload);
    let upload = world.repository().upload(&head, Some(digest.as_ref()));
    upload.expect("begun").finish().expect("stored")
}

#[test]
fn a_branch_inherits_nothing_if_the_fork_predates_its_wal() {
    let original = World::new(1, 1_000);
    original.run(10, "write");
    let clone = original.copy(2);
    original.run(20, "write");
    let segments = original
        .repository()
        .cluster(CLUSTER)
        .segments_after(end(&clone));
    let log_start = segments.expect("listed")[1].name.last;
    (0..40).for_each(|_| clone.state.lock().append("write"));
    clone.truncate_logs(|_| log_start);
    clone.state.lock().objects = original.state.lock().objects.clone();
    clone.state.lock().can_capture = false;
    clone.run(30, "write");
    let fork = clone
        .repository()
        .cluster(CLUSTER)
        .forks()
        .expect("listed")
        .remove(0);
    let repository = clone.repository().with_history(Some(fork.name));
    let error = restored_from(&clone, &repository, target(Until::End)).expect_err("unproven");
    assert!(matches!(error, Error::NoBackup { .. }), "{error}");
    assert_eq!(clone.status(1).restorable_ms, None);
    clone.state.lock().can_capture = true;
    clone.run_until("write", || clone.status(1).restorable_ms.is_some());
    remove_doubtful_backups(&clone, &repository);
    repository
        .resolve_fork(None)
        .expect("a fork")
        .apply()
        .expect("deleted");
    settle(&clone);
}

#[test]
fn a_manual_backup_belongs_to_no_history_until_it_is_claimed() {
    let [continued, branch] = forked_pair();
    let repository = continued
        .repository()
        .with_history(history_of(&continued, 1));
    let base = |it: &Repository| it.plan(target(Until::End)).expect("restorable").backup();
    let foreign = manual_backup(&branch);
    continued.state.lock().objects = branch.state.lock().objects.clone();
    assert_ne!(base(&repository), foreign);
    continued.run(20, "write");
    assert_eq!(history_of(&continued, 1).as_deref(), Some("continued"));
    assert!(repository.resolve_fork(None).is_err());
    let own = manual_backup(&continued);
    run_both([&continued, &branch], 30);
    assert_eq!(base(&repository), own);
    assert_eq!(
        base(&branch.repository().with_history(history_of(&branch, 1))),
        foreign
    );
    let doomed = repository.resolve_fork(None).expect("a fork").backups;
    assert!(doomed.contains(&foreign) && !doomed.contains(&own));
}

#[test]
fn a_leader_that_forgot_its_history_does_not_delete_its_earlier_backups() {
    let [_, world] = forked_pair();
    let repository = || world.repository().with_history(history_of(&world, 1));
    let earlier = repository()
        .plan(target(Until::End))
        .expect("restorable")
        .backup();
    world.state.lock().append("write");
    world.truncate_logs(|it| it.applied);
    MEMBERS.for_each(|id| world.restart(id));
    world.run(50, "write");
    let error = repository().resolve_fork(None).err().expect("rejected");
    assert!(error.to_string().contains(&earlier.to_string()), "{error}");
}

#[test]
fn a_corrupt_segment_stops_a_resolution_before_any_deletion() {
    let [_, world] = forked_pair();
    let name = history_of(&world, 1).expect("forked");
    let key = world.keys(&format!("{name}/wal/")).remove(0);
    world.state.lock().objects.get_mut(&key).expect("listed").0[0] = 0;
    let (repository, before) = (world.repository().with_history(Some(name)), world.keys(""));
    let resolve = || repository.resolve_fork(None).expect("a fork").apply();
    assert!(resolve().expect_err("corrupt").to_string().contains(&key));
    assert_eq!(world.keys(""), before);
    world.state.lock().objects.remove(&key);
    resolve().expect("resolved");
    world.run(5, "write");
    settle(&world);
}

#[test]
fn the_longest_retention_applies_until_it_lapses_or_is_shortened() {
    for is_shortened in [false, true] {
        let world = World::new(1, 10);
        set_retention(&world, 3, 200);
        world.run(60, "write");
        let all = backups(&world);
        assert!(all[0].taken_ms < START_MS + 5_000);
        set_retention(&world, 3, 30);
        world.run(80, "write");
        assert!(backups(&world).starts_with(&all));
        if is_shortened {
            let members = world
                .repository()
                .shorten_retention(None, Duration::from_secs(30));
            assert_eq!(members.expect("shortened"), [3]);
        }
        world.run(if is_shortened { 20 } else { 150 }, "write");
        assert!(backups(&world).len() <= 6);
    }
}

#[test]
fn one_member_with_retention_off_stops_all_deletion_until_it_is_shortened() {
    let world = World::new(1, 10);
    set_retention(&world, 3, crate::RETENTION_OFF.as_secs());
    world.run(100, "write");
    let stored = world.keys("");
    assert!(
        world
            .state
            .lock()
            .puts
            .iter()
            .all(|it| stored.contains(&it.1))
    );
    settle(&world);
    world.restart(3);
    world
        .repository()
        .shorten_retention(None, Duration::from_secs(30))
        .expect("shortened");
    world.run_until("write", || backups(&world).len() <= 6);
}

#[test]
fn a_clone_deletes_nothing_and_either_history_can_be_restored_and_kept() {
    for seed in seeds(6) {
        let original = World::new(seed, 20);
        original.run(25 + seed % 20, "write");
        let clone = original.copy(seed + 1_000);
        MEMBERS.for_each(|id| set_retention(&clone, id, 1));
        let before = backups(&original);
        for tick in 0..240 {
            // An idle original must notice the fork too.
            let kind = if seed % 3 == 0 { "mark" } else { "write" };
            original.state.lock().append(kind);
            (0..=seed % 2).for_each(|_| clone.state.lock().append("write"));
            tick_both([&clone, &original], seed % 3 == 1 && tick < 6);
        }
        assert!(backups(&original).starts_with(&before));
        let error = restored_index(&original, target(Until::End)).expect_err("ambiguous");
        assert!(matches!(error, Error::SeveralHistories { .. }), "{error}");
        for world in [&original, &clone] {
            assert_own_history_is_complete(world);
        }

        let kept = if seed % 4 < 2 { original } else { clone };
        let repository = kept.repository().with_history(history_of(&kept, 1));
        let reached = restored_from(&kept, &repository, target(Until::End)).expect("restorable");
        repository
            .resolve_fork(None)
            .expect("a fork")
            .apply()
            .expect("deleted");
        assert_eq!(
            restored_index(&kept, target(Until::End)).ok(),
            Some(reached)
        );
        assert_eq!(kept.keys("/branches/"), [""; 0]);
        kept.run(30, "write");
        settle(&kept);
        assert_eq!(problems(&kept), [""; 0]);
        kept.run_until("write", || !backups(&kept).contains(&before[0]));
    }
}

#[test]
fn clones_of_clones_keep_uploading_under_faults() {
    let run = |worlds: &[Arc<World>], seconds, has_faults| {
        for _ in 0..seconds {
            for (at, world) in worlds.iter().enumerate() {
                if has_faults {
                    inject_fault(world, false);
                }
                (0..at).for_each(|_| world.state.lock().append("write"));
                world.run(1, "write");
                let objects = world.state.lock().objects.clone();
                worlds[(at + 1) % worlds.len()].state.lock().objects = objects;
            }
        }
    };
    for seed in seeds(4) {
        let mut worlds = vec![World::new(seed, 20)];
        run(&worlds, 10, false);
        for source in [0, seed as usize % 2] {
            worlds.push(worlds[source].copy(seed + 1_000 * worlds.len() as u64));
            run(&worlds, 30, true);
        }
        worlds.iter().for_each(|it| it.heal());
        if seed % 4 >= 2 {
            // This cluster can no longer tell which history is its own.
            worlds[2].state.lock().append("write");
            worlds[2].truncate_logs(|it| it.applied);
            MEMBERS.for_each(|id| worlds[2].restart(id));
        }
        run(&worlds, 50, false);
        worlds.iter().for_each(assert_own_history_is_complete);

        let kept = &worlds[2];
        let repository = kept.repository().with_history(history_of(kept, 1));
        if seed % 4 >= 2 {
            remove_doubtful_backups(kept, &repository);
        }
        repository
            .resolve_fork(None)
            .expect("a fork")
            .apply()
            .expect("deleted");
        for backup in backups(kept) {
            let target = Target {
                backup: Some(backup),
                ..target(Until::Index(backup.index))
            };
            restored_index(kept, target).expect("restorable");
        }
        kept.run(5, "write");
        settle(kept);
    }
}

#[test]
fn a_restore_does_not_mix_histories_that_no_member_has_recorded() {
    let original = World::new(1, 1_000);
    original.run(10, "write");
    settle(&original);
    let clone = original.copy(2);
    original.run(6, "write");
    clone.run(6, "write");
    original
        .state
        .lock()
        .objects
        .extend(clone.state.lock().objects.clone());
    let error = restored_index(&original, target(Until::End)).expect_err("mixed");
    assert!(matches!(error, Error::MixedHistories { .. }), "{error}");
}

#[test]
fn a_backup_is_not_continued_with_the_wal_of_another_history() {
    let original = World::new(1, 1_000);
    original.run(10, "write");
    let clone = original.copy(2);
    original.run(20, "write");
    MEMBERS.for_each(|id| clone.reconfigure(id, |it| it.interval = Duration::from_secs(15)));
    clone.run(10, "write");
    let mut objects = clone.state.lock().objects.clone();
    objects.retain(|key, _| !key.contains("/wal/"));
    original.state.lock().objects.extend(objects);
    let error = restored_index(&original, target(Until::End)).expect_err("foreign");
    assert!(matches!(error, Error::ForeignBackup { .. }), "{error}");
    assert_eq!(problems(&original).len(), 1);
}
