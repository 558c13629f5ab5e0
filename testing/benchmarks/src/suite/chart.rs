//! The report as an SVG chart: for every workload and data size, a bar from 1 to the ratio on a
//! logarithmic axis, and the ratio as a number. A bar beyond the axis ends in an arrowhead.
//!
//! The chart paints its own background, so it is legible on any page; where the viewer prefers a
//! dark scheme, its style sheet switches the colors.

use super::results::{Ratio, Row, Run};
use super::workloads::Group;

const MARGIN: f64 = 16.0;
const LABEL_WIDTH: f64 = 290.0;
const AXIS_WIDTH: f64 = 230.0;
/// An axis and the numbers to its right.
const PANEL_WIDTH: f64 = AXIS_WIDTH + 70.0;
const HEADER_HEIGHT: f64 = 106.0;
const ROW_HEIGHT: f64 = 16.0;
const RATIO_MIN: f64 = 0.02;
const RATIO_MAX: f64 = 10.0;
const TICKS: [f64; 6] = [0.03, 0.1, 0.3, 1.0, 3.0, 10.0];
const STYLE: &str = "text{font-family:system-ui,'Segoe UI',Helvetica,Arial,sans-serif;fill:#1f2328}\
    .page{fill:#fff}.band{fill:#eef1f4}.grid{stroke:#d1d9e0}.par{stroke:#1f2328}\
    .note{fill:#59636e}.win{fill:#0969da}.loss{fill:#bc4c00}.ring{fill:#fff;stroke:#1f2328}\n\
    @media (prefers-color-scheme:dark){text{fill:#e6edf3}.page{fill:#0d1117}.band{fill:#21262d}\
    .grid{stroke:#3d444d}.par{stroke:#e6edf3}.note{fill:#9198a1}.win{fill:#4493f8}\
    .loss{fill:#f0883e}.ring{fill:#0d1117;stroke:#e6edf3}}";

/// One line of the chart.
enum Line<'a> {
    Heading(Group),
    Workload(&'a str),
}

pub(super) fn svg(runs: &[Run]) -> String {
    let lines = lines(runs);
    let width = (2.0 * MARGIN + LABEL_WIDTH + PANEL_WIDTH * runs.len() as f64).max(640.0);
    let bottom = top_of(lines.len());
    let height = bottom + MARGIN;
    let mut parts = vec![
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' \
             viewBox='0 0 {width} {height}' font-size='12' role='img'>"
        ),
        "<title>Time of Collection Store relative to MongoDB, by workload</title>".to_owned(),
        format!("<style>{STYLE}</style>"),
        format!("<rect class='page' width='{width}' height='{height}' rx='6'/>"),
        text(
            MARGIN,
            26.0,
            "font-size='16' font-weight='bold'",
            "Time relative to MongoDB (lower is better)",
        ),
        text(
            MARGIN,
            44.0,
            "class='note'",
            "Three members each. Our reads are linearizable. Bars compare with MongoDB's default reads,",
        ),
        text(
            MARGIN,
            59.0,
            "class='note'",
            "circles with its linearizable reads. Bold figures are geometric means.",
        ),
    ];
    for (at, line) in lines.iter().enumerate() {
        let top = top_of(at);
        parts.push(match line {
            Line::Heading(group) => format!(
                "<rect class='band' x='8' y='{top}' width='{}' height='{ROW_HEIGHT}'/>{}",
                width - MARGIN,
                text(MARGIN, top + 12.0, "font-weight='bold'", group.title()),
            ),
            Line::Workload(name) => text(MARGIN + 8.0, top + 12.0, "", name),
        });
    }
    for (at, run) in runs.iter().enumerate() {
        let left = MARGIN + LABEL_WIDTH + PANEL_WIDTH * at as f64;
        parts.extend(axis(run, left, bottom));
        parts.extend(bars(run, left, &lines));
    }
    parts.push("</svg>\n".to_owned());
    parts.join("\n")
}

