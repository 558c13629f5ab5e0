//! Divides the open-files limit among the parts of a server, and recognizes the errors that mean
//! the limit was reached.
//!
//! The storage layer makes no progress while it cannot open a file, so everything that grows with
//! the data, the clients or the peers has a fixed share. Each part enforces its own share, for
//! example through a [`crate::FilePool`]; this module counts nothing.

use std::io;

use rustix::io::Errno;

use crate::resources::open_files_max;

/// The errors for reaching the per-process and the system-wide limit on open files.
const SHORTAGES: [Errno; 2] = [Errno::MFILE, Errno::NFILE];
/// A peer connection keeps a duplicate of its socket, through which another thread can shut it
/// down.
const DESCRIPTORS_PER_PEER_CONNECTION: usize = 2;
/// Standard streams, listeners, event queues, the connections that a member keeps to its peers, and
/// the files that flushes, compactions, snapshots and backups are working on.
const WORKING_FILES: usize = 32;

/// How many files or connections each part of a server may keep open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// The open-files limit.
    pub limit: usize,
    /// SSTables that stay open between reads. Opening an SSTable costs about as much as reading a
    /// block.
    pub tables: usize,
    /// Obsolete SSTables whose space is being freed gradually.
    pub deleted_tables: usize,
    /// WAL segments that are retained for lagging members. Earlier releases keep each one open, and
    /// must be able to start after a rollback.
    pub wal_segments: usize,
    /// The capacity of [`crate::FilePool::Logs`] and [`crate::FilePool::History`] together.
    pub log_files: usize,
    /// The capacity of [`crate::FilePool::Search`].
    pub search_files: usize,
    /// Requests to other members, each on its own connection.
    pub peer_requests: usize,
    /// Connections from other members, and snapshot transfers to them.
    pub peer_connections: usize,
    /// Connections to the admin port.
    pub admin_connections: usize,
    /// Client connections and spill files, which share what remains.
    pub client_connections: usize,
}

impl DescriptorBudget {
    /// The budget under this process's current limit.
    pub fn of_process() -> Self {
        Self::within(usize::try_from(open_files_max()).unwrap_or(usize::MAX))
    }

    fn within(limit: usize) -> Self {
        let tables = (limit / 8).clamp(1, 4096);
        let deleted_tables = (limit / 64).min(1024);
        let peer_connections = (limit / 16).clamp(32, 256);
        let admin_connections = (limit / 32).clamp(4, 256);
        let other_files = (limit / 16 * 3).min(4096);
        // One eighth stays unassigned, because larger machines and clusters need more working files.
        let eighth = (other_files.saturating_sub(WORKING_FILES) / 8).max(2);
        let reserved = tables
            + deleted_tables
            + peer_connections * DESCRIPTORS_PER_PEER_CONNECTION
            + admin_connections
            + other_files;
        Self {
            limit,
            tables,
            deleted_tables,
            wal_segments: other_files / 2,
            log_files: 2 * eighth,
            search_files: 4 * eighth,
            peer_requests: eighth,
            peer_connections,
            admin_connections,
            client_connections: limit.saturating_sub(reserved).max(1),
        }
    }
}

/// Whether the process or the system has run out of file descriptors, which says nothing about
/// the file that was to be opened.
pub fn is_descriptor_shortage(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| SHORTAGES.contains(&errno))
}

/// Whether an error message contains the text of `EMFILE` or `ENFILE`. Use this only to choose the
/// advice to print with the message.
pub fn mentions_descriptor_shortage(message: &str) -> bool {
    let mut texts = SHORTAGES.map(io::Error::from).into_iter();
    texts.any(|error| message.contains(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_keeps_a_quarter_of_a_small_limit_and_clients_get_most_of_a_large_one() {
        for limit in [256, 1024, 4096, 10_240] {
            let budget = DescriptorBudget::within(limit);
            let sockets = budget.client_connections
                + budget.admin_connections
                + budget.peer_connections * DESCRIPTORS_PER_PEER_CONNECTION;
            assert!(sockets <= limit / 4 * 3, "{budget:?}");
            let files =
                budget.tables + budget.deleted_tables + budget.log_files + budget.search_files;
            assert!(
                sockets + budget.peer_requests + files + WORKING_FILES <= limit,
                "{budget:?}"
            );
        }
        assert_eq!(DescriptorBudget::within(1024).client_connections, 528);
        assert_eq!(DescriptorBudget::within(65_536).client_connections, 55_552);
        assert_eq!(DescriptorBudget::within(usize::MAX).tables, 4096);
    }
}
