//! Runs a statement of the serial replay workload, with the calls that the server makes.

use bson::{Bson, Document, RawArrayBuf, RawBson, RawDocumentBuf, rawdoc};
use database::{Error, OperationContext, catalog, write_path};
use query::{AggregateRequest, DistinctRequest, FindRequest, Interrupt, QueryError};
use query_language::Context;
use state_machine::{
    Command, IndexSelection, Namespace, ReadableState, SessionStamp, check_index_specs,
};
use writes::{
    DeleteStatement, FindAndModifyOperation, FindAndModifyRequest, StatementOutcome,
    UpdateStatement, WriteOutcome,
};

use crate::replay::{Action, Ddl, Image, Modify, Mutation, Read, Reply, Scope, Statement};
use crate::workload::{Change, clustered_options, generated_namespace};

pub(super) fn read(
    state: &dyn ReadableState,
    namespace: Namespace,
    filter: &Document,
    read: &Read,
) -> Result<Reply, QueryError> {
    let (filter, context, interrupt) = (raw(filter), Context::none(), Interrupt::never());
    match read {
        Read::Find { sort, limit } => {
            let request = FindRequest {
                sort: sort.as_ref().map(raw),
                limit: limit.map(u64::from),
                ..FindRequest::new(namespace, filter)
            };
            let rows = query::find(state, request)?.map(|row| Ok(parsed(row?.into_document())));
            Ok(Reply::Documents(rows.collect::<Result<_, QueryError>>()?))
        }
        Read::Count => {
            let mut pipeline = RawArrayBuf::new();
            pipeline.push(rawdoc! { "$match": filter });
            pipeline.push(rawdoc! { "$group": { "_id": 1, "n": { "$sum": 1 } } });
            let request = AggregateRequest {
                namespace,
                pipeline,
                hint: None,
                context,
                interrupt,
            };
            let group = query::aggregate(state, request)?.next().transpose()?;
            let count = group.map(|it| it.get_i32("n").expect("the count is small"));
            Ok(Reply::Count(count.unwrap_or(0) as u64))
        }
        Read::Distinct(field) => {
            let request = DistinctRequest {
                namespace,
                key: (*field).to_owned(),
                filter,
                hint: None,
                context,
                interrupt,
            };
            let values = Vec::<Bson>::try_from(&*query::distinct(state, request)?);
            Ok(Reply::Values(values.expect("stored values are valid")))
        }
    }
}

pub(super) async fn insert(
    context: &OperationContext<'_>,
    namespace: Namespace,
    documents: &[Document],
    session: Option<SessionStamp>,
) -> Result<Reply, Error> {
    let change = Change::Insert(documents.iter().map(raw).collect());
    write(context, namespace, change, session).await?;
    Ok(Reply::Done)
}

pub(super) async fn modify(
    context: &OperationContext<'_>,
    namespace: Namespace,
    modify: &Modify,
    session: Option<SessionStamp>,
) -> Result<Reply, Error> {
    let outcome = write(context, namespace, change_of(modify), session).await?;
    Ok(match (modify.scope, &outcome.statements[..]) {
        (Scope::Returning(_), _) => Reply::Image(outcome.value.map(parsed)),
        (
            _,
            [
                StatementOutcome::Updated {
                    matched,
                    modified,
                    upserted,
                },
            ],
        ) => Reply::Updated {
            matched: *matched,
            modified: *modified,
            upserted: upserted.clone(),
        },
        _ => Reply::Count(outcome.n()),
    })
}

/// The result of each update that ran.
pub(super) async fn bulk(
    context: &OperationContext<'_>,
    statements: &[Statement],
    session: Option<SessionStamp>,
) -> Result<Vec<Result<Reply, Error>>, Error> {
    let updates = statements.iter().flat_map(|it| match &it.action {
        Action::Modify(modify) if let Change::Update(updates) = change_of(modify) => updates,
        _ => unreachable!("a bulk consists of updates"),
    });
    let namespace = generated_namespace(&statements[0].collection);
    let planner = Change::Update(updates.collect()).planner(&namespace, session);
    let outcomes = write_path::run(context, planner).await?.statements;
    let results = outcomes.into_iter().map(|outcome| match outcome {
        StatementOutcome::Updated {
            matched,
            modified,
            upserted,
        } => Ok(Reply::Updated {
            matched,
            modified,
            upserted,
        }),
        StatementOutcome::Failed(error) => Err(error.into()),
        other => unreachable!("{other:?} answers an update"),
    });
    Ok(results.collect())
}

pub(super) async fn ddl(
    context: &OperationContext<'_>,
    namespace: Namespace,
    ddl: &Ddl,
) -> Result<Reply, Error> {
    let command = match ddl {
        Ddl::CreateIndex(spec) => {
            let specs = check_index_specs(&[&raw(spec)], false)?;
            database::index_build::create_indexes(context, namespace, specs).await?;
            return Ok(Reply::Done);
        }
        Ddl::Create { clustered } => Command::CreateCollection {
            namespace,
            options: if *clustered {
                clustered_options()
            } else {
                RawDocumentBuf::new()
            },
        },
        Ddl::DropIndex(name) => Command::DropIndexes {
            namespace,
            indexes: IndexSelection::Names(vec![name.clone()]),
        },
        Ddl::Drop => Command::DropCollection { namespace },
        Ddl::Rename(to) => Command::RenameCollection {
            from: namespace,
            to: generated_namespace(to),
            drop_target: true,
        },
    };
    catalog::change(context, &command).await?;
    Ok(Reply::Done)
}

async fn write(
    context: &OperationContext<'_>,
    namespace: Namespace,
    change: Change,
    session: Option<SessionStamp>,
) -> Result<WriteOutcome, Error> {
    let outcome = write_path::run(context, change.planner(&namespace, session)).await?;
    let error = outcome.errors().next().map(|(_, error)| error.clone());
    error.map_or(Ok(outcome), |error| Err(error.into()))
}

fn change_of(modify: &Modify) -> Change {
    let (filter, sort) = (raw(&modify.filter), modify.sort.as_ref().map(raw));
    let (multi, upsert) = (modify.scope == Scope::Many, modify.is_upsert());
    let (hint, collation, array_filters) = (None, None, Vec::new());
    let update = match &modify.mutation {
        Mutation::Delete => None,
        Mutation::Update { update, .. } => {
            Some(RawBson::try_from(update.clone()).expect("field names have no zero bytes"))
        }
    };
    match (modify.scope, update) {
        (Scope::Returning(image), update) => Change::FindAndModify(FindAndModifyRequest {
            filter,
            sort,
            projection: None,
            operation: update.map_or(FindAndModifyOperation::Remove, |update| {
                FindAndModifyOperation::Update {
                    update,
                    array_filters,
                    upsert,
                    return_new: image == Image::After,
                }
            }),
            hint,
            collation,
        }),
        (_, Some(update)) => Change::Update(vec![UpdateStatement {
            filter,
            update,
            array_filters,
            multi,
            upsert,
            hint,
            sort,
            collation,
        }]),
        (_, None) => Change::Delete(vec![DeleteStatement {
            filter,
            multi,
            hint,
            collation,
        }]),
    }
}

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("field names have no zero bytes")
}

fn parsed(document: RawDocumentBuf) -> Document {
    Document::try_from(&*document).expect("stored documents are valid")
}
