//! The crate's integration tests, in one executable: they are linked once and run in parallel.

mod backup;
mod bad_input;
mod change_history;
mod claims;
mod compatibility;
mod damage;
mod deploy;
mod differential;
mod driver;
mod dumps;
mod encryption;
mod errors;
mod expiry;
mod failover;
mod files;
mod full_disk;
mod membership;
mod network;
mod old_drivers;
mod operator;
mod recovery;
mod released;
mod rules;
mod security;
mod space;
mod users;