/// Every workload that some run has, under the heading of its group.
fn lines(runs: &[Run]) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    for group in Group::ALL {
        let mut names: Vec<&str> = Vec::new();
        for row in runs.iter().flat_map(|run| run.rows_of(group)) {
            if !names.contains(&row.name.as_str()) {
                names.push(&row.name);
            }
        }
        lines.extend((!names.is_empty()).then_some(Line::Heading(group)));
        lines.extend(names.into_iter().map(Line::Workload));
    }
    lines
}

fn axis(run: &Run, left: f64, bottom: f64) -> Vec<String> {
    let (middle, style) = (
        left + AXIS_WIDTH / 2.0,
        "text-anchor='middle' font-weight='bold'",
    );
    let mut parts = vec![text(middle, HEADER_HEIGHT - 22.0, style, &run.title())];
    for tick in TICKS {
        let x = left + offset(tick);
        let class = if tick == 1.0 { "par" } else { "grid" };
        let style = "class='note' text-anchor='middle'";
        parts.push(text(x, HEADER_HEIGHT - 5.0, style, &tick.to_string()));
        parts.push(format!(
            "<path class='{class}' d='M{x:.1} {HEADER_HEIGHT}V{bottom}'/>"
        ));
    }
    parts
}

fn bars(run: &Run, left: f64, lines: &[Line<'_>]) -> Vec<String> {
    let mut parts = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let middle = top_of(at) + ROW_HEIGHT / 2.0;
        let figure = |style: &str, figure: &str| {
            let style = format!("text-anchor='end' {style}");
            text(left + AXIS_WIDTH + 52.0, middle + 4.0, &style, figure)
        };
        match line {
            Line::Heading(group) => {
                let mean = run.mean(*group, Row::ratio).map(Ratio::Exact);
                parts.extend(mean.map(|it| figure("font-weight='bold'", &it.to_string())));
            }
            Line::Workload(name) => {
                let Some(row) = run.rows.iter().find(|row| row.name == *name) else {
                    continue;
                };
                match row.ratio() {
                    Some(ratio) => {
                        let style = if ratio.value() > 1.0 {
                            "class='loss'"
                        } else {
                            ""
                        };
                        parts.push(bar(left, middle, ratio.value()));
                        parts.push(figure(style, &ratio.to_string()));
                    }
                    None if row.problems().is_empty() => {
                        parts.push(figure("class='note'", "not run"))
                    }
                    None => parts.push(figure("class='loss'", "failed")),
                }
                parts.extend(row.linearizable_ratio().map(|ratio| {
                    let x = left + offset(ratio.value());
                    format!("<circle class='ring' cx='{x:.1}' cy='{middle}' r='3.5'/>")
                }));
            }
        }
    }
    parts
}

fn bar(left: f64, middle: f64, ratio: f64) -> String {
    let (from, to) = (left + offset(1.0), left + offset(ratio));
    let (class, outward) = if ratio > 1.0 {
        ("loss", 6.0)
    } else {
        ("win", -6.0)
    };
    let is_cut = !(RATIO_MIN..=RATIO_MAX).contains(&ratio);
    let tip = if is_cut { to + outward } else { to };
    let (top, bottom) = (middle - 5.0, middle + 5.0);
    format!(
        "<path class='{class}' d='M{from:.1} {top}H{to:.1}L{tip:.1} {middle}L{to:.1} {bottom}H{from:.1}Z'/>"
    )
}

/// The distance of a ratio from the left end of its axis.
fn offset(ratio: f64) -> f64 {
    let ratio = ratio.clamp(RATIO_MIN, RATIO_MAX);
    AXIS_WIDTH * (ratio / RATIO_MIN).ln() / (RATIO_MAX / RATIO_MIN).ln()
}

fn top_of(line: usize) -> f64 {
    HEADER_HEIGHT + ROW_HEIGHT * line as f64
}

fn text(x: f64, y: f64, attributes: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x='{x:.1}' y='{y}' {attributes}>{content}</text>")
}
