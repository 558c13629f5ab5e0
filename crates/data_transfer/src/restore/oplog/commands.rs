//! Replays the oplog's changes of the catalog.
//!
//! They run as ordinary commands, because MongoDB allows most of them in `applyOps` only to a user
//! who has every privilege. The dump may be newer than an entry, so a change that is already in
//! place is not an error. Index builds are only recorded, and run after the replay.

use bson::{Bson, Document, RawDocument, doc, rawdoc};
use requests::failure::Code;
use state_machine::Namespace;
use state_machine::catalog::time_series::BUCKETS_PREFIX;

use super::{Replay, VIEWS, failed, malformed, text};
use crate::TransferError;
use crate::legacy::{convert_options, has_lifetime_out_of_range};
use crate::restore::plan::refuses_scripts;
use crate::restore::time_series::series_of;
use crate::supported::raw;
use crate::target_catalog::{about, has_code};

/// Commands without a client-visible effect, which are skipped.
const SKIPPED: [&str; 5] = [
    "abortIndexBuild",
    "dbCheck",
    "dropIdent",
    "setMultikeyMetadata",
    "startIndexBuild",
];

/// The prefix of this server's collation versions.
const OWN_COLLATION_VERSIONS: &str = "icu4x-";

impl Replay<'_> {
    /// Applies a command to the accounts, time series and deferred indexes, and runs the part that
    /// is left for the server. `uuid` identifies its collection on the source.
    pub(super) fn command(
        &mut self,
        database: &str,
        object: &RawDocument,
        uuid: Option<String>,
    ) -> Result<(), TransferError> {
        let mut command = Document::try_from(object).map_err(|_| malformed(object))?;
        remove_foreign_versions(&mut command);
        let verb = command.keys().next().cloned();
        let verb = &*verb.ok_or_else(|| malformed(object))?;
        let target = text(object, verb);
        let namespace = match verb {
            "renameCollection" => target.to_owned(),
            _ => format!("{database}.{target}"),
        };
        if SKIPPED.contains(&verb) || self.skips(&namespace) {
            return Ok(());
        }
        if verb != "renameCollection" && self.is_outdated(&namespace) {
            return Ok(());
        }
        // Each view has operations of its own, except when all are dropped at once.
        if target == VIEWS {
            if verb == "drop" {
                for view in self.server.views(database)? {
                    self.run_command(database, doc! { "drop": view.collection })?;
                }
            }
            return Ok(());
        }
        if let Some(accounts) = self.accounts.of(&namespace) {
            if matches!(verb, "drop" | "renameCollection") {
                accounts.clear();
            }
            return Ok(());
        }
        if let Some(series) = series_of(&namespace) {
            if verb == "renameCollection" {
                let to = series_of(text(object, "to")).filter(|to| to.database == series.database);
                return self.rename_series(&series, &to.ok_or_else(|| malformed(object))?);
            }
            let Some(converted) = self.series.follow(series, verb, command) else {
                self.warn(format!("skipped {verb} on {namespace}: the dump lacks it"));
                return Ok(());
            };
            command = converted;
        } else if verb == "renameCollection" {
            return self.rename(object);
        } else if verb == "dropDatabase" {
            self.series.drop_database(database);
            self.arrivals.drop_database(database);
            self.empty_series
                .retain(|it| it.split('.').next() != Some(database));
        } else if verb == "create" && command.contains_key("timeseries") {
            self.empty_series.insert(namespace);
        } else if verb == "create" && uuid.is_some() {
            if !self.exists(&Namespace::new(database, target))? {
                self.restored_uuids.extend(uuid);
            }
        } else if verb == "drop" {
            self.empty_series.remove(&namespace);
        }
        let left = self.indexes.follow(database, command);
        left.map_or(Ok(()), |command| self.run_command(database, command))
    }

    /// Applies a write to `system.views`. `definition` is `None` for a delete.
    pub(super) fn change_view(
        &mut self,
        database: &str,
        id: &str,
        definition: Option<&RawDocument>,
    ) -> Result<(), TransferError> {
        let view = id.split_once('.').map(|(_, view)| view);
        let view = view.ok_or_else(|| failed(format!("invalid view name {id:?}")))?;
        if self.is_outdated(id) {
            return Ok(());
        }
        let Some(definition) = definition else {
            return self.run_command(database, doc! { "drop": view });
        };
        // MongoDB presents a time series as a view of its buckets. Here the series has that name.
        if text(definition, "viewOn").strip_prefix(BUCKETS_PREFIX) == Some(view) {
            return Ok(());
        }
        let mut options = Document::try_from(definition).map_err(|_| malformed(definition))?;
        options.remove("_id");
        remove_foreign_versions(&mut options);
        // The user may not be allowed to list the database, so only `create` tells whether it exists.
        let mut create = doc! { "create": view };
        create.extend(options.clone());
        self.flush()?;
        self.existing.clear();
        match self.server.run(database, &raw(&create)?) {
            Err(TransferError::Client(error)) if has_code(&error, Code::NamespaceExists) => {
                options.remove("collation");
                let mut change = doc! { "collMod": view };
                change.extend(options);
                self.run_command(database, change)
            }
            result => result.map_err(|error| about(&Namespace::new(database, view), error)),
        }
    }

    /// Applies an insert into `system.indexes`, which is how MongoDB before 3.6 logged a build.
    pub(super) fn create_old_index(
        &mut self,
        database: &str,
        index: &RawDocument,
    ) -> Result<(), TransferError> {
        let (_, collection) = text(index, "ns")
            .split_once('.')
            .ok_or_else(|| malformed(index))?;
        let index = Document::try_from(index).map_err(|_| malformed(index))?;
        let command = doc! { "createIndexes": collection, "indexes": [index] };
        self.command(database, &raw(&command)?, None)
    }

    fn rename(&mut self, object: &RawDocument) -> Result<(), TransferError> {
        let name = |field| {
            let parts = text(object, field).split_once('.');
            let (database, collection) = parts.ok_or_else(|| malformed(object))?;
            Ok::<_, TransferError>(Namespace::new(database, collection))
        };
        let (from, to) = (name("renameCollection")?, name("to")?);
        match (
            self.is_outdated(&from.to_string()),
            self.is_outdated(&to.to_string()),
        ) {
            (false, false) => {}
            // The dump has the result, or a later collection, so only the old name has to go.
            (false, true) => {
                let drop = rawdoc! { "drop": &*from.collection };
                return self.command(&from.database, &drop, None);
            }
            // The collection is not in the dump. That does not matter if the oplog goes on to drop it.
            (true, false) => {
                self.note_missing_source(&from, to);
                return Ok(());
            }
            (true, true) => return Ok(()),
        }
        let exists = self.exists(&from)?;
        if let Some(changes) = self.unapplied.remove(&from) {
            self.unapplied.insert(to.clone(), changes);
        } else if exists {
            self.unapplied.remove(&to);
        }
        if !exists {
            // Its deferred indexes must not be built on a later collection of that name.
            let drop = doc! { "drop": &from.collection };
            self.indexes.follow(&from.database, drop);
            self.warn(format!(
                "skipped renaming {from} to {to}: the dump lacks it"
            ));
            // Otherwise the server's collection of that name may be the result of the rename.
            if let Ok(replaced) = object.get_binary("dropTarget")
                && self.restored_uuids.contains(&hex::encode(replaced.bytes))
            {
                self.note_missing_source(&from, to);
            }
            return Ok(());
        }
        if self.empty_series.remove(&from.to_string()) {
            self.empty_series.insert(to.to_string());
        }
        // The entry has the UUID of the collection that it replaced.
        let replaced = object.get("dropTarget").ok().flatten();
        let replaces = replaced.is_some_and(|it| it.as_bool() != Some(false));
        let command = doc! { "renameCollection": from.to_string(), "to": to.to_string(), "dropTarget": replaces };
        self.indexes.follow(&from.database, command.clone());
        self.flush()?;
        self.server.unstage(&|name| *name == from || *name == to)?;
        // A retry after a failover finds the collection renamed already.
        self.run("admin", &from, &raw(&command)?, &[Code::NamespaceNotFound])
    }

    fn note_missing_source(&mut self, from: &Namespace, to: Namespace) {
        self.unapplied.entry(to).or_insert_with_key(|to| {
            format!("the collection that the oplog renames from {from} to {to}: the dump lacks it")
        });
    }

    fn rename_series(&mut self, from: &Namespace, to: &Namespace) -> Result<(), TransferError> {
        let commands = self.series.rename(from, to);
        let commands = commands.ok_or_else(|| failed(format!("the dump lacks {from}")))?;
        let rename = doc! { "renameCollection": from.to_string(), "to": to.to_string() };
        self.indexes.follow(&to.database, rename);
        let mut commands = commands.into_iter();
        commands.try_for_each(|command| self.run_command(&to.database, command))
    }

    /// Runs a command on one collection or database, in its current form.
    fn run_command(&mut self, database: &str, mut command: Document) -> Result<(), TransferError> {
        let (verb, target) = command.iter().next().expect("a command has a name");
        let name = Namespace::new(database, target.as_str().unwrap_or_default());
        let verb = verb.clone();
        command.remove(&verb);
        self.flush()?;
        let (verb, done_already): (_, &[Code]) = match verb.as_str() {
            "create" => {
                command.remove("idIndex");
                ("create", &[Code::NamespaceExists])
            }
            "collMod" if !self.exists(&name)? => {
                self.note_missing(name);
                return Ok(());
            }
            "collMod" => {
                // A missing index must not keep the other options from changing.
                if let Some(index) = command.remove("index") {
                    self.change_index(&name, index)?;
                }
                if command.is_empty() {
                    return Ok(());
                }
                ("collMod", &[])
            }
            "dropIndexes" | "dropIndex" | "deleteIndexes" | "deleteIndex" => (
                "dropIndexes",
                &[Code::IndexNotFound, Code::NamespaceNotFound],
            ),
            "drop" => {
                self.server.unstage(&|it| *it == name)?;
                self.unapplied.remove(&name);
                ("drop", &[Code::NamespaceNotFound])
            }
            "dropDatabase" => {
                self.server.unstage(&|it| it.database == database)?;
                self.unapplied.retain(|it, _| it.database != database);
                return self.run(database, &name, &rawdoc! { "dropDatabase": 1 }, &[]);
            }
            other => return Err(failed(format!("{other} on {name} is not supported"))),
        };
        let converted = convert_options(&command);
        for notice in converted.notices {
            self.warn(format!("{name}: {notice}"));
        }
        let stored = Bson::String(self.server.stored(name.clone()).collection);
        let mut command = doc! { verb: stored };
        command.extend(converted.current);
        self.run(database, &name, &raw(&command)?, done_already)
    }

    /// Changes an index that the server had before the restore.
    fn change_index(&mut self, name: &Namespace, change: Bson) -> Result<(), TransferError> {
        if change.as_document().is_some_and(has_lifetime_out_of_range) {
            self.warn(format!(
                "{name}: the lifetime in {change} is out of range; the server allows up to 68 years"
            ));
        }
        let stored = self.server.stored(name.clone()).collection;
        let command = raw(&doc! { "collMod": stored, "index": change })?;
        self.run(&name.database, name, &command, &[Code::IndexNotFound])
    }

    /// Runs a command on `name`. The errors in `done_already` mean success.
    pub(super) fn run(
        &mut self,
        database: &str,
        name: &Namespace,
        command: &RawDocument,
        done_already: &[Code],
    ) -> Result<(), TransferError> {
        self.existing.clear();
        match self.server.run(database, command) {
            Err(TransferError::Client(error))
                if done_already.iter().any(|it| has_code(&error, *it)) =>
            {
                Ok(())
            }
            Err(TransferError::Client(error)) if refuses_scripts(name, &error) => {
                self.warn(format!("skipped {name}: {error}"));
                Ok(())
            }
            result => result.map_err(|error| about(name, error)),
        }
    }
}

/// Removes the version of MongoDB's collation library, which differs between its builds, from a
/// command and its indexes. This server's versions are kept, because they select an order.
fn remove_foreign_versions(described: &mut Document) {
    for (field, value) in described.iter_mut() {
        match (field.as_str(), value) {
            ("collation", Bson::Document(collation)) => {
                let version = collation.get_str("version").unwrap_or_default();
                if !version.starts_with(OWN_COLLATION_VERSIONS) {
                    document::collation::make_portable(collation);
                }
            }
            ("originalSpec", Bson::Document(index)) => remove_foreign_versions(index),
            ("indexes", Bson::Array(indexes)) => {
                let indexes = indexes.iter_mut().filter_map(Bson::as_document_mut);
                indexes.for_each(remove_foreign_versions);
            }
            _ => {}
        }
    }
}
