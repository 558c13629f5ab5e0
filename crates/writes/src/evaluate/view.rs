//! The documents of one collection as a writer predicts them: the applied state, overlaid with the
//! entries in flight, and then with the writer's own changes. Those can include what apply will add:
//! failures on a unique index, and evictions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::RawDocument;
use query_language::interruption;
use state_machine::limits::ENTRY_BYTES_MAX;
use state_machine::{
    CollectionEntry, IdKey, Namespace, ReadableState, Reader, Sequence, Slice, Snapshot,
    StorageFault, encode_next, keyspace, read_next,
};

use super::Halt;
use super::evictions::Evictions;
use super::unique_keys::UniqueKeys;
use crate::contents::Contents;
use crate::locks::{CollectionWrites, Latched, NewVersion, Target, Watch, Writer};

/// The work that is counted towards the next interruption check for each document read, in addition
/// to one step per 64 bytes.
const STEPS_PER_DOCUMENT: usize = 64;
/// What an eviction counts towards the size of the entry, besides its document.
const EVICTION_BYTES: usize = 256;

/// The state underneath a writer's own changes.
pub(super) enum Source<'a> {
    /// A transaction's view, which no other writer changes.
    Isolated(&'a dyn ReadableState),
    Leader {
        writer: &'a mut Writer,
        state: LatestState<'a>,
        watch: Option<&'a Watch>,
    },
}

impl Source<'_> {
    pub(super) fn applied(&mut self) -> &dyn ReadableState {
        match self {
            Source::Isolated(state) => *state,
            Source::Leader { state, .. } => state.get(),
        }
    }
}

/// A cached snapshot of the applied state, which `get` renews if more entries have been applied.
pub(super) struct LatestState<'a> {
    reader: &'a Reader,
    snapshot: Option<Snapshot>,
}

impl<'a> LatestState<'a> {
    pub(super) fn new(reader: &'a Reader) -> Self {
        LatestState {
            reader,
            snapshot: None,
        }
    }

    pub(super) fn get(&mut self) -> &Snapshot {
        let reader = self.reader;
        self.snapshot
            .take_if(|snapshot| snapshot.as_of() < reader.applied_index());
        self.snapshot.get_or_insert_with(|| reader.snapshot())
    }
}

/// The version of a document that a search has read.
pub(super) struct Assumed<'s> {
    pub document: &'s Slice,
    pub read_at: Option<u64>,
    /// Whether it may be used even if entries have been applied since.
    pub may_be_outdated: bool,
}

pub(super) struct View<'a> {
    pub source: Source<'a>,
    /// The collection's definition when evaluation began. Apply checks that it is unchanged.
    pub collection: Option<Arc<CollectionEntry>>,
    pub writes: CollectionWrites,
    /// The position of each changed document's last version in `writes`.
    own: BTreeMap<IdKey, usize>,
    /// The size of the documents that were read and written.
    pub bytes: usize,
    /// The size of the versions in `writes`.
    written_bytes: usize,
    pub unique_keys: Option<UniqueKeys>,
    evictions: Option<Evictions>,
    /// Set by a write that is expected to fail with a duplicate key, which ends its statement.
    pub expects_failure: bool,
}

/// The pseudo `_id` under which the auto-increment counter is latched and versioned. It is empty,
/// which no real `_id`'s encoding is.
pub(super) fn sequence_id() -> IdKey {
    IdKey::from_bytes(Vec::new())
}

impl<'a> View<'a> {
    pub(super) fn new(source: Source<'a>, namespace: &Namespace) -> Self {
        let collection = match &source {
            Source::Isolated(state) => state.catalog().collection(namespace).cloned(),
            Source::Leader { state, .. } => state.reader.catalog().collection(namespace).cloned(),
        };
        let target = Target::new(namespace, collection.as_ref().map(|it| it.id));
        View {
            source,
            collection,
            writes: CollectionWrites::new(target),
            own: BTreeMap::new(),
            bytes: 0,
            written_bytes: 0,
            unique_keys: None,
            evictions: None,
            expects_failure: false,
        }
    }

