//! The page of `cstore top`. The most urgent sections come first, since a short terminal shows only
//! the top.

use std::time::Duration;

use bson::Document;

use super::activity::{Activity, Course, Member};
use super::layout::{Column, Line, Piece, Size, Style, piece, stack, table};
use crate::cli::status::integer;
use crate::cli::witness_log;

/// Maximum rows per list.
const ROWS_MAX: usize = 10;

/// Renders the page to fit `size`.
pub(super) fn lines(activity: &Activity, size: Size) -> Vec<Line> {
    let mut sections = vec![vec![state(activity)], members(activity, size.width)];
    let pinned = sections.len();
    sections.push(course(&activity.course, size.width));
    sections.extend([
        events(activity),
        collections(activity, size.width),
        running(activity, size.width),
        slow(activity, size.width),
        transactions(activity, size.width),
        search_indexes(activity, size.width),
    ]);
    stack(sections, pinned, size)
}

fn state(activity: &Activity) -> Line {
    let mut line = vec![piece(&activity.replica_set, Style::Strong)];
    line.push(match activity.leader {
        Some(leader) => piece(
            format!("  leader {leader}, term {}", activity.term),
            Style::Good,
        ),
        None => piece("  no leader: writes are blocked", Style::Bad),
    });
    let lost = activity.members.iter().filter(|it| !it.status.reachable);
    let lost: Vec<String> = lost.map(|member| member.status.id.to_string()).collect();
    if !lost.is_empty() {
        let noun = if lost.len() == 1 { "member" } else { "members" };
        line.push(piece(
            format!("  unreachable: {noun} {}", lost.join(", ")),
            Style::Bad,
        ));
    }
    if activity.joint {
        line.push(piece("  membership change in progress", Style::Plain));
    }
    let seen = format!(
        "  {} UTC via member {}",
        time(activity.now_ms),
        activity.member
    );
    line.push(piece(seen, Style::Quiet));
    line
}

fn members(activity: &Activity, width: usize) -> Vec<Line> {
    let all = &activity.members;
    let style = |member: &Member| match member.status.reachable {
        true if Some(member.status.id) == activity.leader => Style::Strong,
        true => Style::Plain,
        false => Style::Quiet,
    };
    let column = |cell: &dyn Fn(&Member) -> String| {
        let cells = all.iter().map(|member| piece(cell(member), style(member)));
        cells.collect::<Vec<_>>()
    };
    let known = |cell: fn(&Member) -> String| {
        column(&|member| match member.status.reachable {
            true => cell(member),
            false => "-".to_owned(),
        })
    };
    let role = all.iter().map(|member| match member.status.reachable {
        true if Some(member.status.id) == activity.leader => piece("leader", Style::Good),
        true => piece(member.status.part(), Style::Plain),
        false => piece("unreachable", Style::Bad),
    });
    let mut lines = table(
        vec![
            Column::numbers("id", 0, column(&|it| it.status.id.to_string())),
            Column::new("address", 0, column(&|it| it.status.listen.clone())),
            Column::new("role", 0, role.collect()),
            Column::numbers(
                "lag",
                1,
                known(|it| count(it.status.lag_entries.unwrap_or(0))),
            ),
            Column::numbers("writes/s", 2, known(|it| rate(it.writes))),
            Column::numbers("reads/s", 2, known(|it| rate(it.reads))),
            Column::numbers("conns", 4, known(|it| count(it.connections))),
            Column::numbers("streams", 6, known(|it| count(it.change_streams))),
            Column::numbers("memory", 3, known(|it| bytes(&it.memory, "resident"))),
            Column::numbers(
                "disk free",
                3,
                known(|it| bytes(&it.space, "disk_free_bytes")),
            ),
            Column::numbers("uptime", 5, known(|it| span(it.uptime_s * 1_000))),
            Column::numbers("lag time", 7, known(|it| it.status.lag_time())),
            Column::numbers("round trip", 7, known(|it| it.status.round_trip())),
            Column::new("tags", 7, column(&|it| it.status.tag_list())),
        ],
        width,
    );
    for member in all {
        let status = &member.status;
        let full = status
            .disk_full
            .as_ref()
            .map(|what| format!("disk is full ({what})"));
        let archive = status
            .archive_error
            .as_ref()
            .map(|what| format!("archive: {what}"));
        let backup = status.backup.as_ref().and_then(|it| it.error.clone());
        let log = status.witness_log.as_ref();
        let log = log.filter(|it| witness_log::needs_attention(it));
        let log = log.map(witness_log::describe);
        for trouble in [status.error.clone(), full, log, archive, backup]
            .into_iter()
            .flatten()
        {
            lines.push(vec![piece(
                format!("member {}: {trouble}", status.id),
                Style::Bad,
            )]);
        }
    }
    let warnings = activity.warnings.iter();
    lines.extend(warnings.map(|warning| vec![piece(warning, Style::Bad)]));
    // The averaging window gets its own line: in the column headers it would push other columns off
    // a narrow terminal.
    let window = "writes/s and reads/s: average of the last 5 s";
    lines.push(vec![piece(window, Style::Quiet)]);
    lines
}

