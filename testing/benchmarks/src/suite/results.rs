//! What a run measured, as saved in JSON, and the ratios derived from it.
//!
//! A ratio is our time divided by MongoDB's. A query that timed out counts as its time limit, which
//! makes the ratio a bound. A row that failed, or whose answers differ, has no ratio.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::shop::Shop;
use super::workloads::{Group, Workload};
use crate::statistics::geometric_mean;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum System {
    Cstore,
    Mongodb,
}

/// Both systems at one data size.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Run {
    pub scale: f64,
    /// MongoDB's version, and whether it is a debug build.
    pub mongodb: String,
    /// Our version, the settings and the machine, as sentences.
    pub setup: String,
    pub footprints: BTreeMap<System, Footprint>,
    pub rows: Vec<Row>,
}

/// Bytes that the largest member uses.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Footprint {
    /// Resident memory before any data is loaded.
    pub idle_memory: u64,
    /// Resident memory after the queries.
    pub memory: u64,
    /// The files of collections and indexes after the queries, if the server reports them.
    pub data: Option<u64>,
    /// The data directory after the queries, including logs and history.
    pub disk: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Row {
    pub name: String,
    pub group: Group,
    pub cstore: Outcome,
    pub mongodb: Outcome,
    pub mongodb_linearizable: Outcome,
    /// Executions of a query whose results were compared between the systems.
    pub answers_compared: usize,
    /// The first difference between them.
    pub mismatch: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    NotRun,
    Measured(Figures),
    TimedOut { limit_ms: f64 },
    Failed(String),
}

/// One workload on one system. Times are per operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Figures {
    /// The median for a query; otherwise the mean, which is clients divided by throughput.
    pub time_ms: f64,
    pub p99_ms: f64,
    pub operations: u64,
    pub per_second: f64,
    /// CPU time of all three members.
    pub server_cpu_ms: f64,
    pub client_cpu_ms: f64,
    /// The share of the machine's CPUs that other processes and the kernel used meanwhile.
    pub others_share: f64,
    /// Resident memory of the largest member afterwards.
    pub memory_bytes: u64,
}

/// Our time divided by MongoDB's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Ratio {
    Exact(f64),
    /// We timed out.
    Above(f64),
    /// MongoDB timed out.
    Below(f64),
}

impl Run {
    pub fn title(&self) -> String {
        let orders = significant(Shop::new(self.scale).orders as f64, 1);
        format!("{orders} orders, MongoDB {}", self.mongodb)
    }

    pub fn rows_of(&self, group: Group) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.group == group)
    }

    /// The geometric mean of the ratios that exist in a group.
    pub fn mean(&self, group: Group, ratio: fn(&Row) -> Option<Ratio>) -> Option<f64> {
        let ratios = self.rows_of(group).filter_map(ratio);
        geometric_mean(&ratios.map(Ratio::value).collect::<Vec<_>>())
    }
}

impl Row {
    pub fn new(workload: &Workload) -> Row {
        Row {
            name: workload.name.clone(),
            group: workload.group,
            cstore: Outcome::NotRun,
            mongodb: Outcome::NotRun,
            mongodb_linearizable: Outcome::NotRun,
            answers_compared: 0,
            mismatch: None,
        }
    }

    /// Against MongoDB's default read concern.
    pub fn ratio(&self) -> Option<Ratio> {
        self.against(&self.mongodb)
    }

    pub fn linearizable_ratio(&self) -> Option<Ratio> {
        self.against(&self.mongodb_linearizable)
    }

    /// Failures, timeouts and differences between the answers, a sentence each.
    pub fn problems(&self) -> Vec<String> {
        let sides = [
            ("cstore", &self.cstore),
            ("MongoDB", &self.mongodb),
            ("MongoDB (linearizable)", &self.mongodb_linearizable),
        ];
        let failures = sides.iter().filter_map(|(side, outcome)| match outcome {
            Outcome::TimedOut { .. } | Outcome::Failed(_) => Some(format!("{side} {outcome}")),
            Outcome::NotRun | Outcome::Measured(_) => None,
        });
        failures.chain(self.mismatch.clone()).collect()
    }

    fn against(&self, theirs: &Outcome) -> Option<Ratio> {
        use Outcome::{Measured, TimedOut};
        match (&self.cstore, theirs) {
            _ if self.mismatch.is_some() => None,
            (Measured(ours), Measured(theirs)) => Some(Ratio::Exact(ours.time_ms / theirs.time_ms)),
            (TimedOut { limit_ms }, Measured(it)) => Some(Ratio::Above(limit_ms / it.time_ms)),
            (Measured(it), TimedOut { limit_ms }) => Some(Ratio::Below(it.time_ms / limit_ms)),
            _ => None,
        }
    }
}

impl Outcome {
    pub fn figures(&self) -> Option<&Figures> {
        match self {
            Outcome::Measured(figures) => Some(figures),
            _ => None,
        }
    }
}

impl Ratio {
    pub fn value(self) -> f64 {
        let (Ratio::Exact(value) | Ratio::Above(value) | Ratio::Below(value)) = self;
        value
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self {
            Ratio::Exact(_) => "",
            Ratio::Above(_) => "≥ ",
            Ratio::Below(_) => "≤ ",
        };
        // Two decimals near 1, so that a narrow loss is not rounded to a tie.
        let digits = if self.value() < 1.0 { 2 } else { 3 };
        write!(out, "{sign}{}", significant(self.value(), digits))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::NotRun => write!(out, "not run"),
            Outcome::Measured(figures) => write!(out, "{} ms", significant(figures.time_ms, 3)),
            Outcome::TimedOut { limit_ms } => write!(out, "timed out after {limit_ms} ms"),
            Outcome::Failed(reason) => write!(out, "failed: {reason}"),
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            System::Cstore => "cstore",
            System::Mongodb => "MongoDB",
        })
    }
}

/// A number with at least `digits` significant digits, and with thousands separators.
pub(super) fn significant(number: f64, digits: i32) -> String {
    if number <= 0.0 {
        return "0".to_owned();
    }
    let decimals = (digits - 1 - number.log10().floor() as i32).max(0) as usize;
    let mut text = format!("{number:.decimals$}");
    let mut at = text.find('.').unwrap_or(text.len());
    while at > 3 {
        at -= 3;
        text.insert(at, ',');
    }
    text
}
