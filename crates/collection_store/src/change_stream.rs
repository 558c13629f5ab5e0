//! Change streams, over [`database::change_streams`].

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bson::{Bson, DateTime, Document};
use database::change_streams::{self, StreamOptions};
use database::cursors::{Control, Tail, await_rows};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::encoding::{argument, array, deserialize, field};
use crate::error::Translate;
use crate::instance::Instance;
use crate::options::DURATION_MAX;
use crate::read::stages;
use crate::stack::drop_nested;
use crate::{Error, Result};

/// A change stream that is not open yet; see [`Collection::watch`](crate::Collection::watch).
#[must_use = "call `run`"]
pub struct Watch<T> {
    instance: Arc<Instance>,
    database: String,
    collection: Option<String>,
    /// The argument of a `$changeStream` stage.
    options: Document,
    stages: Vec<Document>,
    marker: PhantomData<fn() -> T>,
}

/// A blocking iterator over committed changes: each exactly once, in commit order.
///
/// It ends after [`ChangeKind::Invalidate`], and after any error except an event that cannot be
/// converted to `T`.
pub struct ChangeStream<T> {
    /// `None` once the stream has ended.
    source: Option<Box<change_streams::ChangeStream>>,
    /// The error that ended the stream, if any.
    failure: Option<Error>,
    token: ResumeToken,
    control: Arc<Control>,
    instance: Arc<Instance>,
    marker: PhantomData<fn() -> T>,
}

/// A position in the change history. Store it with serde to resume after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeToken {
    #[serde(rename = "_data")]
    data: String,
}

/// One change.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ChangeEvent<T> {
    /// The token with which a stream can resume after this event.
    #[serde(rename = "_id")]
    pub token: ResumeToken,
    /// The type of change.
    #[serde(rename = "operationType")]
    pub kind: ChangeKind,
    /// When the write was made.
    pub wall_time: DateTime,
    /// The new document of an insert or replacement. For updates, see [`Watch::lookup`] and
    /// [`Watch::images`].
    pub full_document: Option<T>,
    /// The old document, with [`Watch::images`].
    #[serde(rename = "fullDocumentBeforeChange")]
    pub before_change: Option<T>,
    /// The fields that an update changed.
    pub update_description: Option<UpdateDescription>,
    ns: Option<Document>,
    document_key: Option<Document>,
}

/// The type of a [`ChangeEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum ChangeKind {
    /// A document was inserted.
    Insert,
    /// Some fields of a document changed.
    Update,
    /// A document was replaced.
    Replace,
    /// A document was deleted, or it expired.
    Delete,
    /// The collection was dropped.
    Drop,
    /// The collection was renamed, or replaced by `$out`.
    Rename,
    /// The database was dropped.
    DropDatabase,
    /// The watched collection or database is gone. This is the last event.
    Invalidate,
}

/// The fields that an update changed, by dotted path.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UpdateDescription {
    /// The fields that were set, with their new values.
    pub updated_fields: Document,
    /// The fields that were removed.
    pub removed_fields: Vec<String>,
    /// The arrays that were shortened, each as `{field, newSize}`.
    pub truncated_arrays: Vec<Document>,
}

impl<T> ChangeEvent<T> {
    /// The name of the collection that changed.
    pub fn collection(&self) -> Option<&str> {
        self.ns.as_ref()?.get_str("coll").ok()
    }

    /// The `_id` of the document that changed.
    pub fn document_id(&self) -> Option<&Bson> {
        self.document_key.as_ref()?.get("_id")
    }
}

impl<T> Watch<T> {
    pub(crate) fn new(instance: Arc<Instance>, database: &str, collection: Option<&str>) -> Self {
        Watch {
            instance,
            database: database.to_owned(),
            collection: collection.map(str::to_owned),
            options: Document::new(),
            stages: Vec::new(),
            marker: PhantomData,
        }
    }

