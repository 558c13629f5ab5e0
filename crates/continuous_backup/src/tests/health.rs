//! Bad objects are found, reported and repaired, and "restorable up to" is true.

use super::*;

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Corrupt,
    Delete,
    Archive,
}

pub(super) const FAULTS: [Fault; 3] = [Fault::Corrupt, Fault::Delete, Fault::Archive];

pub(super) fn spoil(world: &World, key: &str, fault: Fault) {
    let mut state = world.state.lock();
    match fault {
        Fault::Corrupt => state.objects.get_mut(key).expect("listed").0[0] = 0,
        Fault::Delete => drop(state.objects.remove(key)),
        Fault::Archive => drop(state.archived.insert(key.to_owned())),
    }
}

/// The key of the first data object of the newest backup, which later backups share.
pub(super) fn shared_object(world: &Arc<World>) -> String {
    let newest = *backups(world).last().expect("a backup");
    let manifest = world.repository().cluster(CLUSTER).manifest(&newest);
    world
        .keys(&manifest.expect("readable").sections[0].objects[0].id)
        .remove(0)
}

#[test]
fn a_bad_data_object_is_reported_and_uploaded_again() {
    for fault in FAULTS {
        let world = World::new(1, 10_000);
        (0..30).for_each(|_| world.state.lock().append("write"));
        settle(&world);
        let key = shared_object(&world);
        spoil(&world, &key, fault);
        world.state.lock().can_capture = false;
        world.run_until("mark", || {
            MEMBERS
                .clone()
                .all(|id| world.status(id).restorable_ms.is_none())
        });
        assert!(MEMBERS.clone().all(|id| world.status(id).error.is_some()));
        assert!(reports(&world, 1, &key), "{fault:?}");
        let mut inventory = world.repository().inventory(None).expect("listed");
        assert!(inventory[0].exclude_bad_objects().expect("listed")[0].contains(&key));
        assert_eq!(inventory[0].windows(), []);
        world.state.lock().can_capture = true;
        settle(&world);
        assert_eq!(problems(&world), [""; 0]);
    }
}

#[test]
fn a_bad_segment_is_uploaded_again_or_else_causes_a_backup() {
    for (fault, is_in_wal) in FAULTS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let world = World::new(1, 10_000);
        world.run(8, "write");
        settle(&world);
        if !is_in_wal {
            world.truncate_logs(|it| it.retained_after);
        }
        spoil(&world, &world.keys("/wal/")[1], fault);
        if !is_in_wal {
            world.run_until("mark", || reports(&world, 2, "cannot be restored"));
            assert!(world.status(2).restorable_ms < Some(START_MS + 4_000));
        }
        world.run_until("mark", || {
            restored_index(&world, target(Until::End)).is_ok()
        });
        settle(&world);
        assert_eq!(
            backups(&world).len(),
            if is_in_wal { 1 } else { 2 },
            "{fault:?}"
        );
    }
}

#[test]
fn the_last_verified_backup_stays_and_is_restored_while_new_ones_are_bad() {
    let world = World::new(1, 20);
    world.run(30, "write");
    let good = *backups(&world).last().expect("a backup");
    // Member 3 takes the backups from now on, and the store archives its objects at once.
    world.state.lock().leader = 2;
    world.state.lock().members.entry(1).or_default().is_cut_off = true;
    world.state.lock().archives_uploads = Some("/data/");
    world.run(300, "write");
    assert!(backups(&world).len() < 25, "repairs back off");
    world.run_until("write", || reports(&world, 3, "InvalidObjectState"));
    let plan = world.repository().plan(target(Until::End));
    assert_eq!(plan.expect("restorable").backup(), good);
    assert!(world.status(3).restorable_ms > Some(START_MS + 300_000));
    assert_figure_is_true(&world);

    world.state.lock().archives_uploads = None;
    world.run_until("write", || !backups(&world).contains(&good));
}

#[test]
fn one_member_reads_back_within_the_rate_limit_and_another_takes_over() {
    let world = World::new(1, 10_000);
    // Allows one request per second.
    world.reconfigure(2, |it| it.bytes_per_second = 64 << 10);
    (0..2_000).for_each(|_| world.state.lock().append("write"));
    world.run(80, "mark");
    let gets = std::mem::take(&mut world.state.lock().gets);
    let is_content = |key: &str| key.contains("/data/") || key.contains("/wal/");
    let readers: Vec<_> = gets
        .iter()
        .filter(|it| is_content(&it.1))
        .map(|it| it.0)
        .collect();
    assert!(
        (70..=82).contains(&readers.len()) && readers.iter().all(|id| *id == 2),
        "{readers:?}"
    );
    assert_eq!(world.status(1).restorable_ms, None);
    world.state.lock().members.entry(2).or_default().is_cut_off = true;
    world.run_until("mark", || world.status(3).restorable_ms.is_some());
    let reads = world
        .state
        .lock()
        .gets
        .iter()
        .filter(|it| it.1.contains("/data/"))
        .count();
    assert!(reads < world.keys("/data/").len(), "the reading resumes");
}

