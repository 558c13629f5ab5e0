//! What a node reports: status, metrics, cluster events and divergence.

pub(crate) mod cluster_events;
pub(crate) mod data_comparison;
pub(crate) mod divergence;
pub(crate) mod metrics;
pub(crate) mod status;
pub(crate) mod transfers;
pub(crate) mod witness_report;