/// Write and read rates, with latencies and sparklines.
fn course(course: &Course, width: usize) -> Vec<Line> {
    let last = |times: &[Option<f64>]| piece(millis(times.last().copied().flatten()), Style::Plain);
    let rates = [&course.writes, &course.reads];
    let now = rates.map(|rates| piece(count(rates.last().copied().unwrap_or(0)), Style::Strong));
    let of_each = |writes: &[Option<f64>], reads: &[Option<f64>]| vec![last(writes), last(reads)];
    let columns = || {
        vec![
            Column::new(
                "last second",
                0,
                vec![piece("writes", Style::Plain), piece("reads", Style::Plain)],
            ),
            Column::numbers("ops/s", 0, now.to_vec()),
            Column::numbers("p50", 2, of_each(&course.write_p50, &course.read_p50)),
            Column::numbers("p95", 3, of_each(&course.write_p95, &course.read_p95)),
            Column::numbers("p99", 1, of_each(&course.write_p99, &course.read_p99)),
        ]
    };
    let mut lines = table(columns(), width);
    let taken: usize = lines[0]
        .iter()
        .map(|piece| piece.text.chars().count())
        .sum();
    let left = width.saturating_sub(taken).min(60);
    if left >= 10 {
        for (line, rates) in lines[1..].iter_mut().zip(rates) {
            line.push(piece(
                bars(&rates[rates.len().saturating_sub(left)..]),
                Style::Good,
            ));
        }
    }
    lines
}

/// A sparkline with one character per number.
fn bars(numbers: &[i64]) -> String {
    const HEIGHTS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let most = numbers.iter().copied().max().unwrap_or(0).max(1);
    let height = |number: &i64| match number {
        0 => ' ',
        _ => HEIGHTS[((number * 8 - 1) / most).clamp(0, 7) as usize],
    };
    numbers.iter().map(height).collect()
}

fn events(activity: &Activity) -> Vec<Line> {
    let line = |event: &super::activity::Event| {
        let style = match event.severity.as_str() {
            "info" => Style::Plain,
            _ => Style::Bad,
        };
        let mut line = vec![
            piece(format!("{}  ", time(event.at_ms)), Style::Quiet),
            piece(&event.sentence, style),
        ];
        // If only one member reported the event, name that member, since the event may be local to
        // it.
        if let [member] = event.members[..]
            && activity.members.len() > 1
        {
            line.push(piece(format!("  member {member}"), Style::Quiet));
        }
        line
    };
    titled(
        "recent events",
        activity.events.iter().take(ROWS_MAX).map(line).collect(),
    )
}

fn titled(title: &str, rows: Vec<Line>) -> Vec<Line> {
    match rows.is_empty() {
        true => rows,
        false => std::iter::once(vec![piece(title, Style::Quiet)])
            .chain(rows)
            .collect(),
    }
}

/// A table of the first `ROWS_MAX` rows, or no lines if `rows` is empty.
fn list<T>(
    rows: &[T],
    width: usize,
    columns: impl Fn(&dyn Fn(fn(&T) -> String) -> Vec<Piece>) -> Vec<Column>,
) -> Vec<Line> {
    let rows = &rows[..rows.len().min(ROWS_MAX)];
    if rows.is_empty() {
        return Vec::new();
    }
    let cells = |cell: fn(&T) -> String| {
        let cells = rows.iter().map(|row| piece(cell(row), Style::Plain));
        cells.collect()
    };
    table(columns(&cells), width)
}

fn collections(activity: &Activity, width: usize) -> Vec<Line> {
    list(&activity.collections, width, |cells| {
        vec![
            Column::new(
                "busiest collections (5-10 s)",
                0,
                cells(|it| it.namespace.clone()),
            ),
            Column::numbers("writes/s", 1, cells(|it| rate(it.writes))),
            Column::numbers("avg write", 3, cells(|it| mean(it.write_ms, it.writes))),
            Column::numbers("reads/s", 1, cells(|it| rate(it.reads))),
            Column::numbers("avg read", 2, cells(|it| mean(it.read_ms, it.reads))),
        ]
    })
}

