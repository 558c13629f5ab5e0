//! Each group's state, start and entry locations, as derived from the synced records.

use std::collections::BTreeMap;

use crate::Start;
use crate::format::{BadRecord, RecordHeader, RecordKind};
use crate::locations::{Location, Locations};

/// One group.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub state: Option<Vec<u8>>,
    pub start: Start,
    /// May begin beyond `start.index + 1`: while older segments are not indexed, and during
    /// recovery, when removed entries' segments are deleted and the `Start` record has not been
    /// replayed yet.
    pub locations: Locations,
    /// An entry or a reset was seen: then the last entry is known, even if the replay began in the middle.
    pub end_known: bool,
}

impl Group {
    /// Index of the first entry whose location is known, or of the one after the start if there is none.
    pub fn first(&self) -> u64 {
        self.locations.first().unwrap_or(self.start.index + 1)
    }

    /// Index of the last entry, or of the start if there is none.
    pub fn last(&self) -> u64 {
        let range = self.locations.range();
        range.map_or(self.start.index, |range| *range.end())
    }

    /// Whether the entries follow the start without a gap.
    pub fn is_whole(&self) -> bool {
        self.first() == self.start.index + 1
    }

    fn put_entry(&mut self, index: u64, location: Location) {
        self.end_known = true;
        self.locations.put(index, location);
    }

    pub fn remove_through(&mut self, start: Start) {
        self.start = start;
        self.locations.remove_through(start.index);
    }
}

/// All groups.
#[derive(Debug, Default)]
pub(crate) struct Groups(pub BTreeMap<u64, Group>);

impl Groups {
    /// Applies a synced record.
    pub fn apply(
        &mut self,
        header: &RecordHeader,
        stored: &[u8],
        location: Location,
    ) -> Result<(), BadRecord> {
        let group = self.0.entry(header.group).or_default();
        match header.kind {
            RecordKind::Entry => group.put_entry(header.index, location),
            RecordKind::State => group.state = Some(header.payload(stored)?),
            RecordKind::Start => group.remove_through(Start {
                index: header.index,
                tag: header.tag(stored)?,
            }),
            RecordKind::Reset => {
                group.locations = Locations::default();
                group.end_known = true;
                group.start = Start {
                    index: header.index,
                    tag: header.tag(stored)?,
                };
            }
        }
        Ok(())
    }

    /// Whether every entry has its location.
    pub fn are_whole(&self) -> bool {
        self.0.values().all(Group::is_whole)
    }

    /// The oldest segment that may still hold an entry, if any does.
    pub fn oldest_segment(&self) -> Option<u32> {
        if !self.are_whole() {
            return Some(0);
        }
        self.0
            .values()
            .filter_map(|group| group.locations.get(group.first()))
            .map(|location| location.segment)
            .min()
    }
}
