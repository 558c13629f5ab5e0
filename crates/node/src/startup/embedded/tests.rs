//! An embedded node on a real directory, before and after a server has used it.

use platform::{OsClock, OsDisk, OsEntropy};

use super::*;
use crate::directory::layout;
use crate::tests::{PATIENCE, config, insert, propose, start, write};
use crate::{ExitReason, FEATURE_LEVEL, ProposeOutcome};

fn open(directory: &Path) -> Result<EmbeddedNode, StartError> {
    let platform = Platform {
        disk: OsDisk,
        clock: OsClock::new(),
        entropy: Arc::new(OsEntropy),
    };
    EmbeddedNode::start(&NodeConfig::embedded(directory.to_owned()), platform)
}

fn documents(node: &Node) -> u64 {
    let counts = node.reader().snapshot().counts(&crate::tests::namespace());
    counts.unwrap_or_default().documents
}

#[test]
fn drop_unlocks_the_directory_although_a_clone_exists() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = open(directory.path()).expect("opens");
    assert_eq!(node.status().feature_level, FEATURE_LEVEL);
    let clone = Node::clone(&node);
    write(std::slice::from_ref(&clone), 1);
    assert!(matches!(
        open(directory.path()),
        Err(StartError::Locked { .. })
    ));
    drop(node);
    assert_eq!(clone.exit_reason(), Some(ExitReason::Stopped));
    assert_eq!(documents(&open(directory.path()).expect("reopens")), 1);
}

#[test]
fn a_directory_moves_between_library_and_server_until_it_has_a_second_member() {
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let serve = |id| {
        let config = config(first.path(), &[]);
        let peer = config.advertise.peer.clone();
        let server = start(config).expect("a server opens it");
        write(std::slice::from_ref(&server), id);
        (server, peer)
    };
    write(std::slice::from_ref(&open(first.path()).expect("opens")), 1);
    serve(2).0.stop();
    assert_eq!(documents(&open(first.path()).expect("one member")), 2);

    let (server, peer) = serve(3);
    let joined = start(config(second.path(), &[peer])).expect("admitted");
    assert!(server.wait_until(PATIENCE, |status| status.membership.voters.len() == 2));
    joined.stop();
    server.stop();
    for directory in [first, second] {
        let error = open(directory.path()).err().expect("two members");
        assert!(matches!(error, StartError::ClusterMember { .. }), "{error}");
    }
}

#[test]
fn a_panic_on_a_node_thread_stops_only_the_node() {
    for thread in ["apply", "core"] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let node = open(directory.path()).expect("opens");
        // A proposal's callback runs on the apply thread, and a status observer on the core thread.
        if thread == "apply" {
            node.propose(insert(1), Box::new(|_| panic!("planted")));
        } else {
            node.on_change(Box::new(|status| assert!(status.writable, "planted")));
            node.parts()
                .inboxes
                .core
                .push(crate::events::Event::End(ExitReason::Stopped));
        }
        assert_eq!(node.wait(), ExitReason::Panicked(thread.to_owned()));
        assert!(matches!(
            propose(&node, insert(2)),
            ProposeOutcome::Stopping
        ));
        drop(node);
        let reopened = open(directory.path()).expect("reopens");
        assert_eq!(documents(&reopened), u64::from(thread == "apply"));
    }
}

#[test]
fn corruption_is_an_error_and_starts_no_repair() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = open(directory.path()).expect("opens");
    write(std::slice::from_ref(&node), 1);
    drop(node);
    std::fs::remove_dir_all(directory.path().join(layout::LOG)).expect("removed");
    let error = open(directory.path()).err().expect("the WAL is lost");
    assert!(matches!(error, StartError::Unrepairable { .. }), "{error}");
    assert!(!directory.path().join(layout::REPAIRING).exists());
}