    /// Starts after `token` instead of now. Fails with [`Error::HistoryLost`] if the history no
    /// longer reaches back to it.
    pub fn resume_after(mut self, token: ResumeToken) -> Self {
        // Unlike `resumeAfter`, `startAfter` also accepts the token of an invalidate event.
        self.options
            .insert("startAfter", field("_data", token.data));
        self
    }

    /// Reports only the events that match `filter`, which uses MongoDB's field names:
    /// `doc! { "operationType": "insert", "fullDocument.price": { "$gt": 10 } }`.
    pub fn filter(mut self, filter: Document) -> Self {
        self.stages.push(field("$match", filter));
        self
    }

    /// Adds the current version of the document to each update event, looked up when the event is
    /// read.
    pub fn lookup(mut self) -> Self {
        self.options.insert("fullDocument", "updateLookup");
        self
    }

    /// Adds the exact documents before and after each change, for collections that were created
    /// with [`CollectionOptions::change_images`](crate::CollectionOptions::change_images).
    pub fn images(mut self) -> Self {
        for option in ["fullDocument", "fullDocumentBeforeChange"] {
            self.options.insert(option, "whenAvailable");
        }
        self
    }

    /// Opens the stream.
    pub fn run(self) -> Result<ChangeStream<T>> {
        let instance = self.instance;
        let pipeline = argument(field("stages", array(self.stages)))?;
        let (options, stages) = (argument(self.options)?, stages(&pipeline)?);
        let (source, token) = instance.call(async |context| {
            let options =
                StreamOptions::parse(&self.database, self.collection.as_deref(), &options);
            let (options, evaluation) = (options.translate()?, instance.evaluation());
            let opening =
                change_streams::ChangeStream::open(&context, options, &stages, &evaluation);
            let mut source = Box::new(opening.await.translate()?);
            let token = position(&mut source)?;
            Ok((source, token))
        })?;
        Ok(ChangeStream {
            source: Some(source),
            failure: None,
            token,
            control: Control::new(instance.layer.runtime().clone()),
            instance,
            marker: PhantomData,
        })
    }
}

impl<T> ChangeStream<T> {
    /// The position after the last event that was returned or filtered out.
    pub fn resume_token(&self) -> ResumeToken {
        self.token.clone()
    }

    /// Whether the stream will return no more events.
    pub fn has_ended(&self) -> bool {
        self.source.is_none()
    }

    /// The next event; `None` if none is found within `timeout`, or after an invalidation.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Option<ChangeEvent<T>>>
    where
        T: DeserializeOwned,
    {
        let Some(source) = &mut self.source else {
            return self.failure.clone().map_or(Ok(None), Err);
        };
        let next = self.instance.call(async |context| {
            let timeout = timeout.min(DURATION_MAX);
            let waiting = await_rows(context.database, &mut **source, &self.control, timeout);
            waiting.await.translate()?;
            let event = source.take();
            if let Some(event) = &event {
                source.give(event);
            }
            // Release the permit that limits how many streams hold a large event at once, because
            // the event now belongs to the application.
            drop(source.gate().and_then(|gate| gate.take()));
            self.token = position(source)?;
            Ok(event)
        });
        if next.is_err() || !source.goes_on() {
            self.failure = next.as_ref().err().cloned();
            drop_nested(self.source.take());
        }
        next?.map(|event| deserialize(&event)).transpose()
    }
}

impl<T: DeserializeOwned> Iterator for ChangeStream<T> {
    type Item = Result<ChangeEvent<T>>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.has_ended() {
            if let Some(item) = self.next_timeout(Duration::from_secs(3_600)).transpose() {
                return Some(item);
            }
        }
        None
    }
}

impl<T> Drop for ChangeStream<T> {
    fn drop(&mut self) {
        drop_nested(self.source.take());
    }
}

impl<T> std::fmt::Debug for ChangeStream<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "ChangeStream({:?})", self.token)
    }
}

fn position(source: &mut change_streams::ChangeStream) -> Result<ResumeToken> {
    let token = source.resume_token(false);
    let token = token.expect("a change stream always has a position");
    let data = token.get_str("_data")?.to_owned();
    Ok(ResumeToken { data })
}
