//! Queries: find, count, distinct and aggregate.

use bson::{Bson, Document, RawDocument};
use database::OperationContext;
use database::cursors::Rows;
use database::pipeline_output::{self, Output};
use database::read_point::{self, ReadScope};
use document::Collation;
use query::{AggregateRequest, CountRequest, DistinctRequest, FindRequest, Hint};
use serde::de::DeserializeOwned;
use state_machine::{ReadableState, Snapshot};

use crate::encoding::{argument, array, deserialize, field};
use crate::error::Translate;
use crate::{Collection, Cursor, Error, Result, TailCursor};

/// A query that has not run yet; see [`Collection::find`].
#[derive(Debug)]
#[must_use = "call `run`, `to_vec` or `first`"]
pub struct Find<T> {
    collection: Collection<T>,
    /// Boxed, because it is moved by each option and into several futures.
    request: Result<Box<FindRequest>>,
}

impl<T: DeserializeOwned> Collection<T> {
    /// Prepares a query for the documents that match `filter`.
    pub fn find(&self, filter: Document) -> Find<T> {
        let request = argument(filter).map(|filter| FindRequest {
            context: self.instance.evaluation(),
            ..FindRequest::new(self.namespace.clone(), filter)
        });
        let collection = self.clone();
        Find {
            collection,
            request: request.map(Box::new),
        }
    }

    /// Any one document that matches `filter`.
    pub fn find_one(&self, filter: Document) -> Result<Option<T>> {
        self.find(filter).first()
    }

    /// The document with this `_id`.
    pub fn find_by_id(&self, id: impl Into<Bson>) -> Result<Option<T>> {
        self.find_one(match id.into() {
            // Without `$eq`, a document could be parsed as operators, and a regular expression as a
            // pattern to match.
            id @ (Bson::Document(_) | Bson::RegularExpression(_)) => field("_id", field("$eq", id)),
            id => field("_id", id),
        })
    }
}

impl<T> Collection<T> {
    /// The number of documents that match `filter`.
    pub fn count(&self, filter: Document) -> Result<u64> {
        let filter = argument(filter)?;
        self.run(async |context| {
            let request = CountRequest {
                namespace: self.namespace.clone(),
                filter,
                skip: 0,
                limit: None,
                hint: None,
                context: self.instance.evaluation(),
                interrupt: context.interrupt(),
            };
            let scope = ReadScope::Collection(&request.namespace);
            let view = read_point::view_of(context, scope).await.translate()?;
            query::count(&*view, request).translate()
        })
    }

    /// The distinct values of the field `path` among the documents that match `filter`.
    pub fn distinct(&self, path: &str, filter: Document) -> Result<Vec<Bson>> {
        let filter = argument(filter)?;
        document::validate::check_field_name(path).translate()?;
        self.run(async |context| {
            let request = DistinctRequest {
                namespace: self.namespace.clone(),
                key: path.to_owned(),
                filter,
                hint: None,
                context: self.instance.evaluation(),
                interrupt: context.interrupt(),
            };
            let scope = ReadScope::Collection(&request.namespace);
            let view = read_point::view_of(context, scope).await.translate()?;
            let values = query::distinct(&*view, request).translate()?;
            values.into_iter().map(|it| Ok(it?.try_into()?)).collect()
        })
    }

    /// Runs an aggregation pipeline whose results are converted to `U`.
    ///
    /// A pipeline that ends in `$out` or `$merge` has finished writing when this returns, and its
    /// cursor is empty. Such a pipeline cannot be part of a transaction.
    pub fn aggregate<U: DeserializeOwned>(
        &self,
        pipeline: impl IntoIterator<Item = Document>,
    ) -> Result<Cursor<U>> {
        let encoded = argument(field("stages", array(pipeline)))?;
        let stages = stages(&encoded)?;
        self.run(async |context| {
            Ok(Cursor::new(
                self,
                self.run_pipeline(context, &stages).await?,
            ))
        })
    }

    async fn run_pipeline(
        &self,
        context: &OperationContext<'_>,
        stages: &[&RawDocument],
    ) -> Result<Rows> {
        let (source, evaluation) = (&self.namespace, self.instance.evaluation());
        let output = Output::parse(&source.database, stages, &evaluation).translate()?;
        let reading = &stages[..stages.len() - usize::from(output.is_some())];
        let request = AggregateRequest {
            namespace: source.clone(),
            pipeline: reading.iter().copied().collect(),
            hint: None,
            context: evaluation.clone(),
            interrupt: context.interrupt(),
        };
        let scope = ReadScope::of(source, Some(&request.pipeline));
        let rows = |state: &dyn ReadableState| -> Result<Rows, database::Error> {
            Ok(Box::new(query::aggregate(state, request)?))
        };
        let Some(output) = output else {
            return rows(&*read_point::view_of(context, scope).await.translate()?).translate();
        };
        let rows = |snapshot: &Snapshot| rows(snapshot);
        let written = pipeline_output::run(context, output, source, &evaluation, rows).await;
        written.translate()?;
        Ok(Box::new(std::iter::empty()))
    }
}

