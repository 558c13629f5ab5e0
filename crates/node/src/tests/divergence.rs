//! Members whose stored state is altered while they are stopped, so that they apply the same entry
//! differently.

use std::ops::Bound;

use parking_lot::Mutex;
use state_machine::{StateMachine, keyspace};
use storage_engine::{BulkLoad, BulkLoader, Engine, LsmEngine, Options};
use tempfile::TempDir;

use super::*;
use crate::Notices;

/// The `_id` of the document that only the altered member has.
const STRAY: i32 = 1_000;
const WRITTEN: i32 = 10;

struct Cluster {
    nodes: Vec<Node>,
    configs: Vec<NodeConfig>,
    /// The server log of the altered member, which is the last one in `nodes`.
    log: Arc<Mutex<Vec<String>>>,
    _directories: Vec<TempDir>,
}

impl Cluster {
    /// A running cluster whose last member has a document that the others lack.
    fn with_altered_member(size: usize, priority: u32) -> Cluster {
        let directories: Vec<_> = (0..size)
            .map(|_| tempfile::tempdir().expect("temporary directory"))
            .collect();
        let paths: Vec<PathBuf> = directories.iter().map(|it| it.path().into()).collect();
        // A member that must not lead needs its priority before the restart, because it may win an
        // election before it has announced a new one. It would then start a comparison.
        let (mut nodes, mut configs) = cluster_with(&paths, |config| {
            if config.data_dir == paths[size - 1] {
                config.priority = config.priority.min(priority);
            }
        });
        create_collection(&nodes);
        let last = (0..WRITTEN).fold(0, |_, id| write(&nodes, id));
        let altered = nodes.pop().expect("a member");
        await_applied(&altered, last);
        // The first comparison must be over, or it could find the stray document.
        eventually("the data is compared", || {
            nodes[0].checksum_status().data_compared_index.is_some()
        });
        await_applied(&altered, nodes[0].indices().commit);
        altered.stop();
        drop(altered);
        add_stray_document(&paths[size - 1]);

        let log: Arc<Mutex<Vec<String>>> = Arc::default();
        let (lines, config) = (log.clone(), &mut configs[size - 1]);
        config.notices = Notices::new(move |notice| lines.lock().push(notice.sentence.clone()));
        config.priority = priority;
        nodes.push(start(config.clone()).expect("its files are intact"));
        Cluster {
            nodes,
            configs,
            log,
            _directories: directories,
        }
    }

    /// Inserts the stray `_id`, and returns the log index. The altered member finds a duplicate key
    /// and writes nothing, while the others insert the document.
    fn diverge(&self) -> u64 {
        commit(&self.nodes, &insert(STRAY))
    }

    fn has_logged(&self, text: &str) -> bool {
        self.log.lock().iter().any(|line| line.contains(text))
    }

    /// Waits until the altered member has stopped, restarts it, and checks that it is repaired.
    fn expect_repair(mut self) {
        let altered = self.nodes.pop().expect("a member");
        let old_id = altered.status().id;
        eventually("the member stops", || altered.exit_reason().is_some());
        assert!(matches!(altered.wait(), ExitReason::Diverged(_)));
        assert!(self.has_logged("has diverged"), "{:?}", self.log.lock());
        assert!(!altered.status().writable);
        assert!(matches!(
            propose(&altered, insert(-1)),
            ProposeOutcome::Stopping
        ));
        drop(altered);
        write(&self.nodes, WRITTEN);

        let config = self.configs.pop().expect("a member");
        let report = offline_tools::examine_directory(&OsDisk, &config.data_dir).expect("readable");
        assert!(report.damage.iter().any(|it| it.contains("diverged")));
        let repaired = start(config.clone()).expect("is readmitted");
        let id = repaired.status().id;
        assert_ne!(id, old_id, "it never votes under its old id again");
        assert!(repaired.wait_until(PATIENCE, move |it| it.membership.voters.contains(&id)));
        assert!(config.data_dir.join("damaged-1/engine").exists());
        assert_eq!(repaired.space().diverged_copies, 1);
        self.nodes.push(repaired);

        let last = write(&self.nodes, WRITTEN + 1);
        let hashes: BTreeSet<String> = self.nodes.iter().map(|it| hash_at(it, last)).collect();
        assert_eq!(hashes.len(), 1, "{hashes:?}");
        for node in &self.nodes {
            assert_eq!(count(node), WRITTEN as u64 + 3);
            await_agreement(node, last);
        }
        self.stop();
    }

    fn stop(self) {
        for node in self.nodes {
            assert_eq!(node.stop(), ExitReason::Stopped);
        }
    }
}

/// Creates a clustered collection. This command's format also makes the members start their running
/// checksum.
pub(super) fn create_collection(nodes: &[Node]) {
    let create = Command::CreateCollection {
        namespace: namespace(),
        options: bson::rawdoc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } },
    };
    commit(nodes, &create.encode());
}