fn running(activity: &Activity, width: usize) -> Vec<Line> {
    list(&activity.running, width, |cells| {
        vec![
            Column::new("running ops", 0, cells(|it| it.command.clone())),
            Column::numbers("elapsed", 0, cells(|it| span(it.running_ms))),
            Column::new("collection", 0, cells(|it| it.namespace.clone())),
            Column::new("plan", 2, cells(|it| it.plan.clone().unwrap_or_default())),
            Column::numbers("opid", 1, cells(|it| it.id.to_string())),
            Column::numbers("member", 1, cells(|it| it.member.to_string())),
        ]
    })
}

fn slow(activity: &Activity, width: usize) -> Vec<Line> {
    list(&activity.slow, width, |cells| {
        vec![
            Column::new("slow ops", 0, cells(|it| it.command.clone())),
            Column::numbers("duration", 0, cells(|it| span(it.took_ms))),
            Column::numbers("count", 2, cells(|it| count(it.times))),
            Column::new("collection", 0, cells(|it| it.namespace.clone())),
            Column::new("plan", 1, cells(|it| it.plan.clone().unwrap_or_default())),
            Column::numbers(
                "examined",
                2,
                cells(|it| it.documents_examined.map_or("-".to_owned(), count)),
            ),
            Column::new("last seen", 3, cells(|it| time(it.at_ms))),
        ]
    })
}

fn transactions(activity: &Activity, width: usize) -> Vec<Line> {
    list(&activity.transactions, width, |cells| {
        let client = |it: &super::activity::OpenTransaction| {
            let names = [it.app_name.clone(), it.client.clone()];
            names.into_iter().flatten().collect::<Vec<_>>().join(", ")
        };
        vec![
            Column::numbers("open transactions", 0, cells(|it| span(it.open_ms))),
            Column::new(
                "state",
                0,
                cells(|it| if it.active { "active" } else { "idle" }.to_owned()),
            ),
            Column::numbers("documents", 1, cells(|it| count(it.documents))),
            Column::new("client", 2, cells(client)),
            Column::numbers("member", 3, cells(|it| it.member.to_string())),
        ]
    })
}

fn search_indexes(activity: &Activity, width: usize) -> Vec<Line> {
    list(&activity.search_indexes, width, |cells| {
        let memory = cells(|it| indicatif::BinaryBytes(it.memory_bytes).to_string());
        vec![
            Column::new("search indexes", 0, cells(|it| it.name.clone())),
            Column::new("collection", 0, cells(|it| it.namespace.clone())),
            Column::new("state", 0, cells(|it| it.state.clone())),
            Column::numbers("documents", 2, cells(|it| count(it.documents))),
            Column::numbers("lag", 2, cells(|it| count(it.lag_documents))),
            Column::numbers("memory", 3, memory),
            Column::numbers("member", 1, cells(|it| it.member.to_string())),
        ]
    })
}

fn mean(total_ms: f64, operations: f64) -> String {
    millis((operations > 0.0).then(|| total_ms / operations))
}

fn count(number: i64) -> String {
    indicatif::HumanCount(number.max(0).cast_unsigned()).to_string()
}

fn rate(rate: f64) -> String {
    match rate {
        0.05..10.0 => format!("{rate:.1}"),
        _ => count(rate.round() as i64),
    }
}

fn millis(time: Option<f64>) -> String {
    match time {
        None => "-".to_owned(),
        Some(time) if time < 10.0 => format!("{time:.2} ms"),
        Some(time) => span(time.round() as i64),
    }
}

fn span(milliseconds: i64) -> String {
    match milliseconds {
        ..1_000 => format!("{milliseconds} ms"),
        10_000..60_000 => format!("{} s", milliseconds / 1_000),
        1_000..10_000 => format!("{:.1} s", milliseconds as f64 / 1_000.0),
        _ => {
            let time = Duration::from_millis(milliseconds.cast_unsigned());
            indicatif::HumanDuration(time).to_string()
        }
    }
}

fn bytes(numbers: &Document, field: &str) -> String {
    let number = integer(numbers, field).filter(|number| *number > 0);
    number.map_or("-".to_owned(), |number| {
        indicatif::BinaryBytes(number.cast_unsigned()).to_string()
    })
}

