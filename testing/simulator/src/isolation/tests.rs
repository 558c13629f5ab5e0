//! A history for every anomaly, and some that look odd and are right.
//!
//! `x+1` appends 1 to x, `x=1,2` has read 1 and 2 in it; before them stand the times of the first
//! statement and of the answer, and how it ended.

use super::*;

fn parse(line: &str) -> Transaction {
    let mut words = line.split_whitespace();
    let mut word = || words.next().unwrap();
    let (invoked, returned) = word().split_once("..").unwrap();
    let outcome = match word() {
        "committed" => Outcome::Done(()),
        "aborted" => Outcome::Failed,
        "unknown" => Outcome::Unknown,
        other => panic!("no outcome: {other}"),
    };
    let accesses = words.map(|word| match word.split_once('+') {
        Some((list, value)) => Access::Append(list.to_owned(), value.parse().unwrap()),
        None => {
            let (list, values) = word.split_once('=').unwrap();
            let values = values.split(',').filter(|value| !value.is_empty());
            Access::Read(
                list.to_owned(),
                values.map(|it| it.parse().unwrap()).collect(),
            )
        }
    });
    Transaction {
        invoked: invoked.parse().unwrap(),
        returned: returned.parse().unwrap_or(u64::MAX),
        accesses: accesses.collect(),
        outcome,
    }
}

fn judge(level: Level, history: &str) -> Result<(), Finding> {
    let lines = history.lines().map(str::trim).filter(|it| !it.is_empty());
    check(&lines.map(parse).collect::<Vec<_>>(), level)
}

#[test]
fn every_anomaly_is_found_by_its_name() {
    use Anomaly::*;
    let cases = [
        (
            Repeated,
            "0..1 committed x+1
             2..3 committed x=1,1",
        ),
        (Repeated, "0..1 committed x=7"),
        (Internal, "0..1 committed x+1 x="),
        (
            Internal,
            "0..9 committed x+1 x=2,1
             0..9 committed x+2 x=2,1",
        ),
        (
            WriteCycle,
            "0..9 committed x+1 y+1
             0..9 committed x+2 y+2
             10..11 committed x=1,2
             10..11 committed y=2,1",
        ),
        (
            AbortedRead,
            "0..9 aborted x+1
             0..9 committed x=1",
        ),
        (
            IntermediateRead,
            "0..9 committed x+1 x+2
             0..9 committed x=1",
        ),
        (
            IntermediateRead,
            "0..9 committed x+1 x+2
             0..9 committed x+3
             10..11 committed x=1,3,2",
        ),
        (
            CircularInformationFlow,
            "0..9 committed x+1 y=1
             0..9 committed y+1 x=1",
        ),
        (
            LostUpdate,
            "0..9 committed x= x+1
             0..9 committed x= x+2
             10..11 committed x=1,2",
        ),
        // The second has replaced the first.
        (
            LostUpdate,
            "0..9 committed x= x+1
             0..9 committed x= x+2
             10..11 committed x=2",
        ),
        (
            LostUpdate,
            "0..9 committed x+1
             0..9 committed x+2
             0..9 committed x=1
             10..11 committed x=2",
        ),
        // The reader sees a part of the other.
        (
            SingleAntiDependency,
            "0..9 committed x+1 y+1
             0..9 committed x=1 y=
             10..11 committed y=1",
        ),
        // A read that is not repeatable.
        (
            SingleAntiDependency,
            "0..9 committed x+1
             0..9 committed x= x=1",
        ),
        // What an aborted transaction has read counts, too.
        (
            SingleAntiDependency,
            "0..9 committed x+1 y+1
             0..9 aborted x=1 y=
             10..11 committed y=1",
        ),
        // Nobody acknowledged it, but it is there, and was there whole.
        (
            SingleAntiDependency,
            "0.. unknown x+1 y+1
             0..9 committed x=1 y=
             10..11 committed y=1",
        ),
        (
            SingleAntiDependency,
            "0.. unknown x+1 y+1
             0..9 committed x=1 y=",
        ),
        // Two readers see two writers in either order.
        (
            NonadjacentAntiDependencies,
            "0..9 committed x+1
             0..9 committed y+1
             0..9 committed x=1 y=
             0..9 committed x= y=1
             10..11 committed x=1 y=1",
        ),
        (
            StaleStart,
            "0..1 committed x+1
             2..3 committed x=
             4..5 committed x=1",
        ),
        // An older state than somebody has seen before.
        (
            StaleStart,
            "0.. unknown x+1
             2..3 aborted x=1
             4..5 committed x=",
        ),
    ];
    for (anomaly, history) in cases {
        for level in [Level::Snapshot, Level::Strict] {
            let finding = judge(level, history).expect_err(history);
            assert_eq!(finding.anomaly, anomaly, "{level:?}\n{history}\n{finding}");
        }
    }
}

