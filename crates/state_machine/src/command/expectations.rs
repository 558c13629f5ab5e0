//! The preconditions on collections of an entry that is part of a multi-entry operation.
//!
//! Another client can drop, rename or replace a collection between two entries. From format 7 on,
//! an entry carries its expectations and apply checks them. Older formats omit them, so the leader
//! runs the same check before it proposes.

use bson::RawDocumentBuf;

use super::Command;
use crate::catalog::{Catalog, CollectionEntry, Namespace};
use crate::error::CommandError;

/// A collection's options and indexes, without its id or documents. The default value describes
/// both an implicitly created collection and a missing one.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CollectionDefinition {
    /// The collection options, as `listCollections` shows them.
    pub options: RawDocumentBuf,
    /// The specifications of all indexes but `_id_`, including those that are being built.
    pub indexes: Vec<RawDocumentBuf>,
}

impl CollectionDefinition {
    /// The definition of the collection that has this name.
    pub fn of(catalog: &Catalog, namespace: &Namespace) -> CollectionDefinition {
        let define = |collection: &CollectionEntry| {
            let indexes = collection.indexes.iter().filter(|it| !it.is_primary_key());
            CollectionDefinition {
                options: collection.options.clone(),
                indexes: indexes.map(|index| index.spec.clone()).collect(),
            }
        };
        let collection = catalog.collection(namespace);
        collection.map(|it| define(it)).unwrap_or_default()
    }
}

impl Catalog {
    /// Fails unless the collection `id` exists under this name.
    pub fn check_identity(&self, namespace: &Namespace, id: u32) -> Result<(), CommandError> {
        match self.collection_by_id(id).map(|it| &it.namespace) {
            Some(name) if name == namespace => Ok(()),
            renamed_to => Err(CommandError::CollectionGone {
                namespace: namespace.clone(),
                renamed_to: renamed_to.cloned(),
            }),
        }
    }
}

impl Command {
    /// Whether [`Command::check_expectations`] can fail.
    pub fn has_expectations(&self) -> bool {
        match self {
            Command::Write(write) => write.terms.collection_id.is_some(),
            Command::Results(results) => results.collection_id.is_some(),
            Command::PublishCollection { .. } => true,
            _ => false,
        }
    }

    /// Fails if a collection is no longer the one for which the command was planned.
    pub fn check_expectations(&self, catalog: &Catalog) -> Result<(), CommandError> {
        match self {
            Command::Write(write) => match write.terms.collection_id {
                Some(id) => catalog.check_identity(&write.namespace, id),
                None => Ok(()),
            },
            Command::Results(results) => match results.collection_id {
                Some(id) => catalog.check_identity(&results.namespace, id),
                None => Ok(()),
            },
            Command::PublishCollection {
                from,
                from_id,
                to,
                replaces,
            } => {
                catalog.check_identity(from, *from_id)?;
                let Some(expected) = replaces else {
                    return Ok(());
                };
                let found = CollectionDefinition::of(catalog, to);
                let what = if found.options != expected.options {
                    "collection options"
                } else if found.indexes != expected.indexes {
                    "indexes"
                } else {
                    return Ok(());
                };
                let namespace = to.clone();
                Err(CommandError::TargetChanged { namespace, what })
            }
            _ => Ok(()),
        }
    }
}
