//! Cluster time follows the planning times in the log, and only the log.

use bson::{Timestamp, doc};
use state_machine::{
    ChangedEntry, Command, Edition, Export, FEATURE_LEVEL_TIMING, Timing, index_of, timestamp_of,
};
use storage_engine::{LsmEngine, Options};
use writes::{Evaluation, PendingWrites};

use super::host::{Host, insert, write};
use super::transfer::import_into;

const START: u32 = 1_800_000_000;

fn at(seconds: u32, increment: u32) -> Timestamp {
    let time = START + seconds;
    Timestamp { time, increment }
}

fn ms(seconds: u32) -> i64 {
    i64::from(START + seconds) * 1_000 + 999
}

/// Inserts `count` new documents, planned `seconds` after the start. Returns the entry's time.
fn insert_at(host: &mut Host, edition: Edition, seconds: u32, count: i64) -> Timestamp {
    let first = 100 * host.machine.applied().index as i64;
    let documents = (first..first + count).map(|id| insert(doc! { "_id": id }));
    let mut command = write(documents.collect());
    command.now_ms = ms(seconds);
    host.apply_in(edition, &Command::Write(command));
    host.snapshot().cluster_time()
}

fn noop(host: &mut Host) -> Timestamp {
    host.machine.apply_noop(host.machine.applied().index + 1, 1);
    host.snapshot().cluster_time()
}

#[test]
fn log_positions_convert_both_ways() {
    for index in [0, 1, u64::from(u32::MAX), 1 << 32, (7 << 32) + 5] {
        assert_eq!(index_of(timestamp_of(index)), Some(index));
        assert!(timestamp_of(index).time > 0 && timestamp_of(index) < timestamp_of(index + 1));
    }
    assert_eq!(index_of(at(0, 0)), None);
}

#[test]
fn the_clock_starts_with_the_third_edition_and_never_goes_back() {
    let host = &mut Host::new();
    assert_eq!(insert_at(host, Edition::Second, 0, 3), timestamp_of(1));
    assert_eq!(host.machine.changes()[0], 1, "the released record format");
    assert_eq!(noop(host), timestamp_of(2));
    assert_eq!(insert_at(host, Edition::Third, 5, 3), at(5, 3));
    assert_eq!(noop(host), at(5, 4));
    assert_eq!(insert_at(host, Edition::Third, 1, 1), at(5, 5));
    assert_eq!(insert_at(host, Edition::Second, 6, 2), at(6, 2));
    let record = ChangedEntry::decode(host.machine.changes()).expect("a record");
    let times = record.times.expect("the clock runs");
    assert_eq!(
        [times.previous, times.at(0), times.at(1)],
        [at(5, 5), at(6, 1), at(6, 2)]
    );
}

#[test]
fn only_set_clock_makes_a_large_step() {
    let host = &mut Host::new();
    insert_at(host, Edition::Third, 0, 1);
    assert_eq!(insert_at(host, Edition::Third, 60, 1), at(60, 1));
    assert_eq!(insert_at(host, Edition::Third, 121, 1), at(60, 2));
    for (now_ms, expected) in [(ms(9_000), 1), (ms(0), 2), (i64::MAX, 3), (-1, 4)] {
        let set = Command::SetClock { now_ms };
        assert!(set.encode_for(6).is_err());
        host.apply(&set);
        assert_eq!(host.snapshot().cluster_time(), at(9_000, expected));
    }
}

#[test]
fn a_restart_at_any_entry_continues_with_the_same_times() {
    let (host, restarted) = (&mut Host::new(), &mut Host::new());
    for (seconds, count) in [
        (0, 1),
        (0, 1),
        (0, 0),
        (0, 0),
        (0, 4),
        (1, 0),
        (1, 1),
        (1, 1),
    ] {
        restarted.rotate();
        *restarted = Host::on(restarted.durable_copy());
        let [one, other] = [&mut *host, &mut *restarted].map(|host| {
            insert_at(host, Edition::Third, seconds, count);
            let reading = host.machine.reader().clock();
            (reading, host.machine.changes().to_vec())
        });
        assert_eq!(one, other);
    }
}