    /// The state without pending or own changes.
    pub(super) fn applied(&mut self) -> &dyn ReadableState {
        self.source.applied()
    }

    /// Starts to predict evictions and, if asked, duplicate keys. Call before the first write.
    pub(super) fn predict(&mut self, duplicates: bool) -> Result<(), StorageFault> {
        if let (Source::Leader { state, .. }, Some(collection)) =
            (&mut self.source, &self.collection)
        {
            self.unique_keys = duplicates.then(|| UniqueKeys::of(collection)).flatten();
            self.evictions = Evictions::of(collection, state.get())?;
        }
        Ok(())
    }

    /// The memory of the writer's own changes.
    pub(super) fn held_bytes(&self) -> usize {
        self.written_bytes + self.unique_keys.as_ref().map_or(0, |it| it.bytes)
    }

    /// Latches a document and reads it.
    pub(super) fn read(&mut self, id: &IdKey) -> Result<Option<Contents>, Halt> {
        Ok(self.read_or_assume(id, None)?.0)
    }

    /// Like `read`, but uses `assumed`, if given, as the applied version. Also returns the log
    /// index of the state that the document is from, unless it is a pending version.
    pub(super) fn read_or_assume(
        &mut self,
        id: &IdKey,
        assumed: Option<Assumed<'_>>,
    ) -> Result<(Option<Contents>, Option<u64>), Halt> {
        let (document, read_at) = match (self.latch(id)?, assumed) {
            _ if self.evictions.as_ref().is_some_and(|it| it.is_gone(id)) => (None, None),
            (Some(predicted), _) => (predicted, None),
            (None, Some(it)) if it.may_be_outdated || self.is_latest(it.read_at) => {
                (Some(it.document.clone().into()), it.read_at)
            }
            (None, _) => self.read_applied(id)?,
        };
        let bytes = document.as_ref().map_or(0, |it| it.len());
        self.bytes += bytes;
        interruption::count(STEPS_PER_DOCUMENT + bytes / 64)?;
        Ok((document, read_at))
    }

    fn is_latest(&self, index: Option<u64>) -> bool {
        matches!(&self.source, Source::Leader { state, .. } if index == Some(state.reader.applied_index()))
    }

    fn read_applied(&mut self, id: &IdKey) -> Result<(Option<Contents>, Option<u64>), Halt> {
        let Some(collection) = self.collection.clone() else {
            return Ok((None, None));
        };
        let state = self.applied();
        let stored = collection.find_by_id(id, |key| state.get_key(key));
        let document = stored.map_err(Halt::Fault)?.map(|it| it.bytes.into());
        Ok((document, Some(state.as_of())))
    }

    /// The writer's own version of a document, if the writer has changed the document.
    pub(super) fn own(&self, id: &IdKey) -> Option<Option<Contents>> {
        Some(self.writes.versions[*self.own.get(id)?].document.clone())
    }

    /// Latches a document, and returns the writer's own version or else the pending one; `None` if
    /// neither exists, so that the applied version is current.
    pub(super) fn latch(&mut self, id: &IdKey) -> Result<Option<Option<Contents>>, Halt> {
        if let Some(own) = self.own(id) {
            return Ok(Some(own));
        }
        let Source::Leader { writer, .. } = &mut self.source else {
            return Ok(None);
        };
        let key = self.writes.target.key(id);
        match writer.latch(key) {
            Latched::Applied => Ok(None),
            Latched::Pending(document) => Ok(Some(document)),
            Latched::Busy => Err(Halt::Busy(key)),
        }
    }

    /// Fails if a transaction holds this latched document.
    pub(super) fn check_not_held(&self, id: &IdKey) -> Result<(), Halt> {
        let key = self.writes.target.key(id);
        match &self.source {
            Source::Leader { writer, .. } if writer.has_found_held(key) => Err(Halt::Busy(key)),
            _ => Ok(()),
        }
    }

    /// Whether a transaction has blocked the writer before.
    pub(super) fn was_blocked(&self) -> bool {
        matches!(&self.source, Source::Leader { writer, .. } if writer.was_blocked)
    }

