//! Creating, listing, renaming and dropping collections and indexes.

use std::time::Duration;

use bson::{Bson, Document, doc};
use database::{catalog, index_build, read_point, time_series};
use state_machine::{Command, IndexSelection, Namespace, Validator, check_index_specs};

use crate::encoding::{argument, field};
use crate::error::Translate;
use crate::{Collection, Error, Result};

/// The definition of an index, for [`Collection::create_index`].
#[derive(Debug, Clone)]
#[must_use]
pub struct Index(Document);

/// The options of a collection, for [`Collection::create`].
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct CollectionOptions(Document);

impl Index {
    /// An index on a key pattern: `doc! { "a": 1, "b": -1 }`, `doc! { "title": "text" }`,
    /// `doc! { "id": "hashed" }`, `doc! { "at": "2dsphere" }` or `doc! { "$**": 1 }`.
    pub fn new(key: Document) -> Self {
        let part = |(path, kind): (&String, &Bson)| match kind {
            Bson::String(kind) => format!("{path}_{kind}"),
            Bson::Int32(_) | Bson::Int64(_) | Bson::Double(_) => format!("{path}_{kind}"),
            // Any other value is invalid and fails in `create_index`, so the name does not matter.
            _ => path.clone(),
        };
        let name = key.iter().map(part).collect::<Vec<_>>().join("_");
        Index(field("key", key)).name(&name)
    }

    /// Replaces the default name, which joins the key's fields and directions: `a_1_b_-1`.
    pub fn name(self, name: &str) -> Self {
        self.option("name", name)
    }

    /// Rejects a second document with the same key.
    pub fn unique(self) -> Self {
        self.option("unique", true)
    }

    /// Indexes only the documents that match `filter`.
    pub fn partial(self, filter: Document) -> Self {
        self.option("partialFilterExpression", filter)
    }

    /// Makes the index a TTL index: a document is deleted in the background once the date in the
    /// indexed field is older than `age`, in whole seconds.
    pub fn expire_after(self, age: Duration) -> Self {
        let seconds = i64::try_from(age.as_secs()).unwrap_or(i64::MAX);
        self.option("expireAfterSeconds", seconds)
    }

    /// Sets any option of MongoDB's `createIndexes`, such as `sparse`, `collation` or `weights`.
    pub fn option(mut self, name: &str, value: impl Into<Bson>) -> Self {
        self.0.insert(name, value);
        self
    }
}

impl CollectionOptions {
    /// No options.
    pub fn new() -> Self {
        CollectionOptions::default()
    }

    /// Rejects documents that do not match `filter`, which may use `$jsonSchema`.
    pub fn validator(mut self, filter: Document) -> Self {
        self.0.insert("validator", filter);
        self.0.insert("validationLevel", "strict");
        self.0.insert("validationAction", "error");
        self
    }

    /// Stores documents in `_id` order instead of insertion order, like MongoDB's `clusteredIndex`.
    /// This saves the `_id` index, and one lookup in each access by `_id`.
    pub fn clustered(mut self) -> Self {
        let index = doc! { "v": 2, "key": { "_id": 1 }, "name": "_id_", "unique": true };
        self.0.insert("clusteredIndex", index);
        self
    }

    /// Makes the collection capped: an insert evicts the oldest documents once their total size
    /// exceeds `bytes` of BSON, or their number exceeds `documents`.
    pub fn capped(mut self, bytes: u64, documents: Option<u32>) -> Self {
        // Use the narrowest integer type, as the server does when it stores these options.
        let number = |number: i64| i32::try_from(number).map_or(Bson::Int64(number), Bson::Int32);
        self.0.insert("capped", true);
        self.0
            .insert("size", number(bytes.try_into().unwrap_or(i64::MAX)));
        if let Some(documents) = documents {
            self.0.insert("max", number(documents.into()));
        }
        self
    }