#[test]
fn a_snapshot_at_a_time_includes_the_entry_with_that_time() {
    let host = &mut Host::new();
    insert_at(host, Edition::Second, 0, 1);
    for (seconds, count) in [(1, 1), (1, 3), (4, 2), (4, 1)] {
        insert_at(host, Edition::Third, seconds, count);
    }
    let reader = host.machine.reader();
    for (time, index) in [
        (timestamp_of(1), Some(1)),
        (at(0, 1), None),
        (at(1, 1), Some(2)),
        (at(1, 2), Some(3)),
        (at(1, 4), Some(3)),
        (at(3, 7), Some(3)),
        (at(4, 0), Some(3)),
        (at(4, 1), Some(4)),
        (at(4, 3), Some(5)),
        (at(4, 4), None),
    ] {
        let snapshot = reader.snapshot_at_time(time).expect("no fault");
        assert_eq!(snapshot.map(|it| it.as_of()), index, "{time}");
    }
    assert_eq!(reader.time_at(3).expect("no fault"), Some(at(1, 4)));
    let held = reader.snapshot_at(2).expect("no fault");
    reader.release_old_versions();
    for (time, index) in [(at(1, 1), Some(2)), (at(1, 2), None), (at(4, 3), Some(5))] {
        let snapshot = reader.snapshot_at_time(time).expect("no fault");
        assert_eq!(snapshot.map(|it| it.as_of()), index, "{time}");
    }
    drop(held);
    assert_eq!(reader.time_at(3).expect("no fault"), None);
    assert!(
        reader
            .snapshot_at_time(at(4, 2))
            .is_ok_and(|it| it.is_none())
    );
}

#[test]
fn filled_timestamps_rise_across_restarts_with_wrong_clocks() {
    assert_timestamps_rise(|mut host| {
        host.rotate();
        Host::on(host.durable_copy())
    });
}

#[test]
fn filled_timestamps_rise_across_restores_with_wrong_clocks() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    assert_timestamps_rise(|host| {
        let backup = Export::without_members(host.snapshot()).expect("of the applied index");
        let index = backup.applied().index;
        let path = directory.path().join(index.to_string());
        let mut import = import_into(&path, index);
        for chunk in backup {
            import.chunk(&chunk.expect("no fault")).expect("valid");
        }
        import.finish().expect("complete");
        Host::on(LsmEngine::open(&path, Options::default()).expect("it opens"))
    });
}

/// Writes with several wall clocks, and calls `reopen` after each write.
fn assert_timestamps_rise(reopen: impl Fn(Host) -> Host) {
    let mut host = Host::new();
    insert_at(&mut host, Edition::Third, 0, 1);
    let empty = Timestamp {
        time: 0,
        increment: 0,
    };
    let cases = [
        (ms(5), at(5, 2)),
        (ms(5), at(5, 4)),
        (-1, at(5, 6)),
        (ms(9_000), at(5, 8)),
        (ms(6), at(6, 2)),
    ];
    for (index, (now_ms, expected)) in (2_u32..).zip(cases) {
        let mut command = write(vec![insert(doc! { "_id": index, "a": empty, "b": empty })]);
        command.now_ms = now_ms;
        let mut writer = PendingWrites::default().writer();
        let evaluation = test_writes::evaluate(
            &mut writer,
            &Command::Write(command),
            &host.machine.reader(),
            Default::default(),
        );
        let Ok(Evaluation::Ready(evaluated)) = evaluation else {
            panic!("there is no other writer");
        };
        let timing = Timing {
            appended_ms: now_ms,
            last_timestamp: evaluated.last_timestamp().map(|it| it.value),
        };
        let entry = timing.wrap(evaluated.command().encode(), FEATURE_LEVEL_TIMING);
        host.machine
            .apply(index.into(), 1, &entry)
            .expect("no fault");
        let stored = host.documents().pop().expect("it was inserted");
        assert_eq!(stored.get_timestamp("b").ok(), Some(expected));
        assert_eq!(host.snapshot().cluster_time(), expected);
        host = reopen(host);
    }
}

#[test]
fn a_snapshot_at_a_skipped_time_excludes_the_entry_that_skipped_it() {
    let host = &mut Host::new();
    insert_at(host, Edition::Third, 0, 1);
    for (index, filled) in [(2_u32, at(0, 10)), (3, at(1, 5))] {
        let documents = [0, 10].map(|id| insert(doc! { "_id": id + index }));
        let command = Command::Write(write(documents.into()));
        let timing = Timing {
            appended_ms: ms(0),
            last_timestamp: Some(filled),
        };
        let entry = timing.wrap(command.encode(), FEATURE_LEVEL_TIMING);
        host.machine
            .apply(index.into(), 1, &entry)
            .expect("no fault");
    }
    let reader = host.machine.reader();
    let read = || {
        [at(0, 9), at(0, 10), at(1, 4), at(1, 5)].map(|time| {
            let snapshot = reader.snapshot_at_time(time).expect("no fault");
            snapshot.expect("it is readable")
        })
    };
    let held = read();
    assert_eq!(
        held.each_ref().map(state_machine::Snapshot::as_of),
        [1, 2, 2, 3]
    );
    reader.release_old_versions();
    assert_eq!(read().map(|it| it.as_of()), [1, 2, 2, 3]);
}
