//! Pins the versions of the state that are being sent to members as snapshots.
//!
//! Guarantees: while a version is pinned, its stream can resume from any key, even after this
//! process restarts. A version is recorded in the file `pinned` before its stream starts, and
//! removed from it before the engine may drop the version. A pin that no stream has used for a
//! minute is released. A full disk ends these guarantees ([`Pins::release_idle_versions`]).
//!
//! When the snapshot is a checkpoint of the engine's files, the pin only prevents WAL truncation.
//! Each stream takes a new checkpoint, so such a pin is not recorded in the file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use consensus::{LogIndex, NodeId};
use platform::Disk;
use state_machine::{
    AppliedPosition, Checksum, Export, Reader, RetainedVersion, Snapshot, StateMachine,
    StorageFault,
};

use crate::directory::engine_dirs::{self, PINNED};
use crate::directory::small_file;
use crate::error::StartError;
use crate::hex::hex;

/// How long a version is kept after the last stream of it ended.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The pinned versions, by recipient.
pub(crate) struct Pins<D: Disk> {
    disk: D,
    engine_root: PathBuf,
    pins: BTreeMap<NodeId, Pin>,
}

struct Pin {
    /// The generation of the engine that holds the version.
    generation: u64,
    applied: AppliedPosition,
    state: PinnedState,
    streaming: Arc<AtomicBool>,
    idle_since: Option<Duration>,
}

enum PinnedState {
    Snapshot(Snapshot),
    /// A version that was pinned before the process restarted.
    Retained {
        reader: Reader,
        retained: RetainedVersion,
    },
    /// The snapshot is a checkpoint, or its version was released.
    LogOnly,
}

impl Pin {
    fn holds_version(&self) -> bool {
        !matches!(self.state, PinnedState::LogOnly)
    }
}

impl<D: Disk> Pins<D> {
    /// Restores the pins of an earlier run. Must be called before anything is applied to `machine`.
    pub fn open(disk: D, engine_root: PathBuf, machine: &StateMachine) -> Result<Self, StartError> {
        let generation = engine_dirs::current(&disk, &engine_root)?;
        let text = small_file::read(&disk, &engine_root.join(PINNED))?.unwrap_or_default();
        // A corrupt file pins nothing; a newer version is then sent.
        let text = small_file::unseal(&text).unwrap_or_default();
        let mut pins = BTreeMap::new();
        for (to, of, applied) in text.lines().filter_map(decode) {
            // Skip pins of another engine generation: the current engine lacks their versions.
            if Some(of) == generation {
                let reader = machine.reader();
                let retained = reader.retain(applied.index);
                let pin = Pin {
                    generation: of,
                    applied,
                    state: PinnedState::Retained { reader, retained },
                    streaming: Arc::default(),
                    idle_since: None,
                };
                pins.insert(to, pin);
            }
        }
        Ok(Pins {
            disk,
            engine_root,
            pins,
        })
    }

    /// The last index of each member's snapshot.
    pub fn positions(&self) -> BTreeMap<NodeId, LogIndex> {
        let pins = self.pins.iter();
        pins.map(|(to, pin)| (*to, LogIndex(pin.applied.index)))
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.pins.is_empty()
    }

    pub fn contains(&self, to: NodeId) -> bool {
        self.pins.contains_key(&to)
    }

    /// The version that is kept readable for a member.
    pub fn version(&self, to: NodeId) -> Option<u64> {
        let pin = self.pins.get(&to).filter(|pin| pin.holds_version());
        pin.map(|pin| pin.applied.index)
    }

    /// Whether the member's pinned snapshot is being streamed.
    pub fn is_streaming(&self, to: NodeId) -> bool {
        let pin = self.pins.get(&to);
        pin.is_some_and(|pin| pin.streaming.load(Ordering::Acquire))
    }

