//! A restore joins two objects only if they belong to one history, and a listing agrees with it.

use super::attribution::{copy_store, diverged_pair, remove_fingerprint, write_through};
use super::deletion::{history_of, manual_backup};
use super::*;
use crate::findings::{Defect, Findings, Verdict};
use crate::history::{Fork, History};
use crate::repository::manifest_name;
use crate::restore::substitute;

/// Adds the uploads of `from` that were in flight, and that no member of `to` has seen.
fn merge_store(from: &World, to: &World) {
    let uploaded = from.state.lock().objects.clone();
    to.state.lock().objects.extend(uploaded);
}

fn idle(world: &World, seconds: u64) {
    (0..2 * seconds).for_each(|_| world.tick());
}

/// Checks that the windows end at `last`, where restores begin to fail, and that both a listing
/// and a verification give the reason.
#[track_caller]
fn assert_restorable_only_through(world: &Arc<World>, last: u64) {
    let repository = world.repository();
    let is_restorable = |index| {
        let plan = repository.plan(target(Until::Index(index)));
        plan.is_ok_and(|it| it.into_log(None).all(|entry| entry.is_ok()))
    };
    assert!(is_restorable(last) && !is_restorable(last + 1));
    let mut inventory = repository.inventory(None).expect("listed").remove(0);
    let ends = Vec::from_iter(inventory.windows().iter().map(|it| it.to.0));
    assert_eq!(ends, [last]);
    assert!(inventory.end() > Some(last));
    let listed = inventory.exclude_bad_objects().expect("listed");
    for problems in [listed, verify(world).problems] {
        let is_reported = problems.iter().any(|it| it.contains(" of the cluster"));
        assert!(is_reported, "{problems:?}");
    }
}

#[test]
fn a_scheduled_backup_is_not_taken_without_a_fingerprint() {
    let [original, clone] = diverged_pair();
    write_through(&clone, 25);
    clone.truncate_logs(|it| it.applied);
    clone.state.lock().can_mark = false;
    idle(&clone, 60);
    merge_store(&clone, &original);
    let restored = restored_index(&original, target(Until::End));
    assert_eq!(restored.ok(), Some(end(&original)));

    clone.state.lock().can_mark = true;
    idle(&clone, 200);
    merge_store(&clone, &original);
    let error = restored_index(&original, target(Until::End)).expect_err("foreign");
    assert!(matches!(error, Error::ForeignBackup { .. }), "{error}");
}

#[test]
fn a_clone_that_uploads_before_the_first_backup_is_not_joined_to_the_original() {
    let [original, clone] = diverged_pair();
    write_through(&clone, end(&original) + 5);
    clone.truncate_logs(|_| end(&original));
    clone.state.lock().objects.clear();
    clone.state.lock().can_capture = false;
    clone.run(10, "write");
    merge_store(&clone, &original);
    let error = restored_index(&original, target(Until::End)).expect_err("two histories");
    assert!(matches!(error, Error::Gap { .. }), "{error}");
}

#[test]
fn a_wal_that_starts_at_a_backup_does_not_continue_a_clone_s_backup_of_that_index() {
    let original = World::new(1, 1_000);
    let clone = original.copy(2);
    clone.state.lock().now += std::time::Duration::from_secs(1);
    [&original, &clone]
        .iter()
        .for_each(|it| write_through(it, 10));
    let (own, foreign) = (manual_backup(&original), manual_backup(&clone));
    original.run(10, "write");
    merge_store(&clone, &original);
    let from = |backup| {
        original.repository().plan(Target {
            backup: Some(backup),
            ..target(Until::End)
        })
    };
    assert!(from(own).is_ok());
    assert!(matches!(from(foreign), Err(Error::MixedHistories { .. })));
}

#[test]
fn a_backup_is_compared_with_every_segment_that_ends_at_its_index() {
    for is_clone_first in [false, true] {
        let [original, clone] = diverged_pair();
        write_through(&clone, end(&original));
        let cluster = clone.repository().cluster(CLUSTER);
        let first = if is_clone_first { 1 } else { end(&clone) };
        let entries = clone.state.lock().log[first as usize - 1..].to_vec();
        cluster
            .put_segment(1, first, entries, None)
            .expect("stored");
        manual_backup(&clone);
        original.run(5, "write");
        merge_store(&clone, &original);
        let plan = original.repository().plan(target(Until::End));
        assert!(matches!(plan, Err(Error::ForeignBackup { .. })));
    }
}

#[test]
fn a_member_whose_wal_starts_at_the_end_of_the_repository_leaves_no_gap() {
    let [world, _] = diverged_pair();
    world.truncate_logs(|it| it.applied);
    MEMBERS.for_each(|id| world.restart(id));
    world.state.lock().can_capture = false;
    world.run(5, "write");
    idle(&world, 5);
    let restored = restored_index(&world, target(Until::End));
    assert_eq!(restored.expect("restorable"), end(&world));
    assert_eq!(problems(&world), [""; 0]);
}

#[test]
fn without_checksums_a_new_backup_follows_an_exact_join() {
    let [world, _] = diverged_pair();
    world.state.lock().has_checksums = false;
    world.truncate_logs(|it| it.applied);
    MEMBERS.for_each(|id| world.restart(id));
    world.run(30, "write");
    settle(&world);
    assert_eq!(verify(&world).past_gaps.len(), 1);
}