#[test]
fn what_snapshot_isolation_allows_is_found_among_strict_transactions() {
    use Anomaly::*;
    let cases = [
        // Write skew: each misses the other's.
        (
            AntiDependencyCycle,
            "0..9 committed x= y+1
             0..9 committed y= x+1
             10..11 committed x=1 y=1",
        ),
        (
            AntiDependencyCycle,
            "0..9 committed x= y= x+1
             0..9 committed x= y= y+1
             10..11 committed x=1 y=1",
        ),
        // The second comes after the first for who reads both, and before it for the first.
        (
            AntiDependencyCycle,
            "0..9 committed x= y= x+1
             0..5 committed y+1
             6..7 committed x= y=1
             10..11 committed x=1 y=1",
        ),
        // One after the other, they ran as third, first, second: but the second had ended before
        // the third began.
        (
            RealTimeViolation,
            "0..9 committed y= x+1
             0..2 committed y+1
             4..5 committed x=
             10..11 committed x=1 y=1",
        ),
    ];
    for (anomaly, history) in cases {
        assert_eq!(judge(Level::Snapshot, history), Ok(()), "{history}");
        let finding = judge(Level::Strict, history).expect_err(history);
        assert_eq!(finding.anomaly, anomaly, "{history}\n{finding}");
    }
}

#[test]
fn what_is_right_passes() {
    let cases = [
        "",
        "0..1 committed x+1 y+1 x=1
         2..3 committed x=1 y=1 x+2 x+3 x=1,2,3
         4..5 committed x=1,2,3",
        // One misses the other, and could have come before it.
        "0..9 committed x= y= x+1
         0..9 committed y+1
         10..11 committed x=1 y=1",
        // Both are under way at once: the reader may see the other or not.
        "0..9 committed x+1
         0..9 committed x=
         0..9 committed x=1",
        // What an aborted transaction has appended is seen by itself alone.
        "0..1 aborted x+1 x=1
         2..3 committed x=",
        // Never answered, and never seen, or seen late.
        "0.. unknown x+1
         0.. unknown x+2
         2..3 committed x=
         4..5 committed x=2",
        // Appended while nobody looked any more.
        "0..9 committed x=
         0..9 committed x+1
         0..9 committed x+2",
        // Equal times overlap.
        "0..5 committed x+1
         5..9 committed x=
         10..11 committed x=1",
    ];
    for history in cases {
        for level in [Level::Snapshot, Level::Strict] {
            assert_eq!(judge(level, history), Ok(()), "{level:?}\n{history}");
        }
    }
}

#[test]
fn a_finding_names_transactions_and_lists() {
    let history = "0..1 committed x+1
                   2..3 committed x=
                   4..5 committed x=1";
    let says = judge(Level::Snapshot, history).unwrap_err().says;
    assert!(
        says.contains("T1 (2..3) began after T0 (0..1) had ended"),
        "{says}"
    );
    assert!(
        says.contains("T1 (2..3) read x without what T0 (0..1) appended"),
        "{says}"
    );
}
