//! Scheduled, incremental backups and WAL shipping to object storage.
#![forbid(unsafe_code)]
