//! Follows the change stream, one batch per step. The crate's documentation explains why the target
//! converges.
//!
//! The source's catalog can only be listed as it is now, which is ahead of the stream. A `Listing`
//! is therefore applied only once the stream has reached the time at which it was taken. If a
//! catalog event affects a name in the meantime, the listing is void for that name, which is listed
//! again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bson::RawDocumentBuf;
use state_machine::Namespace;

use crate::change::{Change, Id, Kind, Position, Time};
use crate::collections::{Collections, Context};
use crate::definition::{Definition, Shape, Stage};
use crate::endpoints::{CopyState, ReadAt, Scope, Stream, Writes};
use crate::progress::Phase;
use crate::refresh;
use crate::{Error, Result};

/// Once a batch has this many events, no further source transaction is added to it.
const BATCH_CHANGES_MAX: usize = 5_000;
/// The size limit for the documents of one target transaction. It leaves room for index keys, which
/// count towards the target's limit of 32 MiB.
const BATCH_BYTES_MAX: usize = 24 << 20;
/// A transaction whose events need more memory than this is applied in parts.
const BUFFER_BYTES_MAX: usize = 64 << 20;
/// How often an idle stream's position is saved, in seconds of the source's cluster time, so that
/// the checkpoint does not fall out of the oplog.
const IDLE_CHECKPOINT_SECONDS: u32 = 5;

pub(crate) struct Follower<'a> {
    context: Context<'a>,
    pub collections: Collections<'a>,
    stream: Option<Box<dyn Stream + 'a>>,
    /// The events after `position` that were received but not yet applied.
    buffer: VecDeque<Change>,
    /// The resume token for continuing after the buffered events.
    buffer_end: Option<RawDocumentBuf>,
    /// Every event up to this time is applied or in the buffer.
    received_until: Time,
    /// The source's cluster time in the stream's last reply.
    source_time: Time,
    /// The position after the last applied event. It is ahead of the stored checkpoint if the
    /// latest events caused no writes.
    position: Position,
    checkpoint_time: Time,
    /// The current limit on events per batch. It shrinks while batches are too large.
    batch_changes: usize,
    /// The namespaces that the next catalog listing must cover.
    outdated: Option<Scope>,
    listing: Option<Listing>,
    /// Whether the indexes of all collections have been built since this follower started.
    is_indexed: bool,
}

struct Listing {
    scope: Scope,
    /// The source's cluster time when the listing completed.
    time: Time,
    definitions: Vec<Definition>,
    void: BTreeSet<Namespace>,
}

impl<'a> Follower<'a> {
    /// Resumes from the checkpoint, and completes the copy.
    pub fn start(context: Context<'a>) -> Result<Self> {
        let position = context.target.position()?;
        // Poll once, so that a checkpoint that has fallen out of the oplog is reported before a
        // long copy rather than after it.
        context.source.watch(&position)?.poll()?;
        let mut follower = Follower {
            context,
            collections: Collections::recover(context)?,
            stream: None,
            buffer: VecDeque::new(),
            buffer_end: None,
            received_until: Time::default(),
            source_time: Time::default(),
            position,
            checkpoint_time: Time::default(),
            batch_changes: BATCH_CHANGES_MAX,
            outdated: Some(Scope::All),
            listing: None,
            is_indexed: false,
        };
        for definition in context.source.list(&Scope::All)? {
            follower.adopt(&definition, Stage::Copying)?;
        }
        follower.collections.copy_pending()?;
        Ok(follower)
    }

    /// Applies one batch of events, and the pending listing once the stream has reached its time.
    pub fn step(&mut self) -> Result<()> {
        if self.listing.is_none()
            && let Some(scope) = self.outdated.take()
        {
            self.listing = Some(Listing {
                definitions: self.context.source.list(&scope)?,
                time: self.context.source.now()?,
                scope,
                void: BTreeSet::new(),
            });
        }
        if self.next_batch() == 0 {
            self.poll()?;
        }
        // `shown` is the source time that the target reflects, from which the lag is computed: that
        // of the last applied event, or of the stream's last reply if there are no events.
        let mut shown = self.buffer.front().map_or(self.source_time, |it| it.time);
        match self.next_batch() {
            0 => self.skip_idle_time()?,
            count => {
                shown = self.buffer[count - 1].time;
                self.apply(count)?;
            }
        }
        let reached = self.reached();
        if let Some(listing) = self.listing.take_if(|it| it.time <= reached) {
            self.reconcile(&listing)?;
        }
        let now = self.context.source.now()?;
        let lag = now.seconds().saturating_sub(shown.seconds());
        let progress = self.context.progress;
        progress.update(|status| status.lag_seconds = Some(lag));
        progress.enter(if self.is_indexed {
            Phase::Following
        } else {
            Phase::CatchingUp
        });
        Ok(())
    }

