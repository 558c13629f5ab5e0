//! Snapshots that are sent as files.

use storage_engine::Checkpoint;

use super::*;

impl Sender {
    /// Flushes, and returns a checkpoint with the metadata that the leader of `term` would send.
    fn checkpoint(&mut self, term: u64) -> (Checkpoint, SnapshotMeta) {
        self.machine.before_rotate();
        self.engine.flush_all().expect("flushed");
        let checkpoint = self.engine.checkpoint().expect("there are tables");
        let applied = AppliedPosition::of_checkpoint(&checkpoint).expect("sound");
        let bytes = checkpoint.bytes();
        let meta = SnapshotMeta {
            content: SnapshotContent::Files { bytes },
            ..meta(1, term, &applied)
        };
        (checkpoint, meta)
    }
}

/// Sends all chunks without finishing the stream. Returns the sink, and the bytes that were skipped
/// because the receiver already had them.
fn send(
    receiver: &Receiver,
    (checkpoint, meta): (Checkpoint, SnapshotMeta),
) -> (Box<dyn SnapshotSink>, u64) {
    let mut sink = receiver.staging.begin(meta).expect("begins");
    let chunks = checkpoint.into_chunks(&sink.progress());
    let reused_bytes = chunks.done_bytes();
    for chunk in chunks {
        sink.chunk(&chunk.expect("no fault")).expect("taken");
    }
    (sink, reused_bytes)
}

#[test]
fn a_transfer_resumes_after_both_members_restart() {
    let (mut sender, mut receiver) = (Sender::new(), Receiver::new());
    // Flush and close the engine, or compaction could replace every table between the two
    // checkpoints.
    sender.checkpoint(5);
    sender.engine.close();
    let checkpoint = sender.engine.checkpoint().expect("there are tables");
    let first = (checkpoint, sender.checkpoint(5).1);
    let bytes = first.0.bytes();
    drop(send(&receiver, first));
    receiver.restart();
    receiver.staging.tidy(0).expect("tidied");

    let generation = engine_dirs::open(&OsDisk, &sender.root).expect("opens");
    sender.engine = engines().open_to_read(&generation).expect("opens");
    let (sink, reused_bytes) = send(&receiver, sender.checkpoint(6));
    assert_eq!(reused_bytes, bytes);
    sink.finish().expect("complete");
    assert_eq!(receiver.hash(), hash(&sender.machine));
}

#[test]
fn a_checkpoint_replaces_an_interrupted_export_and_the_reverse() {
    let (mut sender, receiver) = (Sender::new(), Receiver::new());
    let (applied, expected) = sender.pin();
    let export = |sender: &mut Sender, term: u64| {
        let begun = receiver.staging.begin(meta(1, term, &applied));
        let mut sink = begun.expect("begins");
        assert!(sink.progress().is_empty());
        for chunk in sender.chunks(&[]) {
            sink.chunk(&chunk).expect("taken");
        }
        sink
    };
    drop(export(&mut sender, 5));
    drop(send(&receiver, sender.checkpoint(6)));
    assert_eq!(
        receiver.names(),
        ["1", "CURRENT", INCOMING, INCOMING_TABLES]
    );
    let sink = export(&mut sender, 7);
    assert_eq!(receiver.names(), ["1", "2", "CURRENT", INCOMING]);
    sink.finish().expect("complete");
    assert_eq!(receiver.hash(), expected);
}

#[test]
fn received_tables_are_removed_once_the_member_has_passed_them() {
    let (mut sender, receiver) = (Sender::new(), Receiver::new());
    drop(send(&receiver, sender.checkpoint(5)));
    let index = sender.machine.applied().index;
    receiver.staging.tidy(index - 1).expect("tidied");
    assert_eq!(
        receiver.names(),
        ["1", "CURRENT", INCOMING, INCOMING_TABLES]
    );
    receiver.staging.tidy(index).expect("tidied");
    assert_eq!(receiver.names(), ["1", "CURRENT"]);
    assert_eq!(receiver.staging.received_bytes(), None);
}

#[test]
fn a_checkpoint_of_another_position_or_too_large_for_the_disk_is_rejected() {
    let (mut sender, receiver) = (Sender::new(), Receiver::new());
    let (checkpoint, mut meta) = sender.checkpoint(5);
    meta.position.index.0 += 1;
    let (sink, _) = send(&receiver, (checkpoint, meta.clone()));
    let reason = sink.finish().expect_err("another position");
    assert_eq!(reason, "the snapshot ends at 600, expected 601");
    assert!(receiver.staged().is_none());

    meta.content = SnapshotContent::Files { bytes: u64::MAX };
    let reason = receiver.staging.begin(meta).err().expect("too large");
    assert!(reason.starts_with("not enough disk space"), "{reason}");
}
