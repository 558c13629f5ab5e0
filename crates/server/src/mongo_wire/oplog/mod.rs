//! `local.oplog.rs`: a read-only view of the change history in the format of MongoDB's oplog. Its
//! entries are built when they are read.
//!
//! Conditions on `ts` bound the scan. A `find` in natural order streams from a [`Tail`]; other
//! sorts, `aggregate`, `count` and `distinct` run over [`OplogRows`].

mod bounds;
mod cursor;
mod difference;
mod entry;
mod replay;

use bson::raw::{RawArrayBuf, RawDocument};
use bson::{RawDocumentBuf, rawdoc};
use database::cursors::{Rows, Source, Tail, admit};
use database::values;
use query::{
    AggregateRequest, CountRequest, DistinctRequest, FindRequest, Hint, Interrupt, QueryError,
    ScanDirection,
};
use query_language::Context;
use query_language::aggregation::{Pipeline, syntax};
use query_language::filter::Filter;

use self::bounds::TimeBounds;
use self::cursor::{OplogCursor, OplogRows, Order};
use super::batches::{self, Shape};
use super::invocation::{Answer, Invocation};
use super::query_options::spilling;
use super::read_point;
use crate::failure::{Code, Failure};

pub(crate) use replay::update_of;

/// Runs `find`.
pub(crate) async fn find(
    invocation: &Invocation<'_>,
    find: FindRequest,
    shape: Shape,
) -> Result<Answer, Failure> {
    let request = &invocation.request;
    let mut order = hinted_order(find.hint.as_ref())?;
    let mut sort = find.sort.filter(|sort| !sort.is_empty());
    if let Some(natural) = sort.as_deref().map(natural_order).transpose()?.flatten() {
        (order, sort) = (natural, None);
    }
    if request.boolean("tailable")? {
        if order == Order::Backward || sort.is_some() {
            return Err(Failure::bad_value(
                "cannot use tailable option with a sort other than {$natural: 1}",
            ));
        }
        let awaits = request.boolean("awaitData")?;
        order = Order::Tailing { awaits };
    }
    let projection = find.projection.filter(|projection| !projection.is_empty());
    let projection = projection.map(|projection| rawdoc! { "$project": projection });
    if let Some(sort) = sort {
        let mut stages = vec![rawdoc! { "$match": find.filter }, rawdoc! { "$sort": sort }];
        stages.extend(window(find.skip, find.limit));
        stages.extend(projection);
        let context = spilling(invocation.server, request, find.context)?;
        let open = aggregate_in(invocation, order, RawArrayBuf::from_iter(stages), context).await?;
        return batches::first(invocation, shape, find.namespace, open);
    }
    let mut stages = vec![rawdoc! { "$match": find.filter.clone() }];
    stages.extend(projection);
    let pipeline = Pipeline::parse(&RawArrayBuf::from_iter(stages), &find.context)?;
    let cursor =
        OplogCursor::open(invocation, bounds_of(&find.filter, &find.context), order).await?;
    reject_incomplete_dump(invocation).await?;
    let cursor = cursor.through(pipeline, find.skip);
    let _admitted = admit(cursor.limiter()).await?;
    let source = Source::Tail(Box::new(cursor));
    batches::first_of(invocation, shape, find.namespace, |_| Ok(source))
}

/// Fails the last read of `mongodump --oplog` if a time series exists. That series was created
/// during the dump, which would otherwise have failed on its buckets, and the oplog omits its
/// measurements. Other readers of the oplog do not promise a complete copy, and are not affected.
async fn reject_incomplete_dump(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let is_dump = invocation.session.operation.app_name.lock().as_deref() == Some("mongodump");
    if !is_dump || !invocation.request.boolean("oplogReplay")? {
        return Ok(());
    }
    let snapshot = read_point::snapshot(invocation).await?;
    let Some(series) = snapshot
        .catalog()
        .collections()
        .find(|it| it.time_series().is_some())
    else {
        return Ok(());
    };
    let message = format!(
        "the oplog omits the measurements of the time series {}; use cstore dump instead of \
         mongodump",
        series.namespace
    );
    Err(Failure::new(Code::CommandNotSupported, message))
}

