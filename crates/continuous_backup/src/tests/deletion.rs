//! Neither one member's setting nor a clone deletes what the cluster wanted to keep.

use std::time::Duration;

use super::*;

fn set_retention(world: &Arc<World>, id: u64, seconds: u64) {
    world.reconfigure(id, |it| it.retention = Duration::from_secs(seconds));
}

/// The history that a member's status names as its own.
fn history_of(world: &World, id: u64) -> Option<String> {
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
fn level_9_writes_no_new_objects_and_a_member_expires_only_its_own_backups() {
    let world = World::new(1, 10);
    world.state.lock().shares_state = false;
    set_retention(&world, 2, 1_000);
    world.run(80, "write");
    let released = ["/backups/", "/claims/", "/data/", "/wal/", "/key-check"];
    for (_, key) in &world.state.lock().puts {
        assert!(released.iter().any(|it| key.contains(it)), "{key}");
    }
    world.state.lock().shares_state = true;
    world.run(30, "write");
    settle(&world);
    assert!(backups(&world)[0].taken_ms < START_MS + 5_000);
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
            let repository = world.repository().with_history(history_of(world, 1));
            restored_from(world, &repository, target(Until::End)).expect("restorable");
        }

        let kept = if seed % 4 < 2 { original } else { clone };
        let repository = kept.repository().with_history(history_of(&kept, 1));
        repository
            .resolve_fork(None)
            .expect("a fork")
            .apply()
            .expect("deleted");
        kept.run(30, "write");
        settle(&kept);
        assert_eq!(problems(&kept), [""; 0]);
        kept.run_until("write", || !backups(&kept).contains(&before[0]));
    }
}

#[test]
fn after_a_restart_only_the_continued_history_uploads() {
    let original = World::new(1, 20);
    original.run(10, "write");
    let clone = original.copy(2);
    original.run(10, "write");
    let run = || {
        for _ in 0..40 {
            original.state.lock().append("write");
            (0..5).for_each(|_| clone.state.lock().append("write"));
            tick_both([&original, &clone], false);
        }
    };
    run();
    // The clone's WAL now starts after everything in the repository.
    clone.truncate_logs(|it| it.applied);
    for world in [&original, &clone] {
        MEMBERS.for_each(|id| world.restart(id));
        world.state.lock().puts.clear();
    }
    run();
    assert_eq!(clone.state.lock().puts, []);
    assert!(
        original
            .state
            .lock()
            .puts
            .iter()
            .any(|it| it.1.contains("/wal/"))
    );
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
