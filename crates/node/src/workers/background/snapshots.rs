//! Starts the snapshot transfers that consensus asks for. Each request is answered once, and
//! consensus repeats it after a failure.
//!
//! From feature level 9 a snapshot is a checkpoint of the engine's files. Below that level the
//! receiver may be an older release, so the snapshot is an export of the keys and values at a
//! pinned version. An export is also used if the files are outdated and the engine cannot flush.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use consensus::{LogIndex, LogPosition, NodeId, SnapshotContent, SnapshotMeta, Term};
use parking_lot::Mutex;
use peer_transport::SnapshotSource;
use platform::Disk;
use state_machine::{AppliedPosition, Export, PIECE_BYTES, Progress, Snapshot, into_pieces};
use storage_engine::{Checkpoint, Engine};

use super::BackgroundWorker;
use crate::config::GROUP;
use crate::directory::entry_codec::decode_membership;
use crate::error::{Fault, StartError};
use crate::events::{ApplyWork, BackgroundWork, Event};

const _: () = assert!(PIECE_BYTES <= peer_transport::frame::CHUNK_BYTES_MAX);

/// A snapshot that the receiver has yet to accept.
struct Offer {
    applied: AppliedPosition,
    content: SnapshotContent,
    /// Cleared when the stream has ended.
    streaming: Arc<AtomicBool>,
    start: StartStream,
}

/// Starts the stream, resuming after the progress that the receiver reports.
type StartStream = Box<dyn FnOnce(&[u8]) -> Result<Stream, String> + Send>;

/// The chunks of a snapshot. Progress is counted in keys or in bytes, depending on the
/// [`SnapshotContent`].
struct Stream {
    /// The progress that the receiver has already made.
    progress: u64,
    chunks: Box<dyn Iterator<Item = Result<Chunk, String>> + Send>,
}

struct Chunk {
    bytes: Vec<u8>,
    /// The progress after this chunk.
    progress: u64,
}

impl<D: Disk> BackgroundWorker<D> {
    pub(super) fn send_snapshot(&mut self, to: NodeId, leader_term: Term) -> Result<(), Fault> {
        match self.offer(to) {
            Ok(Some(offer)) => return self.stream(to, leader_term, offer),
            Err(error) if !error.is_disk_full() => return Err(error.into()),
            Ok(None) | Err(_) => self.not_sent(to),
        }
        Ok(())
    }

    pub(super) fn not_sent(&self, to: NodeId) {
        // The core has prevented WAL truncation since it requested this snapshot, and resumes only
        // on `SnapshotUnpinned`. So send that event even if nothing was pinned.
        if !self.pins.contains(to) {
            self.core.push(Event::SnapshotUnpinned { to });
        }
        self.core.push(Event::SnapshotSent {
            to,
            position: LogPosition::default(),
            delivered: false,
        });
    }

    /// Pins a snapshot for the member and prepares its stream; `None` if the request must be
    /// repeated later.
    fn offer(&mut self, to: NodeId) -> Result<Option<Offer>, StartError> {
        if self.pins.is_streaming(to) {
            return Ok(None);
        }
        // An interrupted export resumes as long as the WAL continues from its version.
        let log_start = self.log.bounds(GROUP.0).map(|(start, _)| start);
        let can_resume = |pinned: u64| log_start.is_some_and(|start| start <= pinned);
        if !self.pins.version(to).is_some_and(can_resume) {
            let engine = self.reader.read().engine().clone();
            let (snapshot, applied) = self.latest();
            if applied.checksum.is_some()
                && let Some(checkpoint) = engine.checkpoint()
            {
                let durable = AppliedPosition::of_checkpoint(&checkpoint)?;
                // Use the checkpoint only if it is recent enough. The receiver must be listed in
                // its membership, and must not have to replay entries of a lower feature level,
                // whose results can depend on the release that applies them.
                if durable.membership == applied.membership && durable.checksum.is_some() {
                    return self.offer_files(to, engine, checkpoint, durable).map(Some);
                }
                if !checkpoint.is_flush_blocked() {
                    if engine.stats().sealed_memtables == 0 {
                        let done = Box::new(|_| {});
                        self.apply.push(ApplyWork::Seal { done });
                    }
                    return Ok(None);
                }
            }
            let index = applied.index;
            self.pins.pin(to, snapshot, applied)?;
            self.pinned(to, index);
        }
        let export = self.pins.export(to)?;
        Ok(export.map(|(export, streaming)| self.offer_entries(export, streaming)))
    }

