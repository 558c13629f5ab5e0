//! Decides where the rows of a pipeline get smaller: fields that no later stage reads are dropped
//! before a stage that multiplies or holds rows, and those that only pass through some stages are
//! [set aside](crate::aggregation::set_aside).
//!
//! A hint names the stages that it is for, and lapses if they are replaced. It changes no result.

use std::sync::Arc;

use crate::aggregation::consumer::Consumer;
use crate::aggregation::dependencies;
use crate::aggregation::needs::add_sorted;
use crate::aggregation::set_aside::Aside;
use crate::aggregation::stage::{Stage, map};
use crate::aggregation::step::{Step, rows_wanted};
use crate::context::DocumentStream;
use crate::wanted::Wanted;

/// A smaller row is copied faster than it is narrowed.
const NARROWED_BYTES_MIN: usize = 256;
/// The same before a join, which often has a single match.
const NARROWED_FOR_JOIN_BYTES_MIN: usize = 1 << 10;
/// The untouched bytes that are set aside if that saves at least two copies of each row.
const ASIDE_BYTES_MIN: usize = 1 << 10;
/// The same if it saves copies only of the rows that are discarded, which may be none.
const ASIDE_FOR_FILTER_BYTES_MIN: usize = 4 << 10;
/// A longer run is divided, so that the analysis stays linear in the number of stages.
const RUN_STAGES_MAX: usize = 32;
/// Each hint has its own copy of the wanted paths.
const HINTS_MAX: usize = 64;
/// The largest limit of a sort for which the best rows of each document are selected beforehand.
const BEST_ROWS_MAX: usize = 1_000;

/// The hints of one pipeline.
#[derive(Debug, Clone, Default)]
pub struct Hints {
    narrowings: Vec<(Step, Arc<Narrowing>)>,
    asides: Vec<(Vec<Step>, Arc<Aside>)>,
}

#[derive(Debug)]
struct Narrowing {
    wanted: Wanted,
    bytes_min: usize,
}

impl Hints {
    /// Tells each stage what is wanted of its output, given that `later` is wanted of the last one's.
    /// Returns the hints, and what is wanted of the input.
    pub fn plan(stages: &mut [Step], mut later: Wanted) -> (Hints, Wanted) {
        let mut hints = Hints::default();
        for at in (0..stages.len()).rev() {
            if !later.is_whole()
                && let Some(stage) = stages[at].as_other()
                && let Some(informed) = stage.with_consumer(Consumer::Reader(&later))
            {
                stages[at].replace(informed);
            }
            later = dependencies::of_stage(&stages[at], later);
            if hints.narrowings.len() < HINTS_MAX
                && let Some(narrowing) = Narrowing::before(&stages[at..], &later)
            {
                hints
                    .narrowings
                    .push((stages[at].clone(), Arc::new(narrowing)));
            }
        }
        let mut start = 0;
        while start < stages.len() && hints.asides.len() < HINTS_MAX {
            start += hints.plan_run(&stages[start..]).max(1);
        }
        (hints, later)
    }

    /// Plans the run of streaming stages with which `stages` begin, and returns its length.
    fn plan_run(&mut self, stages: &[Step]) -> usize {
        if stages.len() < 2 || stages[0].as_other().is_none() {
            return 0;
        }
        let touched = stages.iter().take(RUN_STAGES_MAX);
        let mut touched = Vec::from_iter(touched.map_while(|it| touched_by(it)));
        // A later stage may read the large fields, which the discarded members need not carry.
        let filters_members =
            |at: &usize| is_unwind(&stages[at - 1]) && matches!(*stages[*at], Stage::Match(_));
        if let Some(at) = (1..touched.len()).find(filters_members) {
            let is_read_later = |paths: &Wanted| {
                paths.top_level().is_none_or(|names| {
                    names
                        .iter()
                        .any(|name| touched[..=at].iter().all(|it| it.field(name).is_none()))
                })
            };
            if touched[at + 1..].iter().any(is_read_later) {
                touched.truncate(at + 1);
            }
        }
        let (run, after) = stages.split_at(touched.len());
        let mut all = Wanted::shape();
        let best = after.split_first().and_then(|(next, rest)| {
            let Stage::Sort(sort) = &**next else {
                return None;
            };
            let limit = rows_wanted(rest).filter(|it| *it <= BEST_ROWS_MAX)?;
            add_sorted(sort, &mut all).then(|| (sort.clone(), limit))
        });
        let mut read = all.clone();
        while let Some(paths) = touched.pop() {
            let (before, rest) = run.split_at(touched.len());
            all.unite(paths.clone());
            read.unite(paths);
            if let Some(stage) = rest[0].as_other() {
                read = stage.wants(read);
            }
            // The members of an array have untouched fields of their own.
            let is_new_row = before.last().is_none_or(|it| is_unwind(it));
            let Some(bytes_min) = aside_bytes_min(rest, is_new_row, best.is_some()) else {
                continue;
            };
            let aside = Aside {
                touched: all.copied(),
                read: read.copied(),
                bytes_min,
                best: best.clone().filter(|_| rest.iter().any(|it| is_unwind(it))),
            };
            if !aside.touched.is_whole() {
                self.asides.push((rest.to_vec(), Arc::new(aside)));
            }
        }
        run.len()
    }