    /// Makes the collection a time series collection. `options` is MongoDB's `timeseries` option,
    /// for example `doc! { "timeField": "at", "metaField": "sensor" }`. Measurements that are older
    /// than `expire_after`, in whole seconds, are deleted in the background.
    pub fn time_series(mut self, options: Document, expire_after: Option<Duration>) -> Self {
        if let Some(age) = expire_after {
            let seconds = i64::try_from(age.as_secs()).unwrap_or(i64::MAX);
            self.0.insert("expireAfterSeconds", seconds);
        }
        self.0.insert("timeseries", options);
        self
    }

    /// Records documents before and after each change, for [`Watch::images`](crate::Watch::images).
    pub fn change_images(mut self) -> Self {
        let enabled = doc! { "enabled": true };
        self.0.insert("changeStreamPreAndPostImages", enabled);
        self
    }
}

impl<T> Collection<T> {
    /// Creates the collection, which is only necessary to give it options. Outside a transaction,
    /// this succeeds if it already exists with the same options.
    pub fn create(&self, mut options: CollectionOptions) -> Result<()> {
        if let Ok(series) = options.0.get_document_mut("timeseries") {
            let checked = time_series::options("timeseries", &argument(series.clone())?);
            *series = Document::try_from(&*checked.translate()?).translate()?;
        }
        let options = argument(options.0)?;
        self.run(async |context| {
            if let Ok(validator) = options.get_document("validator") {
                Validator::check(validator, context.database.edition()).translate()?;
            }
            let namespace = self.namespace.clone();
            let command = Command::CreateCollection { namespace, options };
            catalog::change(context, &command).await.translate()?;
            Ok(())
        })
    }

    /// Drops the collection and its indexes, and returns whether it existed. Not valid in a
    /// transaction.
    pub fn drop(&self) -> Result<bool> {
        let namespace = self.namespace.clone();
        match self.change_outside_transaction(&Command::DropCollection { namespace }) {
            Err(Error::NotFound(_)) => Ok(false),
            dropped => dropped.map(|()| true),
        }
    }

    /// Renames the collection atomically, within its database or into another one. Fails if the new
    /// name is taken. This handle keeps the old name. Not valid in a transaction.
    pub fn rename(&self, database: &str, name: &str) -> Result<()> {
        // Apply renames a time series too, which only `$out` may do.
        let snapshot = self.run(async |context| {
            read_point::leader_snapshot(context.database)
                .await
                .translate()
        })?;
        if snapshot.catalog().time_series(&self.namespace).is_some() {
            return Err(Error::Rejected(
                "a time series cannot be renamed".to_owned(),
            ));
        }
        self.change_outside_transaction(&Command::RenameCollection {
            from: self.namespace.clone(),
            to: Namespace::new(database, name),
            drop_target: false,
        })
    }

    /// Builds an index unless it exists, and returns its name once it is ready. Other writes
    /// continue during the build. A transaction can index only a collection that it has created.
    pub fn create_index(&self, index: Index) -> Result<String> {
        let spec = argument(index.0)?;
        self.run(async |context| {
            let specs = check_index_specs(&[&spec], false).translate()?;
            let created = index_build::create_indexes(context, self.namespace.clone(), specs).await;
            created.translate()?;
            Ok(spec.get_str("name")?.to_owned())
        })
    }

    /// Drops the named index. Not valid in a transaction.
    pub fn drop_index(&self, name: &str) -> Result<()> {
        self.change_outside_transaction(&Command::DropIndexes {
            namespace: self.namespace.clone(),
            indexes: IndexSelection::Names(vec![name.to_owned()]),
        })
    }

    /// The definitions of the indexes that are ready, each with its `name`, `key` and options.
    pub fn indexes(&self) -> Result<Vec<Document>> {
        self.run(async |context| {
            let view = read_point::view(context).await.translate()?;
            let collection = view.catalog().collection(&self.namespace);
            let indexes = collection.iter().flat_map(|it| it.ready_indexes());
            indexes.map(|it| Ok(it.spec.clone().try_into()?)).collect()
        })
    }

    fn change_outside_transaction(&self, command: &Command) -> Result<()> {
        if self.transaction.is_some() {
            let message = "collections and indexes cannot be dropped or renamed in a transaction";
            return Err(Error::Rejected(message.to_owned()));
        }
        self.run(async |context| {
            catalog::change(context, command)
                .await
                .translate()
                .map(drop)
        })
    }
}
