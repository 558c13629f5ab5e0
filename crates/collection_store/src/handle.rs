//! [`Database`], the entry point.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bson::Document;
use database::read_point;

use crate::error::Translate;
use crate::instance::Instance;
use crate::{Collection, Options, Result, Watch};

/// A named database in an open directory. Clones share the directory.
///
/// The directory stays open and locked until [`Database::close`] is called or the last handle is
/// dropped. Collections, cursors, transactions and change streams count as handles.
#[derive(Clone)]
pub struct Database {
    pub(crate) instance: Arc<Instance>,
    name: Arc<str>,
}

impl Database {
    /// Opens a directory with the default [`Options`], creating it if it does not exist. After a
    /// crash, this recovers every acknowledged write.
    pub fn open(directory: impl AsRef<Path>) -> Result<Database> {
        Database::open_with(directory, Options::default())
    }

    /// Opens a directory with the given options.
    pub fn open_with(directory: impl AsRef<Path>, options: Options) -> Result<Database> {
        Ok(Database {
            instance: Arc::new(Instance::open(directory.as_ref(), &options)?),
            name: options.name.into(),
        })
    }

    /// The database's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Another database in the same directory. A transaction can span several.
    pub fn with_name(&self, name: &str) -> Database {
        Database {
            instance: self.instance.clone(),
            name: name.into(),
        }
    }

    /// A collection whose documents are converted to and from `T`. The first write creates it;
    /// until then it reads as empty.
    pub fn collection<T>(&self, name: &str) -> Collection<T> {
        Collection::new(self, name, None)
    }

    /// The names of this database's collections and views, sorted.
    pub fn collection_names(&self) -> Result<Vec<String>> {
        self.instance.call(async |context| {
            let snapshot = read_point::snapshot(&context).await.translate()?;
            let collections = snapshot.catalog().collections_of(&self.name);
            let names = collections.map(|it| it.namespace.collection.clone());
            Ok(names.collect())
        })
    }

    /// The names of the directory's databases that have collections, sorted.
    pub fn database_names(&self) -> Result<Vec<String>> {
        self.instance.call(async |context| {
            let snapshot = read_point::snapshot(&context).await.translate()?;
            let collections = snapshot.catalog().collections();
            let names: BTreeSet<_> = collections.map(|it| &it.namespace.database).collect();
            Ok(names.into_iter().cloned().collect())
        })
    }

    /// Prepares a change stream over all collections of this database.
    pub fn watch(&self) -> Watch<Document> {
        Watch::new(self.instance.clone(), &self.name, None)
    }

    /// Flushes, stops all threads and unlocks the directory. Open transactions are rolled back, and
    /// remaining handles return [`Error::Closed`](crate::Error::Closed). Unlike dropping the last
    /// handle, this reports a storage fault.
    pub fn close(self) -> Result<()> {
        self.instance.close()
    }
}

impl std::fmt::Debug for Database {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Database").field(&self.name).finish()
    }
}
