//! The state in which a member accepts an invitation to a replica set.

use std::sync::mpsc;

use server_messages::invitation::State;
use state_machine::Command;

use super::harness::TestServer;
use crate::mongo_wire::replica_set::invitation::state;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_member_stays_joinable_while_it_applies_its_own_entries() {
    let member = TestServer::start_uninitiated().await;
    let is_empty = || matches!(state(&member.server), State::Empty);
    while !is_empty() {
        tokio::task::yield_now().await;
    }
    let node = member.server.database.node();
    let first = member.server.database.applied_index();
    while member.server.database.applied_index() < first + 50 {
        let (done, outcome) = mpsc::channel();
        let report = Box::new(move |_| done.send(()).unwrap_or_default());
        node.propose(Command::time_mark(0).encode(), report);
        while outcome.try_recv().is_err() {
            assert!(is_empty());
        }
    }
    member.stop().await;
}
