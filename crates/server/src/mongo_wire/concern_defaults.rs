//! The read concern and the write concern of commands that name none, for the whole cluster: one
//! document of `config.settings`, where MongoDB has it, too.
//!
//! Each member keeps what it has read there, and reads it again once that collection has changed. A
//! command costs a comparison of two numbers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawDocumentBuf, Timestamp};
use database::{ReadLevel, WriteConcern, wall_ms};
use document::raw::DocumentWriter;
use node::Node;
use parking_lot::Mutex;
use state_machine::{Namespace, Snapshot};

use crate::command_entry::{Access, Entry};
use crate::failure::Failure;
use crate::request::{Request, write_concern, write_w};

/// The `_id` of the document.
pub(crate) const ID: &str = "ReadWriteConcernDefaults";

/// What was set.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Concerns {
    pub read: Option<ReadLevel>,
    pub write: Option<DefaultWriteConcern>,
    pub updated: Option<(Timestamp, bson::DateTime)>,
}

/// A write concern, and how it was given.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DefaultWriteConcern {
    pub meant: WriteConcern,
    pub journaled: Option<bool>,
}

/// The words of read levels that can be defaults.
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
    /// What stands in a state. What somebody has written there that makes no sense counts for
    /// nothing.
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

    /// The document that holds them.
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

    /// When they were set.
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

/// What this member has read of them.
#[derive(Debug)]
pub(crate) struct ConcernDefaults {
    /// The log index of the last change that was read.
    read_since: AtomicU64,
    /// Anything is set.
    is_set: AtomicBool,
    /// With the time at which it was read.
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

    /// What is set, and since when this member knows it.
    pub(crate) fn current(&self, node: &Node) -> Result<(Arc<Concerns>, i64), Failure> {
        self.refresh(node)?;
        Ok(self.known.lock().clone())
    }

    fn refresh(&self, node: &Node) -> Result<(), Failure> {
        let reader = node.reader();
        let since = reader.settings_since();
        if self.read_since.load(Ordering::Acquire) == since {
            return Ok(());
        }
        let concerns = Concerns::read(&reader.snapshot())?;
        let mut known = self.known.lock();
        let is_set = concerns.read.is_some() || concerns.write.is_some();
        self.is_set.store(is_set, Ordering::Relaxed);
        if *known.0 != concerns {
            *known = (Arc::new(concerns), wall_ms());
        }
        self.read_since.store(since, Ordering::Release);
        Ok(())
    }

    /// Gives a command what it does not name itself. Parts of transactions have what their
    /// transaction has, and watching changes has a level of its own.
    pub(crate) fn apply(
        &self,
        node: &Node,
        command: &Entry,
        reads_changes: bool,
        request: &mut Request<'_>,
    ) -> Result<(), Failure> {
        // Other commands know no read concern, or read what is not up to the client.
        let reads = command.class.reads_documents();
        // A pipeline may write.
        let writes = command.access == Access::Write || command.writes_if.is_some();
        if !(reads || writes) || request.options.is_in_transaction() {
            return Ok(());
        }
        self.refresh(node)?;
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