/// Extracts the pipeline stages from an encoded `{stages: [...]}` document.
pub(crate) fn stages(encoded: &RawDocument) -> Result<Vec<&RawDocument>> {
    let values = encoded.get_array("stages")?.into_iter().flatten();
    Ok(values.filter_map(|stage| stage.as_document()).collect())
}

impl<T: DeserializeOwned> Find<T> {
    /// Sorts the results, for example by `doc! { "price": -1, "name": 1 }`.
    pub fn sort(self, order: Document) -> Self {
        let order = argument(order);
        self.change(|request| order.map(|order| request.sort = Some(order)))
    }

    /// Skips the first `count` results.
    pub fn skip(mut self, count: u64) -> Self {
        if let Ok(request) = &mut self.request {
            request.skip = count;
        }
        self
    }

    /// Returns at most `count` results. Unlike in MongoDB, 0 returns none.
    pub fn limit(mut self, count: u64) -> Self {
        if let Ok(request) = &mut self.request {
            request.limit = Some(count);
        }
        self
    }

    /// Selects or computes the fields of each result, which is then converted to `U`.
    pub fn projection<U>(self, fields: Document) -> Find<U> {
        let fields = argument(fields);
        let find = self.change(|request| fields.map(|fields| request.projection = Some(fields)));
        Find {
            collection: find.collection.with_type(),
            request: find.request,
        }
    }

    /// Compares strings by a collation, for example `doc! { "locale": "en", "strength": 2 }`.
    pub fn collation(self, collation: Document) -> Self {
        let database = &self.collection.instance.layer;
        let (catalog, level) = (database.catalog(), database.feature_level());
        let collation = argument(collation)
            .and_then(|given| {
                catalog
                    .resolve_collation(&self.collection.namespace, given, level)
                    .translate()
            })
            .and_then(|resolved| Collation::parse(&resolved).translate());
        self.change(|request| {
            request.context = request.context.clone().with_collation(collation?);
            Ok(())
        })
    }

    /// Forces the use of the named index.
    pub fn hint(mut self, index: &str) -> Self {
        if let Ok(request) = &mut self.request {
            request.hint = Some(Hint::Name(index.to_owned()));
        }
        self
    }

    /// Starts the query and returns a streaming iterator.
    pub fn run(self) -> Result<Cursor<T>> {
        let (collection, request) = (self.collection, self.request?);
        collection.run(async |context| Ok(Cursor::new(&collection, open(context, request).await?)))
    }

    /// Follows a capped collection: returns the matching documents in insertion order, then waits
    /// for new ones. Not valid with a sort or a limit, or in a transaction.
    pub fn tail(self) -> Result<TailCursor<T>> {
        TailCursor::open(&self.collection, *self.request?)
    }

    /// Runs the query and collects all results.
    pub fn to_vec(self) -> Result<Vec<T>> {
        self.run()?.collect()
    }

    /// Runs the query and returns its first result.
    pub fn first(self) -> Result<Option<T>> {
        let mut request = self.request?;
        request.limit = Some(request.limit.map_or(1, |limit| limit.min(1)));
        let row = self.collection.run(async |context| {
            let mut rows = open(context, request).await?;
            rows.next().transpose().translate()
        })?;
        row.map(|row| deserialize(&row)).transpose()
    }

    fn change(mut self, change: impl FnOnce(&mut FindRequest) -> Result<(), Error>) -> Self {
        self.request = self.request.and_then(|mut request| {
            change(&mut request)?;
            Ok(request)
        });
        self
    }
}

async fn open(context: &OperationContext<'_>, mut request: Box<FindRequest>) -> Result<Rows> {
    if request.limit == Some(0) {
        return Ok(Box::new(std::iter::empty()));
    }
    request.interrupt = context.interrupt();
    let scope = ReadScope::Collection(&request.namespace);
    let view = read_point::view_of(context, scope).await.translate()?;
    Ok(Box::new(query::find(&*view, *request).translate()?))
}