    /// An export of the version pinned for a member, and the flag to clear once its stream has
    /// ended. `None` if no version is pinned, or while the version has not been applied again after
    /// a restart.
    pub fn export(
        &mut self,
        to: NodeId,
    ) -> Result<Option<(Export, Arc<AtomicBool>)>, StorageFault> {
        let Some(pin) = self.pins.get_mut(&to) else {
            return Ok(None);
        };
        let snapshot = match &pin.state {
            PinnedState::Snapshot(snapshot) => Some(snapshot.clone()),
            PinnedState::Retained { reader, .. } => reader.snapshot_at(pin.applied.index)?,
            PinnedState::LogOnly => None,
        };
        let Some(snapshot) = snapshot else {
            return Ok(None);
        };
        pin.streaming.store(true, Ordering::Release);
        pin.idle_since = None;
        let export = Export::at(snapshot, pin.applied.clone());
        Ok(Some((export, Arc::clone(&pin.streaming))))
    }

    /// Pins a snapshot at the applied index for a member, replacing its previous pin. Durable on
    /// return.
    pub fn pin(
        &mut self,
        to: NodeId,
        snapshot: Snapshot,
        applied: AppliedPosition,
    ) -> Result<(), StartError> {
        self.replace(to, PinnedState::Snapshot(snapshot), applied)
    }

    /// Replaces a member's pin with a checkpoint pin. Returns the streaming flag, which the caller
    /// clears when the stream has ended.
    pub fn pin_checkpoint(
        &mut self,
        to: NodeId,
        applied: AppliedPosition,
    ) -> Result<Arc<AtomicBool>, StartError> {
        self.replace(to, PinnedState::LogOnly, applied)?;
        let streaming = &self.pins[&to].streaming;
        streaming.store(true, Ordering::Release);
        Ok(Arc::clone(streaming))
    }

    fn replace(
        &mut self,
        to: NodeId,
        state: PinnedState,
        applied: AppliedPosition,
    ) -> Result<(), StartError> {
        let generation = engine_dirs::current(&self.disk, &self.engine_root)?.unwrap_or_default();
        let pin = Pin {
            generation,
            applied,
            state,
            streaming: Arc::default(),
            idle_since: None,
        };
        let changes_file = pin.holds_version() || self.version(to).is_some();
        let replaced = self.pins.insert(to, pin);
        if !changes_file {
            return Ok(());
        }
        // The retry of a released version must not need space: the member may be needed for the
        // majority that frees it. A version that the file lacks is only lost in a restart.
        let is_retry = replaced.as_ref().is_some_and(|pin| !pin.holds_version());
        let stored = match self.store() {
            Err(error) if is_retry && error.is_disk_full() => Ok(()),
            stored => stored,
        };
        stored.inspect_err(|_| {
            match replaced {
                Some(before) => self.pins.insert(to, before),
                None => self.pins.remove(&to),
            };
        })
    }

    /// Releases the pins that have been idle for too long, and returns their members.
    pub fn give_up_idle(&mut self, now: Duration) -> Result<Vec<NodeId>, StartError> {
        let mut idle = Vec::new();
        for (to, pin) in &mut self.pins {
            if pin.streaming.load(Ordering::Acquire) {
                pin.idle_since = None;
            } else if now >= *pin.idle_since.get_or_insert(now) + IDLE_MAX {
                idle.push(*to);
            }
        }
        Ok(match self.remove(&idle)? {
            true => idle,
            false => Vec::new(),
        })
    }

    /// Releases the versions that no stream is using. On a full disk, the retries of a failing
    /// transfer would otherwise keep the space of deleted data forever. The pins still prevent WAL
    /// truncation, because a member may be installing its snapshot.
    pub fn release_idle_versions(&mut self) -> Result<(), StartError> {
        let is_idle = |pin: &Pin| pin.holds_version() && !pin.streaming.load(Ordering::Acquire);
        if !self.pins.values().any(is_idle) {
            return Ok(());
        }
        // Rewriting the file would need space.
        let root = &self.engine_root;
        let removed = small_file::remove(&self.disk, &root.join(PINNED)).and_then(|()| {
            let synced = self.disk.sync_dir(root);
            synced.map_err(|source| StartError::io("sync", root, source))
        });
        match removed {
            Err(error) if error.is_disk_full() => return Ok(()),
            removed => removed?,
        }
        for pin in self.pins.values_mut().filter(|pin| is_idle(pin)) {
            pin.state = PinnedState::LogOnly;
        }
        Ok(())
    }

