//! The report as Markdown: for each data size a summary, a row for every workload, the footprint,
//! and everything that went wrong.

use super::results::{Figures, Footprint, Outcome, Ratio, Row, Run, System, significant};
use super::workloads::Group;

const MIB: f64 = (1 << 20) as f64;

pub(super) fn markdown(runs: &[Run]) -> String {
    let sections = runs.iter().flat_map(|run| {
        let heading = vec![format!("### {}", run.title()), String::new(), setup(run)];
        [
            heading,
            summary(run),
            workloads(run),
            reads(run),
            footprint(run),
            problems(run),
        ]
    });
    let sections = sections.filter(|lines| !lines.is_empty());
    let sections: Vec<String> = sections.map(|lines| lines.join("\n") + "\n").collect();
    sections.join("\n")
}

fn setup(run: &Run) -> String {
    let others = |outcome: fn(&Row) -> &Outcome| {
        let figures = run.rows.iter().filter_map(|row| outcome(row).figures());
        let shares: Vec<f64> = figures.map(|it| it.others_share).collect();
        100.0 * shares.iter().fold(0.0, |sum, share| sum + share) / shares.len().max(1) as f64
    };
    format!(
        "{}\nOther processes used {:.0}% of the CPUs while cstore ran, and {:.0}% while MongoDB ran.",
        run.setup,
        others(|row| &row.cstore),
        others(|row| &row.mongodb),
    )
}

fn summary(run: &Run) -> Vec<String> {
    let rows = Group::ALL.into_iter().filter_map(|group| {
        let mean = Ratio::Exact(run.mean(group, Row::ratio)?);
        let ratios: Vec<Ratio> = run.rows_of(group).filter_map(Row::ratio).collect();
        let slower = ratios.iter().filter(|ratio| ratio.value() > 1.0).count();
        let (title, all) = (group.title(), run.rows_of(group).count());
        Some(format!(
            "| {title} | {mean} | {slower} | {} of {all} |",
            ratios.len()
        ))
    });
    table(
        "Group | Geometric mean of the ratios | Slower than MongoDB | Compared",
        rows,
    )
}

fn workloads(run: &Run) -> Vec<String> {
    let mut lines = Vec::new();
    for group in Group::ALL {
        if run.rows_of(group).next().is_some() {
            lines.push(format!("| **{}** | | | | | |", group.title()));
        }
        lines.extend(run.rows_of(group).map(|row| {
            let both = |cell: fn(&Figures) -> Option<f64>| {
                let side = |it: &Outcome| {
                    let number = it.figures().and_then(cell);
                    number.map_or("-".to_owned(), |it| significant(it, 2))
                };
                format!("{} / {}", side(&row.cstore), side(&row.mongodb))
            };
            format!(
                "| {} | {} | {} | {} | {} | {} |",
                name(row),
                time(&row.cstore),
                time(&row.mongodb),
                ratio(row.ratio()),
                both(|it| (it.operations > 1).then_some(it.p99_ms)),
                both(|it| (it.server_cpu_ms > 0.0).then_some(it.server_cpu_ms)),
            )
        }));
    }
    let header = "Workload | cstore, ms | MongoDB, ms | Ratio | p99, ms | Server CPU, ms";
    table(header, lines.into_iter())
}

fn reads(run: &Run) -> Vec<String> {
    let rows = run.rows.iter();
    let rows = rows.filter(|row| row.mongodb_linearizable != Outcome::NotRun);
    let rate = |it: &Outcome| {
        it.figures()
            .map_or("-".to_owned(), |it| significant(it.per_second, 2))
    };
    let rows = rows.map(|row| {
        format!(
            "| {} | {} | {} | {} | {} | {} |",
            name(row),
            rate(&row.cstore),
            rate(&row.mongodb),
            ratio(row.ratio()),
            rate(&row.mongodb_linearizable),
            ratio(row.linearizable_ratio()),
        )
    });
    let header = "Operations/s | cstore (linearizable) | MongoDB, default | Ratio of times \
                  | MongoDB, `linearizable` | Ratio of times";
    table(header, rows)
}

fn footprint(run: &Run) -> Vec<String> {
    let of = |system| run.footprints.get(&system);
    let Some((ours, theirs)) = of(System::Cstore).zip(of(System::Mongodb)) else {
        return Vec::new();
    };
    let row = |name: &str, bytes: fn(&Footprint) -> Option<u64>| {
        let [ours, theirs] = [bytes(ours)?, bytes(theirs)?].map(|it| it as f64 / MIB);
        let ratio = ratio(Some(Ratio::Exact(ours / theirs)));
        let [ours, theirs] = [ours, theirs].map(|it| significant(it, 2));
        Some(format!("| {name} | {ours} | {theirs} | {ratio} |"))
    };
    let rows = [
        row("Memory, empty", |it| Some(it.idle_memory)),
        row("Memory after the queries", |it| Some(it.memory)),
        row("Disk, collections and indexes", |it| it.data),
        row("Disk, including logs and history", |it| Some(it.disk)),
    ];
    table(
        "One member, MiB | cstore | MongoDB | Ratio",
        rows.into_iter().flatten(),
    )
}

fn problems(run: &Run) -> Vec<String> {
    let items = run.rows.iter().flat_map(|row| {
        let problems = row.problems().into_iter();
        problems.map(move |problem| format!("- {}: {}", name(row), problem.replace('\n', " ")))
    });
    items.collect()
}

/// A table whose first column is text and whose others are numbers; nothing without rows.
fn table(header: &str, rows: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<String> = rows.collect();
    if !lines.is_empty() {
        let rule = format!("|---|{}", "--:|".repeat(header.matches('|').count()));
        lines.splice(0..0, [format!("| {header} |"), rule]);
    }
    lines
}

/// Operators are set as code; two dollar signs in a line would otherwise enclose a formula.
fn name(row: &Row) -> String {
    let words = row.name.split(' ').map(|word| {
        let bare = word.trim_end_matches(',');
        if word.starts_with('$') {
            format!("`{bare}`{}", &word[bare.len()..])
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

fn time(outcome: &Outcome) -> String {
    match outcome {
        Outcome::NotRun => "-".to_owned(),
        Outcome::Measured(figures) => significant(figures.time_ms, 3),
        Outcome::TimedOut { limit_ms } => format!("≥ {}", significant(*limit_ms, 3)),
        Outcome::Failed(_) => "failed".to_owned(),
    }
}

fn ratio(ratio: Option<Ratio>) -> String {
    match ratio {
        Some(ratio) if ratio.value() > 1.0 => format!("**{ratio}**"),
        Some(ratio) => ratio.to_string(),
        None => "-".to_owned(),
    }
}
