//! Golden plans: `tests/golden/plans/PASS.txt` shows what one pass makes of some pipelines.
//!
//! A line that begins with `[` is a pipeline in Extended JSON, and the indented lines after it are
//! the result. `CSTORE_ACCEPT=1` replaces the results, to be reviewed as a diff.

use std::fs;
use std::path::Path;

use bson::{Bson, RawBson, doc};
use document::display;

use super::equivalence::Rows;
use crate::aggregation::optimizer::Pass;
use crate::aggregation::optimizer::narrowing::Hints;
use crate::aggregation::pipeline::Pipeline;
use crate::wanted::Wanted;

/// One line for each step, with the hints that apply to it.
fn outline(plan: &Pipeline) -> Vec<String> {
    let lines = plan.stages.iter().enumerate().map(|(position, step)| {
        let mut line = display::document(&step.shown().expect("no stage is internal"));
        let unwinding = step.as_other().and_then(|it| it.unwinding());
        if let Some(fields) = unwinding.and_then(|it| it.repeated_fields.as_ref()) {
            line += &format!(", repeats only {fields:?}");
        }
        if let Some(wanted) = plan.hints.wanted_by(step) {
            line += &format!(", gets only {}", paths(wanted));
        }
        if let Some((steps, aside)) = plan.hints.aside(&plan.stages[position..]) {
            line += &format!(", {steps} steps carry only {}", paths(&aside.touched));
        }
        line
    });
    lines.collect()
}

fn paths(wanted: &Wanted) -> String {
    let Wanted::Fields(fields) = wanted else {
        return String::new();
    };
    let fields = fields
        .iter()
        .map(|(name, below)| name.to_owned() + &paths(below));
    format!("({})", Vec::from_iter(fields).join(" "))
}

fn check(name: &str, result: impl Fn(Pipeline, &Rows) -> Vec<String>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/plans/{name}.txt"));
    let script = fs::read_to_string(&path).expect("each pass has a script");
    let mut replayed = String::new();
    for line in script.lines().filter(|it| !it.starts_with(' ')) {
        replayed += &format!("{line}\n");
        if line.starts_with('[') {
            let json: serde_json::Value = serde_json::from_str(line).expect("JSON");
            let stages = Bson::try_from(json).expect("Extended JSON");
            let stages = RawBson::try_from(stages).expect("BSON");
            let rows = Rows::new(&[1, 2, 3].map(|n| doc! { "_id": n, "a": n }));
            let plan = Pipeline::parse(
                stages.as_array().expect("an array"),
                &rows.context().for_analysis(),
            );
            let lines = result(plan.expect("a valid pipeline"), &rows);
            replayed.extend(lines.iter().map(|it| format!("    {it}\n")));
        }
    }
    if std::env::var_os("CSTORE_ACCEPT").is_some() {
        fs::write(&path, replayed).expect("a writable script");
    } else {
        assert!(script == replayed, "{name} is now:\n{replayed}");
    }
}

#[test]
fn each_rewriting_pass_gives_its_golden_plans() {
    for pass in Pass::ALL {
        check(&format!("{pass:?}").to_lowercase(), |mut plan, _| {
            pass.run(&mut plan.stages, &plan.context, &|_| true);
            outline(&plan)
        });
    }
}

#[test]
fn narrowing_gives_its_golden_plans() {
    check("narrowing", |mut plan, _| {
        plan.hints = Hints::plan(&mut plan.stages, Wanted::Whole).0;
        outline(&plan)
    });
}

/// The result is the queries of the other collection.
#[test]
fn hoisting_gives_its_golden_plans() {
    check("hoisting", |plan, rows| {
        rows.run(&plan).expect("no stage fails");
        let queries = rows.queries.lock().expect("the pipeline has ended");
        let queries = queries.iter().map(|it| display::value((&**it).into()));
        queries.collect()
    });
}
