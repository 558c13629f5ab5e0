//! The data that the user's patterns select but a migration does not copy. The report and the
//! result of the cut-over both name it, because "equal" says nothing about it.

use bson::rawdoc;
use data_transfer::{SERVER_DATABASES, has_sharding_metadata, is_server_state};
use state_machine::Namespace;

use super::Deployment;
use crate::endpoints::Source;
use crate::target::STATE_COLLECTION;
use crate::{Error, Result};

impl Deployment<'_> {
    /// One note for each omission. Call it after listing the collections.
    pub fn omissions(&self) -> Result<Vec<String>> {
        let mut notes: Vec<String> = self.unlisted_search.lock().values().cloned().collect();
        notes.extend(self.directory.iter().filter_map(|it| it.note.clone()));
        let reserved = SERVER_DATABASES.into_iter().chain(["admin"]);
        for database in reserved.filter(|name| self.may_select(name)) {
            let list = rawdoc! { "listCollections": 1, "nameOnly": true };
            let rows = match self.driver.all(database, list).map_err(Error::from) {
                Err(Error::Failed(_)) => {
                    notes.push(format!("the database {database} is not copied, and this login cannot list its collections"));
                    continue;
                }
                rows => rows?,
            };
            if has_sharding_metadata(
                database,
                rows.iter().filter_map(|it| it.get_str("name").ok()),
            ) {
                notes.push(format!(
                    "the database {database} is not copied: it holds the sharding metadata"
                ));
                continue;
            }
            for row in rows {
                let name = row.get_str("name")?;
                let namespace = Namespace::new(database, name);
                if self.selection.has(&namespace.to_string())
                    && !self.is_selected(&namespace)
                    && !is_server_state(database, name)
                    && (database, name) != ("admin", STATE_COLLECTION)
                {
                    notes.push(format!("{namespace} is not copied, because its namespace is reserved for the server"));
                }
            }
        }
        Ok(notes)
    }
}
