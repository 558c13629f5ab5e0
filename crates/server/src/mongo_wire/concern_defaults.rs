//! The cluster-wide default read and write concerns. As in MongoDB, they are stored in one document
//! of `config.settings`.
//!
//! Each member caches the document, and reloads it when that collection changes. Checking the cache
//! costs a command one integer comparison.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawDocumentBuf, Timestamp};
use database::{Database, ReadLevel, WriteConcern, wall_ms};
use document::raw::DocumentWriter;
use parking_lot::Mutex;
use state_machine::{Namespace, Snapshot};

use crate::command_entry::{Access, Entry};
use crate::failure::Failure;
use crate::request::{Request, write_concern, write_w};

/// The `_id` of the document.
pub(crate) const ID: &str = "ReadWriteConcernDefaults";

/// The configured defaults.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Concerns {
    pub read: Option<ReadLevel>,
    pub write: Option<DefaultWriteConcern>,
    pub updated: Option<(Timestamp, bson::DateTime)>,
}

/// A default write concern, with its `j` option as given.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DefaultWriteConcern {
    pub meant: WriteConcern,
    pub journaled: Option<bool>,
}

/// The name of a read concern level.
pub(crate) fn level_name(level: ReadLevel) -> &'static str {
    match level {
        ReadLevel::Available => "available",
        ReadLevel::Majority => "majority",
        ReadLevel::Linearizable => "linearizable",
        ReadLevel::Snapshot => "snapshot",
        ReadLevel::Local => "local",
    }
}

impl Concerns {
    /// Reads the defaults from `snapshot`. Invalid fields in the document are ignored.
    fn read(snapshot: &Snapshot) -> Result<Concerns, Failure> {
        let Some(collection) = snapshot.collection(&Namespace::settings()) else {
            return Ok(Concerns::default());
        };
        let stored = snapshot.get(collection.id, RawBsonRef::String(ID))?;
        let Some(stored) = &stored else {
            return Ok(Concerns::default());
        };
        Ok(Concerns::of_document(RawDocument::from_bytes(stored)?))
    }

    fn of_document(document: &RawDocument) -> Concerns {
        let level = document
            .get_document("defaultReadConcern")
            .and_then(|concern| concern.get_str("level"));
        let read = match level {
            Ok("local") => Some(ReadLevel::Local),
            Ok("available") => Some(ReadLevel::Available),
            Ok("majority") => Some(ReadLevel::Majority),
            _ => None,
        };
        let write = document.get_document("defaultWriteConcern").ok();
        let write = write.and_then(|given| {
            Some(DefaultWriteConcern {
                meant: write_concern(RawBsonRef::Document(given)).ok()?,
                journaled: given.get_bool("j").ok(),
            })
        });
        let time = document.get_timestamp("updateOpTime").ok();
        let date = document.get_datetime("updateWallClockTime").ok();
        Concerns {
            read,
            write,
            updated: time.zip(date),
        }
    }

    /// Encodes the defaults as the `config.settings` document.
    pub(crate) fn to_document(&self) -> Result<RawDocumentBuf, Failure> {
        let mut fields = DocumentWriter::new();
        fields.string("_id", ID);
        if let Some(level) = self.read {
            write_level(level, &mut fields);
        }
        if let Some(write) = &self.write {
            write.write_to(&mut fields);
        }
        self.write_update(&mut fields);
        Ok(fields.finish())
    }

    /// Writes the time of the last update, if there was one.
    pub(crate) fn write_update(&self, fields: &mut DocumentWriter) {
        if let Some((time, date)) = self.updated {
            fields.timestamp("updateOpTime", time);
            fields.date("updateWallClockTime", date.timestamp_millis());
        }
    }
}

/// Writes `defaultReadConcern`.
pub(crate) fn write_level(level: ReadLevel, fields: &mut DocumentWriter) {
    fields.open_document("defaultReadConcern");
    fields.string("level", level_name(level));
    fields.close();
}

impl DefaultWriteConcern {
    /// Writes `defaultWriteConcern`.
    pub(crate) fn write_to(&self, fields: &mut DocumentWriter) {
        fields.open_document("defaultWriteConcern");
        write_w(&self.meant.w, fields);
        if let Some(journaled) = self.journaled {
            fields.bool("j", journaled);
        }
        let timeout_ms = self.meant.timeout_ms.unwrap_or(0);
        fields.i64("wtimeout", i64::try_from(timeout_ms).unwrap_or(i64::MAX));
        fields.close();
    }
}

/// This member's cache of the defaults.
#[derive(Debug)]
pub(crate) struct ConcernDefaults {
    /// The log index of the last change to `config.settings` that the cache reflects.
    read_since: AtomicU64,
    /// Whether any default is set.
    is_set: AtomicBool,
    /// The defaults, and the wall time at which they were loaded.
    known: Mutex<(Arc<Concerns>, i64)>,
}

impl ConcernDefaults {
    pub(crate) fn new() -> Self {
        ConcernDefaults {
            read_since: AtomicU64::new(u64::MAX),
            is_set: AtomicBool::new(false),
            known: Mutex::new((Arc::default(), wall_ms())),
        }
    }

    /// The current defaults, and the wall time at which this member loaded them.
    pub(crate) fn current(&self, database: &Database) -> Result<(Arc<Concerns>, i64), Failure> {
        self.refresh(database)?;
        Ok(self.known.lock().clone())
    }

    fn refresh(&self, database: &Database) -> Result<(), Failure> {
        let since = database.settings_version();
        if self.read_since.load(Ordering::Acquire) == since {
            return Ok(());
        }
        // Read under the lock, so that a slow thread cannot overwrite newer defaults.
        let mut known = self.known.lock();
        let concerns = Concerns::read(&database.local_snapshot())?;
        let is_set = concerns.read.is_some() || concerns.write.is_some();
        self.is_set.store(is_set, Ordering::Relaxed);
        if *known.0 != concerns {
            *known = (Arc::new(concerns), wall_ms());
        }
        self.read_since.store(since, Ordering::Release);
        Ok(())
    }

    /// Applies the defaults to a command that specifies no concern. Statements of a transaction use
    /// the transaction's concerns, and change streams have their own read level.
    pub(crate) fn apply(
        &self,
        database: &Database,
        command: &Entry,
        reads_changes: bool,
        request: &mut Request<'_>,
    ) -> Result<(), Failure> {
        // Other commands have no read concern, or a fixed read concern that the client cannot set.
        let reads = command.class.reads_documents();
        // `writes_if` covers `aggregate`, which writes if it ends in `$out` or `$merge`.
        let writes = command.access == Access::Write || command.writes_if.is_some();
        if !(reads || writes) || request.options.is_in_transaction() {
            return Ok(());
        }
        self.refresh(database)?;
        if !self.is_set.load(Ordering::Relaxed) {
            return Ok(());
        }
        let known = self.known.lock().0.clone();
        let is_local = request.database == "local";
        let options = &mut request.options;
        if reads && !reads_changes && !is_local && options.read_level.is_none() {
            options.read_level = known.read;
        }
        if let Some(write) = &known.write
            && writes
            && !options.has_own_write_concern
        {
            options.write_concern = write.meant.clone();
        }
        Ok(())
    }
}
