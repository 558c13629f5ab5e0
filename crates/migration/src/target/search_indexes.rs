//! Gives a collection on the target the search indexes of a definition. The target builds them in
//! the background, and the migration does not wait for that.
//!
//! An index that only the target has is kept: the user may have prepared it for the cut-over, and
//! the source may be unable to list its search indexes.

use bson::{Document, doc};
use data_transfer::search_indexes::{list_command, models};
use state_machine::Namespace;

use super::Cluster;
use super::definitions::named;
use crate::definition::{Definition, index_name};
use crate::{Error, Result};

impl Cluster<'_> {
    /// Creates or replaces search indexes to match the definition. A rejected change causes a
    /// warning here, and is reported as a difference at the cut-over.
    pub(super) fn change_search_indexes(&self, definition: &Definition) -> Result<()> {
        let (namespace, wanted) = (&definition.namespace, &definition.search_indexes);
        let listed = self.search_indexes(namespace)?;
        let (replaced, kept): (Vec<_>, Vec<_>) = (listed.iter())
            .filter(|it| !wanted.contains(it))
            .partition(|it| named(wanted, it).is_some());
        for name in kept.into_iter().map(index_name) {
            let warning = format!(
                "{namespace}: the search index {name} exists only on the target, and is kept"
            );
            self.progress.warn_once(&warning);
        }
        let drops = (replaced.into_iter())
            .map(|index| (index, "dropSearchIndex", doc! { "name": index_name(index) }));
        let creations = (wanted.iter().filter(|it| !listed.contains(it)))
            .map(|index| (index, "createSearchIndexes", doc! { "indexes": [index] }));
        for (index, command, fields) in drops.chain(creations) {
            if let Err(error) = self.command(namespace, command, fields)? {
                let name = index_name(index);
                let warning = format!("{namespace}: {command} failed for {name}: {error}");
                self.progress.warn_once(&warning);
            }
        }
        Ok(())
    }

    pub(super) fn search_index_differences(&self, definition: &Definition) -> Result<Vec<String>> {
        let wanted = &definition.search_indexes;
        let listed = self.search_indexes(&definition.namespace)?;
        let missing = wanted.iter().filter(|it| !listed.contains(it));
        let describe = |index| {
            let name = index_name(index);
            format!("the search index {name} is missing or different on the target")
        };
        Ok(missing.map(describe).collect())
    }

    fn search_indexes(&self, namespace: &Namespace) -> Result<Vec<Document>> {
        let list = list_command(&namespace.collection);
        match self.pool.all(&namespace.database, &list) {
            // Below feature level 9, the target rejects `$listSearchIndexes`.
            Err(Error::Failed(_)) => Ok(Vec::new()),
            rows => Ok(models(&rows?)?),
        }
    }
}