/// The time of day in UTC, as in the server log.
fn time(at_ms: i64) -> String {
    let at = jiff::Timestamp::from_millisecond(at_ms).unwrap_or_default();
    at.strftime("%H:%M:%S").to_string()
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::super::layout::plain;
    use super::*;

    /// A cluster that has just lost its leader.
    fn activity() -> Activity {
        let member = |id: i64, reachable: bool| {
            let error = (!reachable).then_some("h:2: connection refused");
            doc! {
                "id": id, "role": "follower", "voter": true, "listen": format!("host{id}:27017"),
                "reachable": reachable, "lag_entries": reachable.then_some(7_i64), "error": error,
                "uptime_s": 59_i64, "memory": {"resident": 3_i64 << 20}, "space": {},
                "reads": 1234.6, "writes": 0.25, "connections": 3_i64, "change_streams": 0_i64,
            }
        };
        Activity::read(&doc! {
            "now_ms": 0_i64, "member": 1_i64, "replica_set": "rs", "term": 5_i64, "leader": 3_i64,
            "members": [member(1, true), member(2, false), member(3, true)],
            "course": {
                "reads": [0_i64, 8_i64, 4_i64], "writes": [1_i64, 1_i64, 1_i64],
                "read_p50": [null, 0.5, 0.25], "write_p99": [1.0, 2.0, 70.4],
            },
            "slow": [{"command": "find", "namespace": "a.\u{1b}[2J", "took_ms": 1_500_i64, "times": 3_i64, "plan": "COLLSCAN"}],
            "events": [{"sentence": "member 3 elected leader", "severity": "info", "part": "election"}],
            "a_newer_field": 1,
        })
        .expect("an answer")
    }

    #[test]
    fn the_page_shows_the_leader_unreachable_members_and_slow_operations() {
        let wide = plain(&lines(
            &activity(),
            Size {
                width: 160,
                height: 60,
            },
        ));
        for expected in [
            "rs  leader 3, term 5  unreachable: member 2",
            "member 2: h:2: connection refused",
            "1,235",
            "writes           1",
            "70 ms",
            " █▄",
            "member 3 elected leader\n",
            "find         1.5 s      3  a.·[2J      COLLSCAN",
        ] {
            assert!(wide.contains(expected), "{expected:?} in\n{wide}");
        }
    }

    #[test]
    fn every_rate_is_labeled_with_its_averaging_window() {
        let mut busy = activity();
        busy.collections = vec![Default::default()];
        let text = plain(&lines(&busy, super::super::PIPE));
        for window in [
            "average of the last 5 s",
            "last second  ops/s",
            "(5-10 s)  writes/s",
        ] {
            assert!(text.contains(window), "{window:?} in\n{text}");
        }
    }

    #[test]
    fn several_unreachable_members_are_listed_with_a_plural_noun() {
        let mut degraded = activity();
        degraded.members[0].status.reachable = false;
        let text = plain(&[state(&degraded)]);
        assert!(text.contains("unreachable: members 1, 2"), "{text}");
    }

    #[test]
    fn every_member_is_shown_at_80x24_on_a_busy_cluster() {
        let size = Size {
            width: 80,
            height: 24,
        };
        for count in [3, 5, 7] {
            let mut busy = activity();
            busy.members.resize(count, busy.members[0].clone());
            busy.events = vec![Default::default(); ROWS_MAX];
            busy.collections = vec![Default::default(); ROWS_MAX];
            busy.running = vec![Default::default(); ROWS_MAX];
            busy.slow = vec![Default::default(); ROWS_MAX];
            busy.transactions = vec![Default::default(); ROWS_MAX];
            let text = plain(&lines(&busy, size));
            assert_eq!(text.matches(":27017").count(), count, "{text}");
            assert!(text.contains("connection refused"), "{text}");
            assert!(text.lines().count() <= size.height, "{text}");
        }
    }

    #[test]
    fn the_page_fits_a_small_terminal_and_keeps_the_member_table() {
        for (width, height) in [(40, 12), (20, 4), (3, 1), (0, 0)] {
            let size = Size { width, height };
            let text = plain(&lines(&activity(), size));
            assert!(text.lines().count() <= height, "{text}");
            assert!(
                text.lines().all(|line| line.chars().count() <= width),
                "{text}"
            );
        }
        let narrow = plain(&lines(
            &activity(),
            Size {
                width: 40,
                height: 12,
            },
        ));
        assert!(narrow.contains(" 2  host2:27017  unreachable"), "{narrow}");
    }
}
