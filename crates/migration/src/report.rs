//! The report on a source: the data to copy, unsupported features, and collections without change
//! events. It reads the catalog, not the documents.

use bson::{RawDocumentBuf, rawdoc};
use serde::Serialize;
use state_machine::Namespace;

use crate::accounts::Accounts;
use crate::definition::{Definition, Shape};
use crate::endpoints::Source;
use crate::source::{Deployment, EXPANDED_EVENTS_WIRE_VERSION, Topology};
use crate::{Error, Result};

/// The findings about the selected part of the source.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The source's product, version and topology.
    pub source: String,
    /// Collections, including time series.
    pub collections: usize,
    /// Views.
    pub views: usize,
    /// Indexes other than those on `_id`, including search indexes.
    pub indexes: usize,
    /// The estimated number of documents, without the measurements of time series.
    pub documents: u64,
    /// Users that will be copied.
    pub users: usize,
    /// Roles that will be copied.
    pub roles: usize,
    /// Features that the target will lack. They stop the migration unless `--skip-unsupported` is
    /// given.
    pub unsupported: Vec<String>,
    /// Other findings for the user.
    pub notes: Vec<String>,
}

impl Report {
    pub(crate) fn new(
        source: &Deployment<'_>,
        definitions: &[Definition],
        accounts: &Accounts,
    ) -> Result<Report> {
        let mut report = Report {
            source: describe(source)?,
            users: accounts.users.len(),
            roles: accounts.roles.len(),
            ..Report::default()
        };
        for definition in definitions {
            report.add(source, definition)?;
        }
        report.find_scripts(source)?;
        match &source.obstacle {
            Some(_) if source.directory.is_some() => {}
            Some(obstacle) => report.notes.push(format!(
                "{obstacle}, so all its writers must be stopped before the copy; a comparison \
                 checks that they were"
            )),
            None if source.topology == Topology::ReplicaSet => report.note_oplog(source)?,
            None => {}
        }
        if source.topology == Topology::Sharded {
            report.find_sharding(source)?;
        }
        if source.can_follow() && source.wire_version < EXPANDED_EVENTS_WIRE_VERSION {
            let note = "before MongoDB 6.0, changes to indexes, options and views have no events; they are polled";
            report.notes.push(note.to_owned());
        }
        if source.directory.as_ref().is_some_and(|it| it.is_shard) {
            report.unsupported.push(
                "the other shards: the directory has only a part of a sharded cluster's data, and \
                 may have orphaned documents; migrate the cluster through its mongos"
                    .to_owned(),
            );
        }
        report.unsupported.extend_from_slice(&accounts.unsupported);
        report.notes.extend_from_slice(&accounts.notes);
        Ok(report)
    }

    fn add(&mut self, source: &Deployment<'_>, definition: &Definition) -> Result<()> {
        let Definition {
            namespace,
            identity,
            ..
        } = definition;
        self.unsupported.extend_from_slice(&definition.unsupported);
        self.notes.extend_from_slice(&definition.notes);
        self.indexes += definition.indexes.len() + definition.search_indexes.len();
        self.views += usize::from(identity.shape == Shape::View);
        self.collections += usize::from(definition.has_documents());
        if matches!(identity.shape, Shape::Ordinary | Shape::Capped) {
            self.documents += source.estimate(namespace)?;
        }
        if definition.has_documents() && !identity.is_followed && source.can_follow() {
            self.notes.push(format!(
                "{namespace}: the change stream does not report its writes; if it changes, the \
                 cut-over copies it again"
            ));
        }
        Ok(())
    }

    fn find_scripts(&mut self, source: &Deployment<'_>) -> Result<()> {
        for database in source.databases()? {
            let name = format!("{database}.system.js");
            let find = rawdoc! { "find": "system.js", "limit": 1 };
            if source.selection.has(&name)
                && optional(source, &database, find)?.is_some_and(|it| !it.is_empty())
            {
                if source.copies_scripts {
                    self.notes.push(format!(
                        "{name}: the functions are copied, but the target runs no JavaScript"
                    ));
                } else {
                    self.unsupported.push(format!(
                        "{name}: stored JavaScript needs feature level 11 on the target"
                    ));
                }
            }
        }
        Ok(())
    }

    fn find_sharding(&mut self, source: &Deployment<'_>) -> Result<()> {
        let filter = rawdoc! { "dropped": { "$ne": true }, "unsplittable": { "$ne": true } };
        let Some(sharded) = optional(
            source,
            "config",
            rawdoc! { "find": "collections", "filter": filter },
        )?
        else {
            self.notes.push(
                "the copy is not sharded, and needs _ids that are unique across shards; this login \
                 cannot read config.collections to list what is sharded"
                    .to_owned(),
            );
            return Ok(());
        };
        for row in sharded {
            let (database, collection) = row.get_str("_id")?.split_once('.').unwrap_or_default();
            let namespace =
                Namespace::new(database, collection.trim_start_matches("system.buckets."));
            if source.is_selected(&namespace) {
                self.notes.push(format!(
                    "{namespace}: the copy is not sharded, and needs _ids that are unique across shards"
                ));
            }
        }
        Ok(())
    }

    fn note_oplog(&mut self, source: &Deployment<'_>) -> Result<()> {
        let find = rawdoc! { "find": "oplog.rs", "sort": { "$natural": 1 }, "limit": 1, "projection": { "ts": 1 } };
        if let Some(oldest) = optional(source, "local", find)?.and_then(|mut it| it.pop()) {
            let seconds = source
                .now()?
                .seconds()
                .saturating_sub(oldest.get_timestamp("ts")?.time);
            self.notes.push(format!(
                "the oplog reaches back {:.1} hours; once it is full, that must be longer than the \
                 copy, the index builds and any interruption",
                f64::from(seconds) / 3600.0
            ));
        }
        Ok(())
    }
}

fn describe(source: &Deployment<'_>) -> Result<String> {
    let build = source.driver.run("admin", rawdoc! { "buildInfo": 1 })?;
    let product = match build.get_str("cstoreVersion") {
        Ok(version) => format!("Collection Store {version}"),
        Err(_) => format!("MongoDB {}", build.get_str("version").unwrap_or_default()),
    };
    Ok(match (source.topology, &source.address.replica_set) {
        _ if source.directory.is_some() => {
            format!("{product}, on a copy of the data directory")
        }
        (_, Some(name)) => format!("{product}, replica set {name}"),
        (Topology::Sharded, _) => format!("{product}, sharded cluster"),
        _ => format!("{product}, standalone"),
    })
}

/// Runs a command whose result is not essential; `None` if the source rejects it.
fn optional(
    source: &Deployment<'_>,
    database: &str,
    command: RawDocumentBuf,
) -> Result<Option<Vec<RawDocumentBuf>>> {
    match source.driver.all(database, command).map_err(Error::from) {
        Err(Error::Failed(_)) => Ok(None),
        found => found.map(Some),
    }
}