/// Waits until a majority has the node's checksum at `index` or later, and no member differs.
pub(super) fn await_agreement(node: &Node, index: u64) {
    eventually("the checksums agree", || {
        let status = node.checksum_status();
        status.verified_index >= Some(index) && status.mismatches.is_empty()
    });
}

/// Adds the stray document by rewriting the engine as valid SSTables, so that no file checksum
/// reveals the change.
fn add_stray_document(data_dir: &Path) {
    let directory = data_dir.join("engine/1");
    let engine = LsmEngine::open(&directory, Options::default()).expect("opens");
    let machine = StateMachine::open(engine.clone()).expect("opens");
    let (snapshot, index) = (machine.reader().snapshot(), machine.applied().index);
    let collection = snapshot.collection(&namespace()).expect("created");
    let entries = engine.range(Bound::Unbounded, Bound::Unbounded, index);
    let mut entries: BTreeMap<Vec<u8>, Vec<u8>> = entries
        .map(|entry| entry.expect("no fault"))
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect();
    entries.insert(
        keyspace::document_key(collection.id, STRAY.into()),
        bson::rawdoc! { "_id": STRAY }.into_bytes(),
    );
    drop((snapshot, machine, engine));

    std::fs::remove_dir_all(&directory).expect("removable");
    let mut loader = Box::new(
        BulkLoader::create(&directory, storage_engine::TableFormat::Legacy).expect("begins"),
    );
    for (key, value) in entries {
        BulkLoad::add(&mut *loader, &key, &value).expect("no fault");
    }
    BulkLoad::finish(loader, index).expect("no fault");
}

/// Proposes until a leader has applied the command, with any reply; returns the index.
fn commit(nodes: &[Node], command: &[u8]) -> u64 {
    let mut applied = None;
    eventually("a leader takes the command", || {
        if let Some(leader) = nodes.iter().find(|node| node.status().writable)
            && let ProposeOutcome::Applied { index, .. } = propose(leader, command.to_vec())
        {
            applied = Some(index);
        }
        applied.is_some()
    });
    applied.expect("it was awaited")
}

fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// Whether a majority confirms the entry before the node's timeout.
fn is_verified(node: &Node, index: u64) -> bool {
    let (done, answer) = crossbeam_channel::bounded(1);
    let done = move |agrees| done.send(agrees).expect("the test waits");
    node.verify(index, Box::new(done));
    answer.recv_timeout(PATIENCE).expect("it is answered")
}

#[test]
fn an_entry_is_verified_only_if_a_majority_has_the_same_outcome() {
    for (size, has_majority) in [(2, false), (3, true)] {
        let cluster = Cluster::with_altered_member(size, 0);
        let (leader, before) = (&cluster.nodes[0], write(&cluster.nodes, WRITTEN));
        eventually("an equal outcome", || {
            let status = leader.checksum_status();
            let is_early = size == 2 && status.is_disputed;
            assert!(
                !is_early,
                "entry {before}: {status:?} {:?}",
                cluster.log.lock()
            );
            is_verified(leader, before)
        });
        let index = cluster.diverge();
        if has_majority {
            eventually("the other follower agrees", || is_verified(leader, index));
            continue;
        }
        eventually("the follower has reported", || {
            assert!(!is_verified(leader, index));
            leader.checksum_status().is_disputed
        });
        assert!(!is_verified(leader, index) && is_verified(leader, before));
    }
}

#[test]
fn a_follower_that_diverges_stops_and_is_repaired() {
    let cluster = Cluster::with_altered_member(3, 0);
    cluster.diverge();
    cluster.expect_repair();
}

#[test]
fn a_leader_whose_data_differs_stops_and_its_followers_continue() {
    let mut cluster = Cluster::with_altered_member(3, 5);
    // No write touches the difference: the new leader starts a comparison of the data.
    eventually("it stops", || cluster.nodes[2].exit_reason().is_some());
    cluster.diverge();
    cluster.configs[2].priority = 1;
    cluster.expect_repair();
}

#[test]
fn two_members_that_differ_keep_their_data_and_suspend_writes_until_one_is_removed() {
    let cluster = Cluster::with_altered_member(2, 0);
    let index = cluster.diverge();
    for node in &cluster.nodes {
        eventually("the mismatch is seen", || {
            !node.checksum_status().mismatches.is_empty()
        });
        assert!(node.checksum_status().verified_index < Some(index));
    }
    eventually("it is logged", || cluster.has_logged("checksum mismatch"));
    let leader = &cluster.nodes[0];
    eventually("writes are rejected", || {
        let outcome = propose(leader, insert(-1));
        assert!(!matches!(outcome, ProposeOutcome::Applied { .. }));
        matches!(outcome, ProposeOutcome::Overloaded)
    });
    let removal = consensus::MembershipChange::Remove(cluster.nodes[1].status().id);
    eventually("the dispute ends", || {
        leader.change_membership(removal.clone(), Box::new(drop));
        !leader.checksum_status().is_disputed
    });
    commit(&cluster.nodes, &insert(WRITTEN));
    cluster.stop();
}