    /// Schedules a listing of the whole catalog, to detect the changes that have no event.
    pub fn recheck_catalog(&mut self) {
        self.outdated = Some(Scope::All);
    }

    /// Applies every write and catalog change that the source has made so far.
    pub fn drain(&mut self) -> Result<()> {
        self.listing = None;
        self.recheck_catalog();
        // Catalog events can void parts of the first listing, so a second one covers those names.
        // If the source receives no writes, the second listing stays valid.
        for _ in 0..2 {
            if self.outdated.is_some() {
                self.step()?;
            }
            while self.listing.is_some() {
                self.step()?;
            }
        }
        Ok(())
    }

    /// The time up to which every event has been applied.
    fn reached(&self) -> Time {
        let waiting = self.buffer.front().map(|it| it.time.previous());
        waiting.map_or(self.received_until, |time| time.min(self.received_until))
    }

    fn poll(&mut self) -> Result<()> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(self.context.source.watch(&self.position)?),
        };
        match stream.poll() {
            Ok(polled) => {
                self.buffer.extend(polled.changes);
                self.buffer_end = polled.token;
                self.received_until = self.received_until.max(polled.complete_until);
                self.source_time = polled.source_time;
            }
            // The cursor timed out during a copy or an index build. The next poll reopens it at
            // `position`.
            Err(Error::CursorLost(_)) => {
                self.received_until = self.reached();
                (self.stream, self.buffer_end) = (None, None);
                self.buffer.clear();
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The number of buffered events to apply next: either one barrier (a drop or a rename), or
    /// whole transactions.
    fn next_batch(&self) -> usize {
        let mut count = 0;
        for change in &self.buffer {
            let starts_group = count == 0 || self.buffer[count - 1].time != change.time;
            let is_complete = change.time <= self.received_until;
            if starts_group && (!is_complete || count >= self.batch_changes) {
                break;
            }
            count += 1;
        }
        let bytes = |it: &Change| {
            size_of::<Change>()
                + it.token.as_bytes().len()
                + it.id().map_or(0, |id| id.bytes().len())
        };
        if count == 0 && self.buffer.iter().map(bytes).sum::<usize>() > BUFFER_BYTES_MAX {
            count = self.buffer.len();
        }
        let barrier = self.buffer.iter().take(count).position(Change::is_barrier);
        barrier.map_or(count, |position| position.max(1))
    }

    fn skip_idle_time(&mut self) -> Result<()> {
        if self.buffer.is_empty()
            && let Some(token) = self.buffer_end.take()
        {
            self.position = Position::After(token);
            self.checkpoint(&[], self.received_until, false)?;
        }
        Ok(())
    }

    fn apply(&mut self, count: usize) -> Result<()> {
        let changes: Vec<Change> = self.buffer.drain(..count).collect();
        let (first, last) = (&changes[0], &changes[count - 1]);
        for change in &changes {
            self.follow_catalog(change)?;
        }
        let mut changed: BTreeMap<&Namespace, Vec<&Change>> = BTreeMap::new();
        for change in changes.iter().filter(|it| it.id().is_some()) {
            if self
                .collections
                .identity(&change.namespace)
                .is_some_and(|it| it.is_followed)
            {
                changed.entry(&change.namespace).or_default().push(change);
            }
        }
        let before = std::mem::replace(&mut self.position, Position::After(last.token.clone()));
        match self.write_atomically(&changed, last) {
            Ok(()) => {
                self.batch_changes = BATCH_CHANGES_MAX.min(self.batch_changes + count / 4 + 1)
            }
            Err(Error::TooLarge) if first.time != last.time && self.batch_changes > 1 => {
                (self.position, self.batch_changes) =
                    (before, count.min(self.batch_changes).div_ceil(4));
                changes
                    .into_iter()
                    .rev()
                    .for_each(|it| self.buffer.push_front(it));
                return Ok(());
            }
            Err(error @ (Error::TooLarge | Error::Rejected(_))) => {
                if matches!(error, Error::TooLarge) {
                    let message = "a transaction of the source is too large to apply atomically; \
                                   applying it in parts";
                    self.context.progress.warn(message);
                }
                for (namespace, changes) in &changed {
                    self.write_in_chunks(namespace, changes, last.time)?;
                }
                self.checkpoint(&[], last.time, true)?;
            }
            Err(error) => return Err(error),
        }
        self.context
            .progress
            .update(|status| status.changes += count as u64);
        Ok(())
    }

    fn write_atomically(
        &mut self,
        changed: &BTreeMap<&Namespace, Vec<&Change>>,
        last: &Change,
    ) -> Result<()> {
        let (mut atomic, mut capped, mut room) = (Vec::new(), Vec::new(), BATCH_BYTES_MAX);
        for (&namespace, changes) in changed {
            // Neither server lets a transaction write to a capped collection.
            if self
                .collections
                .identity(namespace)
                .is_some_and(|it| it.shape == Shape::Capped)
            {
                capped.push((namespace, changes));
                continue;
            }
            let stale = refresh::stale_documents(changes);
            let at = ReadAt::Snapshot(last.time);
            let found = refresh::read(self.context.source, namespace, &stale, at, room)?;
            if !found.is_snapshot {
                self.collections.note_unpinned_read(namespace)?;
            }
            let bytes = found.documents.iter().map(|it| it.as_bytes().len()).sum();
            room = room.checked_sub(bytes).ok_or(Error::TooLarge)?;
            atomic.push((namespace, refresh::writes(&stale, found.documents)));
        }
        for (namespace, changes) in capped {
            self.write_in_chunks(namespace, changes, last.time)?;
        }
        // A barrier forces a checkpoint, because replaying it would cause the collection to be
        // copied again.
        self.checkpoint(&atomic, last.time, last.is_barrier())
    }

    fn write_in_chunks(
        &mut self,
        namespace: &Namespace,
        changes: &[&Change],
        time: Time,
    ) -> Result<()> {
        let (source, stale) = (self.context.source, refresh::stale_documents(changes));
        refresh::read_in_chunks(source, namespace, &stale, ReadAt::After(time), |writes| {
            self.write_past_rejections(namespace, writes)
        })?;
        self.collections.note_unpinned_read(namespace)
    }

    /// Writes documents, and works around rejections by dropping indexes and finally by deleting
    /// and reinserting the documents. The target rejects a valid document only if its state and the
    /// document are from different times: it has an index that the source has since dropped or had
    /// not yet built, or stores an equal `_id` with another type.
    fn write_past_rejections(&mut self, namespace: &Namespace, mut writes: Writes) -> Result<()> {
        let Context { source, target, .. } = self.context;
        let write = |writes: &Writes| match target.write(namespace, writes) {
            Err(Error::Rejected(_)) => Ok(false),
            other => other.map(|()| true),
        };
        let mut documents = writes.replacements.iter().chain(&writes.inserts);
        if documents.any(|it| document::validate::document(it).is_err()) {
            // The document itself is invalid, so dropping an index would not help.
            return target.write(namespace, &writes);
        }
        if write(&writes)? {
            return Ok(());
        }
        self.mark_outdated(namespace);
        let current = source.list(&Scope::one(namespace))?.pop();
        if target.drop_indexes(namespace, current.as_ref())? && write(&writes)? {
            return Ok(());
        }
        if target.drop_indexes(namespace, None)? && write(&writes)? {
            return Ok(());
        }
        writes
            .deletes
            .extend(writes.replacements.iter().filter_map(|it| Id::of(it)));
        writes
            .inserts
            .splice(..0, std::mem::take(&mut writes.replacements));
        target.write(namespace, &writes)
    }

    fn checkpoint(
        &mut self,
        writes: &[(&Namespace, Writes)],
        time: Time,
        is_forced: bool,
    ) -> Result<()> {
        let idle_seconds = time
            .seconds()
            .saturating_sub(self.checkpoint_time.seconds());
        if is_forced || !writes.is_empty() || idle_seconds >= IDLE_CHECKPOINT_SECONDS {
            self.context.target.commit(writes, &self.position)?;
            self.checkpoint_time = time;
        }
        Ok(())
    }

    /// Applies an event's effect on the catalog. This is idempotent for all events but barriers, so
    /// a batch can be split and retried.
    fn follow_catalog(&mut self, change: &Change) -> Result<()> {
        let namespace = &change.namespace;
        let is_owned = self.collections.identity(namespace).is_some();
        match &change.kind {
            Kind::Insert(_) | Kind::Update(_) | Kind::Delete(_) => {
                if !is_owned {
                    self.mark_outdated(namespace);
                }
                return Ok(());
            }
            Kind::Create {
                uuid: uuid @ Some(_),
            } if !is_owned && self.context.source.is_selected(namespace) => {
                // Fill the new collection from the stream instead of copying it, which keeps its
                // first transactions atomic. A capped collection is copied, because
                // `cloneCollectionAsCapped` emits no insert events.
                let listed = self.context.source.list(&Scope::one(namespace))?.pop();
                if let Some(definition) = listed
                    && definition.identity.uuid == *uuid
                    && definition.identity.shape == Shape::Ordinary
                {
                    self.collections.create(&definition, CopyState::Copied)?;
                }
            }
            Kind::Create { .. } | Kind::Modify => {}
            Kind::Drop => self.collections.discard(namespace)?,
            Kind::Rename { to } => {
                self.collections.rename(namespace, to, change.time)?;
                self.void_listing(to);
            }
            Kind::DropDatabase => {
                for name in self
                    .collections
                    .names(|it| it.database == namespace.database)
                {
                    self.collections.discard(&name)?;
                    self.void_listing(&name);
                }
                let listed = self.listing.iter().flat_map(|it| &it.definitions);
                let listed: Vec<Namespace> = listed.map(|it| it.namespace.clone()).collect();
                for name in listed.iter().filter(|it| it.database == namespace.database) {
                    self.void_listing(name);
                }
            }
        }
        self.void_listing(namespace);
        Ok(())
    }

    fn void_listing(&mut self, namespace: &Namespace) {
        if let Some(listing) = &mut self.listing {
            listing.void.insert(namespace.clone());
        }
        self.mark_outdated(namespace);
    }

    fn mark_outdated(&mut self, namespace: &Namespace) {
        if !self.context.source.is_selected(namespace) {
            return;
        }
        match &mut self.outdated {
            Some(Scope::All) => {}
            Some(Scope::Only(names)) => drop(names.insert(namespace.clone())),
            none => *none = Some(Scope::one(namespace)),
        }
    }

    fn reconcile(&mut self, listing: &Listing) -> Result<()> {
        let is_valid =
            |name: &Namespace| listing.scope.contains(name) && !listing.void.contains(name);
        let listed = listing
            .definitions
            .iter()
            .filter(|it| is_valid(&it.namespace));
        let listed: BTreeMap<_, _> = listed.map(|it| (&it.namespace, it)).collect();
        for name in self.collections.names(is_valid) {
            if listed.get(&name).map(|it| &it.identity) != self.collections.identity(&name) {
                self.collections.discard(&name)?;
            }
        }
        for definition in listed.values() {
            self.adopt(definition, Stage::Following)?;
        }
        // List the copied collections again. That listing builds their indexes once the stream has
        // passed the end of the copy.
        for name in self.collections.copy_pending()? {
            self.mark_outdated(&name);
        }
        self.is_indexed |= matches!(listing.scope, Scope::All);
        Ok(())
    }

    /// Creates a listed collection on the target, or updates its options and indexes.
    fn adopt(&mut self, definition: &Definition, stage: Stage) -> Result<()> {
        for finding in &definition.unsupported {
            self.context
                .progress
                .warn_once(&format!("unsupported: {finding}"));
        }
        match self.collections.identity(&definition.namespace) {
            None if definition.identity.shape == Shape::Unsupported => Ok(()),
            None => self.collections.create(definition, CopyState::Copying),
            Some(owned) if *owned == definition.identity => {
                self.context.target.define(definition, stage)
            }
            // The name now belongs to another collection. A later drop or rename event removes the
            // old copy.
            Some(_) => Ok(()),
        }
    }
}
