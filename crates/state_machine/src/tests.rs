//! Tests of the state machine as a whole.

mod claims;
mod cluster_time;
mod ddl;
mod editions;
mod events;
mod expiry;
mod extended;
mod geo_filters;
mod host;
mod index_build;
mod kinds;
mod layouts;
mod long_keys;
mod model;
mod prefetch;
mod recovery;
mod rules;
mod savepoints;
mod sessions;
mod transaction_limits;
mod transaction_view;
mod transactions;
mod transfer;
mod upgrades;
mod verification;
mod write;
