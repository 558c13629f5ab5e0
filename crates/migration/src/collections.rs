//! The collections that the migration owns on the target: creates, copies, renames and drops them.
//!
//! Each owned collection has a `Record` on the target. The record is marked invalid before any step
//! that a crash could leave half done. The migration never drops data that has no record.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bson::RawDocument;
use cold_sort::ColdSort;
use state_machine::Namespace;

use crate::change::{Id, Time};
use crate::definition::{Definition, Identity, Shape};
use crate::endpoints::{CopyState, ReadAt, Record, Scan, Source, Target};
use crate::progress::{Phase, Progress};
use crate::refresh::{self, Stale};
use crate::{Error, Result, parallel};

/// The number of documents that a copy inserts at once, or that a resumed copy looks up at once.
const CHUNK_DOCUMENTS_MAX: usize = 5_000;
/// The limit on attempts to scan a collection. A scan restarts when its cursor is lost, for example
/// after a rename or an eviction from a capped collection.
pub(crate) const SCAN_ATTEMPTS_MAX: usize = 10;

/// The dependencies shared by all steps of a migration.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub source: &'a dyn Source,
    pub target: &'a dyn Target,
    pub progress: &'a Progress<'a>,
    pub threads: usize,
}

pub(crate) struct Collections<'a> {
    context: Context<'a>,
    owned: BTreeMap<Namespace, Owned>,
}

struct Owned {
    record: Record,
    /// The latest source time at which documents may have been read under this name, apart from
    /// snapshot reads at the change stream's position. `rename` checks it.
    read_until: Time,
    /// Whether an earlier attempt may have copied part of the collection.
    is_resumed: bool,
}

impl<'a> Collections<'a> {
    /// Loads the records, and drops the collections that a crash left unusable.
    pub fn recover(context: Context<'a>) -> Result<Self> {
        let now = context.source.now()?;
        let mut collections = Collections {
            context,
            owned: BTreeMap::new(),
        };
        for (namespace, record) in context.target.records()? {
            // A partial copy of a time series cannot resume, because measurements have no unique
            // `_id`.
            let is_unusable = record.state == CopyState::Invalid
                || record.state == CopyState::Copying && record.identity.shape == Shape::TimeSeries;
            let owned = Owned {
                record,
                read_until: now,
                is_resumed: true,
            };
            collections.owned.insert(namespace.clone(), owned);
            if is_unusable {
                collections.discard(&namespace)?;
            }
        }
        Ok(collections)
    }

    pub fn identity(&self, namespace: &Namespace) -> Option<&Identity> {
        self.owned.get(namespace).map(|it| &it.record.identity)
    }

    pub fn names(&self, is_wanted: impl Fn(&Namespace) -> bool) -> Vec<Namespace> {
        self.owned
            .keys()
            .filter(|it| is_wanted(it))
            .cloned()
            .collect()
    }

    /// Records that the collection was just read at a time that may be ahead of the change stream,
    /// rather than from a snapshot at the stream's position.
    pub fn note_unpinned_read(&mut self, namespace: &Namespace) -> Result<()> {
        if let Some(owned) = self.owned.get_mut(namespace) {
            owned.read_until = self.context.source.now()?;
        }
        Ok(())
    }

    /// Creates an empty collection. Pass `Copied` as the state if the change stream will deliver
    /// all its documents, so that no copy is needed.
    pub fn create(&mut self, definition: &Definition, state: CopyState) -> Result<()> {
        let (namespace, identity) = (&definition.namespace, &definition.identity);
        self.claim(namespace, identity)?;
        self.context.target.create(definition)?;
        let state = if definition.has_documents() {
            state
        } else {
            CopyState::Copied
        };
        self.save(namespace, identity, state)
    }

    /// Drops the collection, if the migration owns it.
    pub fn discard(&mut self, namespace: &Namespace) -> Result<()> {
        if let Some(identity) = self.identity(namespace).cloned() {
            self.save(namespace, &identity, CopyState::Invalid)?;
            self.context.target.drop_collection(namespace)?;
            self.forget(namespace)?;
        }
        Ok(())
    }

    /// Applies a rename that happened on the source at `time`. If the old name was read after that
    /// time, the read may have found no collection or a different one. The copy is then discarded,
    /// and the collection is copied later under its new name.
    pub fn rename(&mut self, from: &Namespace, to: &Namespace, time: Time) -> Result<()> {
        let is_intact = |it: &&Owned| it.read_until < time && it.record.state == CopyState::Copied;
        let can_move = from.database == to.database && self.context.source.is_selected(to);
        let Some(owned) = self.owned.get(from).filter(is_intact).filter(|_| can_move) else {
            self.discard(from)?;
            return self.discard(to);
        };
        let identity = owned.record.identity.clone();
        self.claim(to, &identity)?;
        self.save(from, &identity, CopyState::Invalid)?;
        self.context.target.rename(from, to)?;
        self.save(to, &identity, CopyState::Copied)?;
        self.forget(from)
    }