/// Prepares a pipeline, and returns a function that starts it.
pub(crate) async fn aggregate(
    invocation: &Invocation<'_>,
    request: AggregateRequest,
) -> Result<impl FnOnce(Interrupt) -> Result<Rows, Failure> + Send + use<>, Failure> {
    let order = hinted_order(request.hint.as_ref())?;
    aggregate_in(invocation, order, request.pipeline, request.context).await
}

/// Runs `count`.
pub(crate) async fn count(
    invocation: &Invocation<'_>,
    count: CountRequest,
) -> Result<u64, Failure> {
    let mut stages = vec![rawdoc! { "$match": count.filter }];
    stages.extend(window(count.skip, count.limit));
    let order = hinted_order(count.hint.as_ref())?;
    let open = aggregate_in(
        invocation,
        order,
        RawArrayBuf::from_iter(stages),
        count.context,
    )
    .await?;
    batches::long(true, || {
        Ok(open(count.interrupt)?.try_fold(0, |count, row| row.map(|_| count + 1))?)
    })
}

/// Runs `distinct`.
pub(crate) async fn distinct(
    invocation: &Invocation<'_>,
    distinct: DistinctRequest,
) -> Result<RawArrayBuf, Failure> {
    let stages = RawArrayBuf::from_iter([rawdoc! { "$match": distinct.filter }]);
    let order = hinted_order(distinct.hint.as_ref())?;
    let open = aggregate_in(invocation, order, stages, distinct.context.clone()).await?;
    batches::long(true, || {
        let rows = open(distinct.interrupt)?;
        Ok(query::distinct_of(rows, &distinct.key, &distinct.context)?)
    })
}

async fn aggregate_in(
    invocation: &Invocation<'_>,
    order: Order,
    stages: RawArrayBuf,
    context: Context,
) -> Result<impl FnOnce(Interrupt) -> Result<Rows, Failure> + Send + use<>, Failure> {
    // The stages are parsed later, once the cursor that can interrupt them exists.
    let filter = syntax::stages(&stages)
        .next()
        .and_then(syntax::Stage::filter);
    let bounds = filter.map_or_else(TimeBounds::default, |it| bounds_of(it, &context));
    let cursor = OplogCursor::open(invocation, bounds, order).await?;
    Ok(move |interrupt: Interrupt| {
        let input = OplogRows::new(cursor, interrupt.clone());
        let rows: Result<_, QueryError> = query::aggregate_of(input, &stages, context, interrupt);
        Ok(Box::new(rows?) as Rows)
    })
}

/// An invalid filter has no bounds; the parse of its pipeline reports the error.
fn bounds_of(filter: &RawDocument, context: &Context) -> TimeBounds {
    let parsed = batches::long(true, || Filter::parse_in(filter, context));
    parsed.map_or_else(|_| TimeBounds::default(), |it| TimeBounds::of(&it))
}

fn window(skip: u64, limit: Option<u64>) -> impl Iterator<Item = RawDocumentBuf> {
    let signed = |count| i64::try_from(count).unwrap_or(i64::MAX);
    let limit = limit.map(|limit| rawdoc! { "$limit": signed(limit) });
    std::iter::once(rawdoc! { "$skip": signed(skip) }).chain(limit)
}

fn hinted_order(hint: Option<&Hint>) -> Result<Order, Failure> {
    match hint {
        None | Some(Hint::Natural(ScanDirection::Forward)) => Ok(Order::Forward),
        Some(Hint::Natural(ScanDirection::Backward)) => Ok(Order::Backward),
        Some(_) => Err(Failure::bad_value(
            "hint provided does not correspond to an existing index",
        )),
    }
}

/// The scan order that satisfies a sort, if one does. Entries are in the order of `ts`.
fn natural_order(sort: &RawDocument) -> Result<Option<Order>, Failure> {
    let mut fields = sort.iter();
    if let (Some(Ok((name, order))), None) = (fields.next(), fields.next())
        && (name == "$natural" || name == "ts")
    {
        let is_backward = values::integer("sort", order)? < 0;
        return Ok(Some(if is_backward {
            Order::Backward
        } else {
            Order::Forward
        }));
    }
    Ok(None)
}