    /// Releases a member's pin, unless a stream is using it.
    pub fn give_up(&mut self, to: NodeId) -> Result<(), StartError> {
        if self.is_streaming(to) {
            return Ok(());
        }
        self.remove(&[to]).map(drop)
    }

    /// Releases the pins of `members`. Returns false and keeps them if the disk is full: the engine
    /// may drop a version only after the file no longer lists it.
    fn remove(&mut self, members: &[NodeId]) -> Result<bool, StartError> {
        let given_up: Vec<_> = members
            .iter()
            .filter_map(|to| self.pins.remove_entry(to))
            .collect();
        if !given_up.iter().any(|(_, pin)| pin.holds_version()) {
            return Ok(true);
        }
        match self.store() {
            Err(error) if error.is_disk_full() => {
                self.pins.extend(given_up);
                Ok(false)
            }
            stored => stored.map(|()| true),
        }
    }

    fn store(&self) -> Result<(), StartError> {
        let stored = self.pins.iter().filter(|(_, pin)| pin.holds_version());
        let lines = stored.map(|(to, pin)| encode(*to, pin));
        let text = small_file::seal(&lines.collect::<String>());
        small_file::replace(&self.disk, &self.engine_root, PINNED, &text)
    }
}

impl<D: Disk> Drop for Pins<D> {
    /// Keeps the pinned versions until the engine closes. The file still lists them, and the apply
    /// thread could otherwise drop them before it exits.
    fn drop(&mut self) {
        for pin in self.pins.values() {
            match &pin.state {
                PinnedState::Snapshot(snapshot) => snapshot.keep_until_closed(),
                PinnedState::Retained { retained, .. } => retained.keep_until_closed(),
                PinnedState::LogOnly => {}
            }
        }
    }
}

/// Encodes a pin as one line: member id, engine generation, index, term, membership (hex), and the
/// state checksum if there is one.
fn encode(to: NodeId, pin: &Pin) -> String {
    let AppliedPosition {
        index,
        term,
        membership,
        checksum,
    } = &pin.applied;
    let checksum = checksum.map_or(String::new(), |checksum| format!(" {checksum}"));
    format!(
        "{} {} {index} {term} {}{checksum}\n",
        to.0,
        pin.generation,
        hex(membership)
    )
}

/// `None` for a malformed line, whose version is then not pinned.
fn decode(line: &str) -> Option<(NodeId, u64, AppliedPosition)> {
    let mut words = line.split(' ');
    let mut number = || words.next()?.parse::<u64>().ok();
    let (to, generation, index, term) = (number()?, number()?, number()?, number()?);
    let membership = hex::decode(words.next()?).ok()?;
    let checksum = words.next().map(|word| u64::from_str_radix(word, 16));
    let applied = AppliedPosition {
        checksum: checksum.transpose().ok()?.map(Checksum),
        index,
        term,
        membership,
    };
    Some((NodeId(to), generation, applied))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_keeps_the_checksum_of_its_index() {
        for (checksum, line) in [
            (None, "2 1 70 3 0a0b"),
            (Some(Checksum(255)), "2 1 70 3 0a0b 00000000000000ff"),
        ] {
            let applied = AppliedPosition {
                index: 70,
                term: 3,
                membership: vec![10, 11],
                checksum,
            };
            let pin = Pin {
                generation: 1,
                applied: applied.clone(),
                state: PinnedState::Snapshot(StateMachine::in_memory().reader().snapshot()),
                streaming: Arc::default(),
                idle_since: None,
            };
            assert_eq!(encode(NodeId(2), &pin), format!("{line}\n"));
            assert_eq!(decode(line), Some((NodeId(2), 1, applied)));
        }
    }
}