    /// Whether a hint applies before `stages`.
    pub fn has_any(&self, stages: &[Step]) -> bool {
        self.narrowing(&stages[0]).is_some() || self.aside(stages).is_some()
    }

    /// The input of `stage`, without the parts that nothing reads if dropping them pays.
    pub fn narrowed(&self, stage: &Step, input: DocumentStream) -> DocumentStream {
        let Some(narrowing) = self.narrowing(stage).cloned() else {
            return input;
        };
        map(input, move |row| {
            let is_large = row.as_bytes().len() >= narrowing.bytes_min;
            Ok(if is_large {
                narrowing.wanted.narrow(row)
            } else {
                row
            })
        })
    }

    /// What `stage` gets of a large row, if it is narrowed.
    #[cfg(test)]
    pub fn wanted_by(&self, stage: &Step) -> Option<&Wanted> {
        self.narrowing(stage).map(|it| &it.wanted)
    }

    fn narrowing(&self, stage: &Step) -> Option<&Arc<Narrowing>> {
        let found = self.narrowings.iter().find(|it| it.0.is(stage));
        found.map(|(_, narrowing)| narrowing)
    }

    /// The length of the run with which `stages` begin, and what to set aside for it.
    pub fn aside(&self, stages: &[Step]) -> Option<(usize, &Arc<Aside>)> {
        let begins = |run: &[Step]| {
            run.len() <= stages.len() && run.iter().zip(stages).all(|(a, b)| a.is(b))
        };
        let found = self.asides.iter().find(|(run, _)| begins(run));
        found.map(|(run, aside)| (run.len(), aside))
    }
}

impl Narrowing {
    fn before(stages: &[Step], wanted: &Wanted) -> Option<Narrowing> {
        let other = stages[0].as_other().filter(|_| !wanted.is_whole());
        let (unwinding, bytes_min) = match (&*stages[0], other) {
            (Stage::Sort(_), _) => (None, NARROWED_BYTES_MIN),
            (_, Some(_)) if is_unwound_join(stages) => (None, NARROWED_FOR_JOIN_BYTES_MIN),
            (_, Some(stage)) if stage.unwinding().is_some() || stage.holds_rows() => {
                (stage.unwinding(), NARROWED_BYTES_MIN)
            }
            _ => return None,
        };
        let mut wanted = wanted.copied();
        // Each member is copied only once, which is faster than narrowing it.
        if let Some(unwinding) = unwinding {
            wanted.add(unwinding.path.components(), Wanted::Whole);
        }
        (!wanted.is_whole()).then_some(Narrowing { wanted, bytes_min })
    }
}

/// The paths that a stage reads or writes, if it can be part of a run.
fn touched_by(stage: &Stage) -> Option<Wanted> {
    let mut paths = Wanted::shape();
    let is_known = match stage {
        Stage::Match(filter) => filter.add_needs(&mut paths),
        Stage::Skip(_) | Stage::Limit(_) => true,
        Stage::Sort(_) => false,
        Stage::Other(stage) => stage.add_touched(&mut paths),
    };
    is_known.then_some(paths)
}

/// The size from which fields are set aside for the stages `run`; `None` if that would not pay.
fn aside_bytes_min(run: &[Step], is_new_row: bool, is_sorted_next: bool) -> Option<usize> {
    let multiplies = is_unwind(&run[0]) || is_unwound_join(run);
    let copies = run.iter().filter(|it| it.as_other().is_some()).count();
    let joins = (0..run.len())
        .filter(|at| is_unwound_join(&run[*at..]))
        .count();
    let discards = |it: &Step| matches!(**it, Stage::Match(_) | Stage::Skip(_));
    match copies - joins {
        3.. if multiplies || is_new_row => Some(ASIDE_BYTES_MIN),
        2 if multiplies => Some(ASIDE_FOR_FILTER_BYTES_MIN),
        _ if multiplies && (is_sorted_next || run.iter().any(discards)) => {
            Some(ASIDE_FOR_FILTER_BYTES_MIN)
        }
        _ => None,
    }
}

fn is_unwind(stage: &Stage) -> bool {
    stage.as_other().is_some_and(|it| it.unwinding().is_some())
}

/// Whether `stages` begin with a join and the `$unwind` of its matches.
fn is_unwound_join(stages: &[Step]) -> bool {
    let [first, second, ..] = stages else {
        return false;
    };
    let pair = first.as_other().zip(second.as_other());
    is_unwind(second) && pair.is_some_and(|(join, next)| join.fused_with(next).is_some())
}
