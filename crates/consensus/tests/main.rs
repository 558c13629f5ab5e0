//! The crate's integration tests, in one executable: they are linked once and run in parallel.

mod cluster;
mod distant_members;
mod exploration;
mod explorer;
mod golden;
mod partial_partitions;
mod pitfalls_index;
mod pitfalls_of_elections;
mod pitfalls_of_membership;
mod pitfalls_of_reads_and_membership;
mod pitfalls_of_replication;
mod pitfalls_of_witnesses;
mod random_schedules;
mod recoverability;
mod single;
mod witness_costs;