#[test]
fn a_listing_ends_at_a_segment_with_another_predecessor() {
    let [original, clone] = diverged_pair();
    copy_store(&original, &clone);
    original.run(2, "write");
    idle(&original, 5);
    let last = end(&original);
    write_through(&clone, last + 5);
    clone.truncate_logs(|_| last - 1);
    clone.state.lock().can_capture = false;
    clone.run(10, "write");
    merge_store(&clone, &original);
    assert_restorable_only_through(&original, last);
}

#[test]
fn a_listing_ends_at_segments_that_contradict_each_other() {
    let original = World::new(1, 1_000);
    original.run(10, "write");
    idle(&original, 5);
    let (last, clone) = (end(&original), original.copy(2));
    for world in [&original, &clone] {
        write_through(world, last + 5);
        idle(world, 5);
    }
    merge_store(&clone, &original);
    assert_restorable_only_through(&original, last);
}

#[test]
fn a_listing_ends_at_a_backup_of_another_history() {
    let [original, clone] = diverged_pair();
    write_through(&clone, 25);
    manual_backup(&clone);
    merge_store(&clone, &original);
    assert_restorable_only_through(&original, 25);
}

#[test]
fn a_backup_of_an_earlier_release_without_a_fingerprint_is_continued() {
    let world = World::new(1, 1_000);
    idle(&world, 10);
    remove_fingerprint(&world, backups(&world)[0]);
    let is_log = |key: &str| key.contains("/wal/") || key.ends_with("/shipped");
    world.state.lock().objects.retain(|key, _| !is_log(key));
    world.truncate_logs(|it| it.applied);
    MEMBERS.for_each(|id| world.restart(id));
    world.run(10, "write");
    settle(&world);
    assert_eq!(problems(&world), [""; 0]);
}

#[test]
fn an_idle_member_whose_shipped_wal_is_truncated_keeps_taking_backups() {
    let world = World::new(1, 40);
    world.run(10, "write");
    idle(&world, 20);
    world.truncate_logs(|it| it.applied);
    world.state.lock().can_mark = false;
    let before = backups(&world).pop();
    idle(&world, 60);
    assert!(backups(&world).pop() > before);
    assert_eq!(problems(&world), [""; 0]);
}

#[test]
fn a_listing_follows_the_older_backup_that_replaces_a_disputed_one() {
    let [original, clone] = diverged_pair();
    write_through(&clone, 200);
    idle(&clone, 10);
    remove_fingerprint(&clone, manual_backup(&clone));
    clone.run(5, "write");
    idle(&clone, 10);
    merge_store(&clone, &original);
    original.run_until("write", || history_of(&original, 1).is_some());
    for name in [
        "continued".to_owned(),
        history_of(&original, 1).expect("forked"),
    ] {
        let repository = original.repository().with_history(Some(name.clone()));
        let plan = repository.plan(target(Until::End));
        let restored = plan.is_ok_and(|it| it.into_log(None).all(|entry| entry.is_ok()));
        let inventory = repository.inventory(None).expect("listed").remove(0);
        let listed = inventory.windows().last().map(|it| it.to.0);
        assert_eq!(listed == inventory.end(), restored, "{name}");
        assert!(restored, "{name}");
    }
}

#[test]
fn a_listing_reads_each_manifest_once() {
    let world = World::new(1, 1_000);
    world.run(5, "write");
    for _ in 0..10 {
        world.run(1, "write");
        remove_fingerprint(&world, manual_backup(&world));
    }
    idle(&world, 5);
    world.state.lock().gets.clear();
    let inventory = world.repository().inventory(None).expect("listed");
    let gets = world.state.lock().gets.clone();
    let manifests = gets.iter().filter(|(_, key)| key.contains("/backups/"));
    assert_eq!(manifests.count(), inventory[0].backups.len());
}

#[test]
fn a_disputed_backup_is_replaced_and_does_not_replace_a_bad_one() {
    for owner in [Owner::Manual, Owner::Member(1)] {
        let named = |index| BackupName {
            index,
            taken_ms: 0,
            owner,
        };
        let backups @ [older, disputed, bad] = [100, 200, 300].map(named);
        let fork = Fork {
            number: 1,
            name: "branch".to_owned(),
            parent: None,
            member: 1,
            found_ms: 0,
            witness: (400, String::new()),
            shared_through: 150,
            objects: [].into(),
            is_unproven: false,
            doubtful: [manifest_name(&disputed)].into(),
            continued: [].into(),
            unshared: [].into(),
        };
        let (forks, branch) = (vec![fork], None);
        let cluster = World::new(1, 1_000).repository().cluster(CLUSTER);
        let cluster = cluster.restricted_to(History { forks, branch });
        let mut findings = Findings::default();
        for backup in backups {
            let (object, error, read_ms) = (None, "corrupt".to_owned(), 0);
            let defect = (backup == bad).then_some(Defect { object, error });
            findings.backups.insert(backup, Verdict { read_ms, defect });
        }
        let instead_of = |wanted, anonymous: &[BackupName]| {
            let lacks_fingerprint = |it: &BackupName| Ok(anonymous.contains(it));
            substitute(&cluster, &findings, &backups, wanted, lacks_fingerprint).expect("chosen")
        };
        assert_eq!(instead_of(bad, &[]), Some(disputed));
        assert_eq!(instead_of(bad, &[disputed]), Some(older));
        assert_eq!(instead_of(bad, &backups), Some(older));
        assert_eq!(instead_of(disputed, &[disputed]), Some(older));
    }
}