    /// The latest snapshot and its applied position. The position is available only while the
    /// snapshot is the latest, so this retries if a write came in between.
    fn latest(&self) -> (Snapshot, AppliedPosition) {
        loop {
            let snapshot = self.reader.read().snapshot();
            if let Some(export) = Export::new(snapshot.clone()) {
                return (snapshot, export.applied().clone());
            }
        }
    }

    fn pinned(&self, to: NodeId, index: u64) {
        let index = LogIndex(index);
        self.core.push(Event::SnapshotPinned { to, index });
        self.upkeep.store(true, Ordering::Release);
    }

    fn offer_files(
        &mut self,
        to: NodeId,
        engine: Arc<dyn Engine>,
        checkpoint: Checkpoint,
        applied: AppliedPosition,
    ) -> Result<Offer, StartError> {
        let streaming = self.pins.pin_checkpoint(to, applied.clone())?;
        self.pinned(to, applied.index);
        let bytes = checkpoint.bytes();
        let start = move |progress: &[u8]| {
            let mut chunks = checkpoint.into_chunks(progress);
            let progress = chunks.done_bytes();
            let next = move || {
                // Keep a reference to the engine, so that its directory is not removed if an
                // installed snapshot replaces it.
                let _engine = &engine;
                // The engine reports its own faults.
                let chunk = chunks.next()?.map_err(|fault| fault.to_string());
                let progress = chunks.done_bytes();
                Some(chunk.map(|bytes| Chunk { bytes, progress }))
            };
            let chunks = Box::new(std::iter::from_fn(next));
            Ok(Stream { progress, chunks })
        };
        Ok(Offer {
            applied,
            content: SnapshotContent::Files { bytes },
            streaming,
            start: Box::new(start),
        })
    }

    fn offer_entries(&self, export: Export, streaming: Arc<AtomicBool>) -> Offer {
        let (applied, keys_estimated) = (export.applied().clone(), export.keys_estimated());
        let core = self.core.clone();
        let start = move |progress: &[u8]| {
            let progress = Progress::decode(export.applied().index, progress)
                .map_err(|error| format!("invalid progress report from the receiver: {error}"))?;
            let mut export = export.after(progress);
            let progress = export.progress().entries;
            let next = move || {
                let chunk = export.next()?.map_err(|fault| {
                    let message = fault.to_string();
                    core.push(Event::fault(fault));
                    message
                });
                let progress = export.progress().entries;
                let pieces = into_pieces(chunk).into_iter();
                Some(pieces.map(move |piece| piece.map(|bytes| Chunk { bytes, progress })))
            };
            let chunks = Box::new(std::iter::from_fn(next).flatten());
            Ok(Stream { progress, chunks })
        };
        Offer {
            applied,
            content: SnapshotContent::Entries { keys_estimated },
            streaming,
            start: Box::new(start),
        }
    }

    fn stream(&self, to: NodeId, leader_term: Term, offer: Offer) -> Result<(), Fault> {
        let membership = decode_membership(&offer.applied.membership)
            .map_err(|error| format!("stored membership: {error}"))?;
        let position = LogPosition {
            index: LogIndex(offer.applied.index),
            term: Term(offer.applied.term),
        };
        let meta = SnapshotMeta {
            content: offer.content,
            leader: self.id,
            leader_term,
            position,
            membership,
        };
        let transfer = Arc::new(Mutex::new(Some(self.transfers.attempt(true, to, &meta))));
        let reported = transfer.clone();
        let source: SnapshotSource = Box::new(move |progress| {
            let stream = (offer.start)(progress)?;
            if let Some(transfer) = &mut *reported.lock() {
                transfer.start(stream.progress);
            }
            Ok(Box::new(stream.chunks.map(move |chunk| {
                let chunk = chunk?;
                if let Some(transfer) = &mut *reported.lock() {
                    transfer.advance(chunk.bytes.len() as u64, chunk.progress);
                }
                Ok(chunk.bytes)
            })))
        });
        let (core, inbox) = (self.core.clone(), self.inbox.clone());
        let done = Box::new(move |delivered| {
            let ended = transfer.lock().take();
            match ended {
                Some(transfer) if delivered => transfer.finish(Ok(())),
                // The background worker looks up the cause, to avoid calling into the transport
                // from the transport's own callback.
                Some(transfer) => inbox.push(BackgroundWork::ReportFailure(Box::new(transfer))),
                None => {}
            }
            offer.streaming.store(false, Ordering::Release);
            core.push(Event::SnapshotSent {
                to,
                position,
                delivered,
            })
        });
        self.peers.send_snapshot(to, meta, source, done);
        Ok(())
    }
}