#[test]
fn a_backup_is_verified_although_its_reader_keeps_restarting() {
    let world = World::new(1, 10_000);
    (0..1_000).for_each(|_| world.state.lock().append("write"));
    for _ in 0..10 {
        MEMBERS.for_each(|id| world.reconfigure(id, |it| it.bytes_per_second = 64 << 10));
        world.run(15, "mark");
    }
    assert!(world.status(1).restorable_ms.is_some());
}

#[test]
fn wal_counts_only_once_it_is_read_back() {
    let world = World::new(1, 10_000);
    settle(&world);
    world.run(30, "mark");
    let spoiled_ms = world.state.lock().wall_ms();
    world.state.lock().archives_uploads = Some("/wal/");
    world.state.lock().can_capture = false;
    for _ in 0..30 {
        world.run(1, "write");
        assert_eq!(world.status(1).restorable_ms, Some(spoiled_ms));
    }
}

#[test]
fn a_bad_object_of_an_older_backup_is_reported_until_it_expires() {
    for (fault, directory) in FAULTS
        .into_iter()
        .flat_map(|it| [(it, "/data/"), (it, "/wal/")])
    {
        let world = World::new(1, 20);
        MEMBERS.for_each(|id| world.reconfigure(id, |it| it.retention *= 2));
        world.run(30, "write");
        world.truncate_logs(|it| it.retained_after);
        let manifest = world
            .repository()
            .cluster(CLUSTER)
            .manifest(&backups(&world)[0]);
        let key = match directory {
            "/wal/" => world.keys(directory).remove(3),
            _ => world
                .keys(&manifest.expect("readable").sections[0].objects[0].id)
                .remove(0),
        };
        assert_eq!(world.status(1).older_defect, None);
        spoil(&world, &key, fault);
        world.run_until("write", || world.status(1).older_defect.is_some());
        assert_eq!(world.status(1).error, None);
        world.run_until("write", || world.status(1).older_defect.is_none());
        assert_eq!(problems(&world), [""; 0]);
    }
}

#[test]
fn a_bad_key_check_neither_stops_shipping_nor_admits_another_key() {
    for fault in FAULTS {
        let world = World::new(0, 10_000);
        settle(&world);
        spoil(&world, &world.keys("key-check")[0], fault);
        let keyless = World::new(1, 10_000);
        keyless.state.lock().objects = world.state.lock().objects.clone();
        keyless.run(2, "write");
        assert!(reports(&keyless, 1, "no key file"));
        assert_eq!(keyless.state.lock().puts, []);
        MEMBERS.for_each(|id| world.restart(id));
        world.run(2, "write");
        settle(&world);
    }
}

#[test]
fn the_repository_recovers_from_random_bad_objects() {
    for seed in seeds(3) {
        let world = World::new(seed, 20);
        world.run(10, "write");
        world.state.lock().fault_percent = 2;
        for _ in 0..30 {
            let keys = world.keys("");
            let mut state = world.state.lock();
            let key = state.random.choose(&keys).expect("not empty");
            let fault = *state.random.choose(&FAULTS).expect("not empty");
            drop(state);
            spoil(&world, key, fault);
            (0..3).for_each(|_| inject_fault(&world, true));
            world.run(2, "write");
        }
        world.heal();
        let healed = end(&world);
        world.run_until("write", || {
            backups(&world).first().is_some_and(|it| it.index > healed)
        });
        settle(&world);
        assert_eq!(problems(&world), [""; 0]);
    }
}

#[test]
fn a_long_wal_interval_stays_below_the_threshold_of_the_alert() {
    let (world, interval) = (World::new(1, 10_000), std::time::Duration::from_secs(200));
    MEMBERS.for_each(|id| world.reconfigure(id, |it| it.wal_interval = interval));
    settle(&world);
    for _ in 0..70 {
        world.run(10, "write");
        let best = MEMBERS
            .filter_map(|id| world.status(id).restorable_ms)
            .max();
        assert!(best > Some(world.state.lock().wall_ms() - 300_000));
    }
}

#[test]
fn a_member_with_a_full_disk_ships_long_before_a_long_interval_ends() {
    for full in MEMBERS {
        let world = World::new(1, 3_600);
        world.run(10, "write");
        for id in MEMBERS {
            world.reconfigure(id, |it| {
                it.wal_interval = std::time::Duration::from_secs(600)
            });
        }
        world.run(10, "write");
        let written = world.state.lock().log.len() as u64;
        let is_released = || world.state.lock().members[&full].retained_after >= written;
        world.run(10, "write");
        assert!(!is_released());
        let mut state = world.state.lock();
        state.members.get_mut(&full).expect("a member").is_disk_full = true;
        drop(state);
        world.run(20, "write");
        assert!(is_released(), "member {full}");
    }
}
