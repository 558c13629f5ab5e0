//! The collections that the migration owns on the target: creates, copies, renames and drops them.
//!
//! A collection is marked invalid before any step that a crash could leave half done. The
//! migration never drops data that has no record.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bson::RawDocument;
use state_machine::Namespace;

use crate::change::{Id, Time};
use crate::definition::{Definition, Identity, Shape};
use crate::endpoints::{CopyState, ReadAt, Record, Scan, Source, Target};
use crate::progress::{Phase, Progress};
use crate::refresh::{self, Stale};
use crate::{Error, Result, parallel};

/// How many documents a copy inserts, or checks when it resumes, at once.
const CHUNK_DOCUMENTS_MAX: usize = 5_000;
/// A scan restarts when its cursor is lost, for example to a rename or a capped eviction.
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
    /// No document was read under this name at a later time.
    read_until: Time,
    /// Whether an earlier attempt may have copied a part.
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
            // Measurements have no unique `_id` by which a copy could resume.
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

    /// Records a read that was not pinned to the stream's position.
    pub fn note_unpinned_read(&mut self, namespace: &Namespace) -> Result<()> {
        if let Some(owned) = self.owned.get_mut(namespace) {
            owned.read_until = self.context.source.now()?;
        }
        Ok(())
    }

    /// Creates an empty collection. `Copied` means that the stream will deliver all its documents.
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

    /// Follows a rename at `time`. A read after that time may have seen no collection or another
    /// one under the old name; then the copy is discarded, and the new name is copied later.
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
                // Counting measurements would read them all.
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
        // The largest first, because one collection uses one connection.
        pending.sort_by_key(|(count, ..)| std::cmp::Reverse(*count));
        progress.count(Phase::Copying, pending.iter().map(|it| it.0).sum());
        let has_failed = AtomicBool::new(false);
        let copied = parallel::map(&pending, threads, |&(_, namespace, owned)| {
            match self.copy(namespace, owned, &has_failed) {
                // Only the first error is reported; the others stop because of it.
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

    /// Natural order has no position that survives a failover or a deletion, so a resumed copy
    /// scans the `_id`s again and transfers the documents that the target lacks.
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

    /// Frees a name on the target and marks it as the migration's.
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
