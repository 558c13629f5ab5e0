//! The workloads, in the order in which they run. Queries come before anything that changes the
//! orders, so that both systems answer from the same data; the failover comes last.

use serde::{Deserialize, Serialize};

use super::queries::{QUERIES, Query};
use super::ycsb::{MIXES, Mix};
use crate::scenario::ScenarioError;

const YCSB_CLIENTS: usize = 16;

/// One row of the report.
#[derive(Clone)]
pub(super) struct Workload {
    pub name: String,
    pub group: Group,
    pub kind: Kind,
    pub clients: usize,
}

/// Workloads that share a geometric mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Group {
    Loading,
    Queries,
    Schemas,
    SingleOperations,
    Ycsb,
    QueuesAndTransactions,
    Failover,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    LoadOrders,
    BuildIndexes,
    Query(&'static Query),
    PointRead,
    Update,
    Insert { batch: usize },
    Ycsb(Mix),
    Queue,
    QueueAfterDeletes,
    Transactions,
    Failover,
}

impl Group {
    /// In the order of the report.
    pub const ALL: [Group; 7] = [
        Group::SingleOperations,
        Group::Ycsb,
        Group::QueuesAndTransactions,
        Group::Queries,
        Group::Schemas,
        Group::Loading,
        Group::Failover,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Group::Loading => "Loading",
            Group::Queries => "Queries",
            Group::Schemas => "Arrays, time series and large reads",
            Group::SingleOperations => "Single operations",
            Group::Ycsb => "YCSB",
            Group::QueuesAndTransactions => "Queues and transactions",
            Group::Failover => "Failover",
        }
    }
}

/// The workloads whose name or group contains one of the texts, in any case; all without texts.
pub(super) fn select(texts: &[String]) -> Result<Vec<Workload>, ScenarioError> {
    let matches = |workload: &Workload, text: &String| {
        let label = format!("{}: {}", workload.group.title(), workload.name);
        label.to_lowercase().contains(&text.to_lowercase())
    };
    let mut workloads = all();
    for text in texts {
        if !workloads.iter().any(|workload| matches(workload, text)) {
            return Err(ScenarioError::NoWorkload(text.clone()));
        }
    }
    workloads.retain(|it| texts.is_empty() || texts.iter().any(|text| matches(it, text)));
    Ok(workloads)
}

fn all() -> Vec<Workload> {
    let alone = |group, name: &str, kind| Workload {
        name: name.to_owned(),
        group,
        kind,
        clients: 1,
    };
    let with_clients = |group, name: &str, kind, clients| Workload {
        name: match clients {
            1 => format!("{name}, 1 client"),
            _ => format!("{name}, {clients} clients"),
        },
        group,
        kind,
        clients,
    };
    let mut all = vec![
        alone(Group::Loading, "load the orders", Kind::LoadOrders),
        alone(Group::Loading, "build four indexes", Kind::BuildIndexes),
    ];
    for query in QUERIES {
        all.push(alone(Group::Queries, query.name, Kind::Query(query)));
    }
    for query in super::schemas::QUERIES {
        all.push(alone(Group::Schemas, query.name, Kind::Query(query)));
    }
    for (name, kind) in [
        ("point read", Kind::PointRead),
        ("update", Kind::Update),
        ("insert", Kind::Insert { batch: 1 }),
        ("insertMany of 100", Kind::Insert { batch: 100 }),
    ] {
        all.extend([1, 32].map(|it| with_clients(Group::SingleOperations, name, kind, it)));
    }
    for (name, mix) in MIXES {
        all.push(Workload {
            clients: YCSB_CLIENTS,
            ..alone(Group::Ycsb, name, Kind::Ycsb(mix))
        });
    }
    let group = Group::QueuesAndTransactions;
    all.extend([
        with_clients(group, "job queue", Kind::Queue, 8),
        alone(
            group,
            "claim the head after 50,000 deletes",
            Kind::QueueAfterDeletes,
        ),
        with_clients(group, "transaction mix", Kind::Transactions, 1),
        with_clients(group, "transaction mix", Kind::Transactions, 16),
        alone(
            Group::Failover,
            "first write after kill -9 of the leader",
            Kind::Failover,
        ),
    ]);
    all
}