    /// Copies the collections that are not complete, in parallel. Returns their names.
    pub fn copy_pending(&mut self) -> Result<Vec<Namespace>> {
        let Context {
            source,
            target,
            progress,
            threads,
        } = self.context;
        let mut pending = Vec::new();
        for (namespace, owned) in &self.owned {
            if owned.record.state == CopyState::Copying {
                // Counting a time series would scan all its measurements.
                let is_series = owned.record.identity.shape == Shape::TimeSeries;
                let count = if is_series {
                    0
                } else {
                    source.estimate(namespace)?
                };
                pending.push((count, namespace, owned));
            }
        }
        if pending.is_empty() {
            return Ok(Vec::new());
        }
        // Start the largest collections first, because each is copied over a single connection.
        pending.cold_sort_by_key(|(count, ..)| std::cmp::Reverse(*count));
        progress.count(Phase::Copying, pending.iter().map(|it| it.0).sum());
        let has_failed = AtomicBool::new(false);
        let copied = parallel::map(&pending, threads, |&(_, namespace, owned)| {
            match self.copy(namespace, owned, &has_failed) {
                // Only the first error is reported; later errors result from the cancellation.
                Err(error) if !has_failed.swap(true, Ordering::Relaxed) => return Err(error),
                Err(_) => return Ok(None),
                Ok(()) => {}
            }
            let record = Record {
                state: CopyState::Copied,
                ..owned.record.clone()
            };
            target.save_record(namespace, Some(&record))?;
            Ok(Some((namespace.clone(), source.now()?)))
        })?;
        let copied: Vec<_> = copied.into_iter().flatten().collect();
        for (namespace, time) in &copied {
            let owned = self.owned.get_mut(namespace).expect("listed above");
            (owned.record.state, owned.read_until) = (CopyState::Copied, *time);
        }
        Ok(copied.into_iter().map(|(namespace, _)| namespace).collect())
    }

    fn copy(&self, namespace: &Namespace, owned: &Owned, is_cancelled: &AtomicBool) -> Result<()> {
        let Context {
            source,
            target,
            progress,
            ..
        } = self.context;
        let can_resume = owned.record.identity.shape != Shape::TimeSeries;
        let mut attempts = 0;
        loop {
            let resumes = owned.is_resumed || attempts > 0;
            let (scan, started) = (
                if resumes { Scan::Ids } else { Scan::Documents },
                source.now()?,
            );
            let scanned = source.scan(namespace, scan, &mut |batch| {
                for chunk in batch.chunks(CHUNK_DOCUMENTS_MAX) {
                    if is_cancelled.load(Ordering::Relaxed) {
                        return Err(Error::Failed("the copy was cancelled".to_owned()));
                    } else if resumes {
                        self.copy_missing(namespace, chunk, started)?;
                    } else {
                        target.insert(namespace, chunk)?;
                    }
                    progress.update(|status| status.documents += chunk.len() as u64);
                }
                Ok(())
            });
            attempts += 1;
            match scanned {
                Err(Error::CursorLost(_)) if can_resume && attempts < SCAN_ATTEMPTS_MAX => {}
                finished => return finished,
            }
        }
    }

    /// Copies those documents of `keys` that the target lacks. A resumed copy has to scan all
    /// `_id`s again, because natural order has no position that survives a failover or a deletion.
    fn copy_missing(&self, namespace: &Namespace, keys: &[&RawDocument], time: Time) -> Result<()> {
        let Context {
            source,
            target,
            progress,
            ..
        } = self.context;
        let ids: Vec<Id> = keys.iter().filter_map(|key| Id::of(key)).collect();
        let existing = target.existing(namespace, &ids)?;
        progress.update(|status| status.documents_skipped += existing.len() as u64);
        let missing = ids.iter().filter(|id| !existing.contains(id));
        let missing: Vec<_> = missing
            .map(|id| Stale {
                id,
                was_inserted: true,
            })
            .collect();
        refresh::read_in_chunks(source, namespace, &missing, ReadAt::After(time), |writes| {
            let documents: Vec<&RawDocument> = writes.inserts.iter().map(|it| &**it).collect();
            target.insert(namespace, &documents)
        })
    }

    /// Records that the migration owns a name on the target, and drops any collection of that name.
    /// Fails if the name holds data that the migration did not write.
    fn claim(&mut self, namespace: &Namespace, identity: &Identity) -> Result<()> {
        if !self.owned.contains_key(namespace) && self.context.target.is_occupied(namespace)? {
            return Err(Error::Failed(format!(
                "{namespace} on the target has data that this migration did not write; drop it, \
                 or use --ns-exclude"
            )));
        }
        self.save(namespace, identity, CopyState::Invalid)?;
        self.context.target.drop_collection(namespace)
    }

    fn save(&mut self, namespace: &Namespace, identity: &Identity, state: CopyState) -> Result<()> {
        let record = Record {
            identity: identity.clone(),
            state,
        };
        self.context.target.save_record(namespace, Some(&record))?;
        let owned = Owned {
            record,
            read_until: Time::default(),
            is_resumed: false,
        };
        self.owned.insert(namespace.clone(), owned);
        Ok(())
    }

    fn forget(&mut self, namespace: &Namespace) -> Result<()> {
        self.owned.remove(namespace);
        self.context.target.save_record(namespace, None)
    }
}
