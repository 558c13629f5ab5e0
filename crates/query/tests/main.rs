//! The crate's integration tests, in one executable: they are linked once and run in parallel.

mod access_model;
mod bulk_model;
mod claims;
mod covered_model;
mod cursors;
mod find_model;
mod foreign;
mod geo_model;
mod id_collation;
mod index_usage;
mod intersection_model;
mod long_keys;
mod many_values;
mod map_state;
mod owners;
mod plan_cache;
mod plan_golden;
mod planning_anew;
mod point_read;
mod support;
mod suspension;
mod text_model;
mod time_series;
mod update_rules;
mod write_planning;