    /// Records the update or deletion of a latched document.
    pub(super) fn write(
        &mut self,
        id: &IdKey,
        old: &RawDocument,
        new: Option<&Contents>,
    ) -> Result<(), Halt> {
        self.check_not_held(id)?;
        let succeeds = self.predict_write(id, Some(old), new.and_then(Contents::as_document))?;
        // Record even a version that is expected to fail: a watch must list all that apply may
        // store.
        self.record(id.clone(), new.cloned(), false);
        if !succeeds {
            self.record(id.clone(), Some(Slice::from(old.as_bytes()).into()), false);
        }
        Ok(())
    }

    /// Records the insert of a latched document, unless it is expected to fail. Returns whether it
    /// was recorded.
    pub(super) fn insert(&mut self, id: IdKey, document: Contents) -> Result<bool, Halt> {
        let succeeds = self.predict_write(&id, None, document.as_document())?;
        if succeeds {
            self.record(id, Some(document), true);
            self.evict()?;
        }
        Ok(succeeds)
    }

    /// Adds a write to the predictions. Returns false if it is expected to fail.
    fn predict_write(
        &mut self,
        id: &IdKey,
        old: Option<&RawDocument>,
        new: Option<&RawDocument>,
    ) -> Result<bool, Halt> {
        if let Some(keys) = &mut self.unique_keys
            && !(keys.try_write(self.source.applied(), old, new)).map_err(Halt::Fault)?
        {
            self.expects_failure = true;
            return Ok(false);
        }
        if let Some(evictions) = &mut self.evictions {
            let size = |it: &RawDocument| it.as_bytes().len();
            evictions.write(id, old.map(size), new.map(size));
        }
        Ok(true)
    }

    /// Predicts the evictions after an insert. Like apply, it leaves a large excess to later
    /// entries.
    fn evict(&mut self) -> Result<(), Halt> {
        while self.bytes < ENTRY_BYTES_MAX
            && let Some(evictions) = &mut self.evictions
            && let Some((id, applied)) =
                (evictions.next(self.source.applied())).map_err(Halt::Fault)?
        {
            let document = self.own(&id).flatten().or(applied.map(Contents::from));
            let document = document.expect("the document is applied, or the entry has inserted it");
            self.bytes += EVICTION_BYTES + document.len();
            self.predict_write(&id, document.as_document(), None)?;
        }
        Ok(())
    }

    fn record(&mut self, id: IdKey, document: Option<Contents>, is_insert: bool) {
        let bytes = document.as_deref().map_or(0, <[u8]>::len);
        self.bytes += bytes;
        self.written_bytes += bytes;
        self.own.insert(id.clone(), self.writes.versions.len());
        self.writes.versions.push(NewVersion {
            id,
            document,
            is_insert,
        });
    }

    /// Whether the document has an explicit auto-increment value below the applied counter. The
    /// counter never decreases, so such a write needs neither the counter's latch nor a
    /// precondition on it.
    pub(super) fn is_below_counter(
        &mut self,
        id: u32,
        sequence: &Sequence,
        document: &RawDocument,
    ) -> Result<bool, Halt> {
        let Some(number) = sequence.number_of(document) else {
            return Ok(false);
        };
        let stored = self.applied().get_key(&keyspace::sequence_key(id));
        let next = stored.and_then(|it| it.map_or(Ok(sequence.start), |it| read_next(&it)));
        Ok(number < next.map_err(Halt::Fault)?)
    }

    /// Latches the auto-increment counter and reads it.
    pub(super) fn next_number(&mut self, id: u32, sequence: &Sequence) -> Result<i64, Halt> {
        let record = match self.latch(&sequence_id())? {
            Some(predicted) => predicted,
            None => {
                let stored = self.applied().get_key(&keyspace::sequence_key(id));
                stored.map_err(Halt::Fault)?.map(Contents::from)
            }
        };
        let next = record.map_or(Ok(sequence.start), |record| read_next(&record));
        next.map_err(Halt::Fault)
    }

    pub(super) fn advance_sequence(&mut self, next: i64) {
        self.record(sequence_id(), Some(encode_next(next).into()), false);
    }
}
