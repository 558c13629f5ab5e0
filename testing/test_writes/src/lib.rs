//! Gives the statements of a [`WriteCommand`] to the evaluator without a search, so that a test can
//! choose their candidates, stale ones included.
#![forbid(unsafe_code)]

use bson::RawBson;
use document::{Collation, DocumentError};
use query_language::Context;
use query_language::filter::Filter;
use query_language::sort::SortSpec;
use query_language::update::Update;
use state_machine::{
    CollectionEntry, Command, Edition, Executed, Operation, Reader, Statement, StorageFault,
    Transaction, WriteCommand,
};
use writes::{
    Chain, Evaluation, EvaluationOptions, Evaluator, ParsedChange, Targets, WriteHeader, Writer,
    evaluate_in_transaction,
};

/// Evaluates a [`Command::Write`] as the leader.
pub fn evaluate(
    writer: &mut Writer,
    command: &Command,
    reader: &Reader,
    options: EvaluationOptions<'_>,
) -> Result<Evaluation, StorageFault> {
    let Command::Write(write) = command else {
        panic!("{} is not a write", command.summary());
    };
    writer.evaluate(header(write), reader, options, |it| add_to(write, it))
}

/// Executes any command in a transaction, as at the newest feature level.
pub fn execute(transaction: &Transaction, command: Command) -> Result<Executed, StorageFault> {
    match command {
        Command::Write(write) => {
            evaluate_in_transaction(transaction, header(&write), |it| add_to(&write, it))
        }
        command => transaction.execute(command, Edition::CURRENT),
    }
}

fn last_read(write: &WriteCommand) -> Option<usize> {
    let reads = |it: &Statement| !matches!(it.operation, Operation::Insert { .. });
    write.statements.iter().rposition(reads)
}

/// The header of the command's entry.
pub fn header(write: &WriteCommand) -> WriteHeader {
    let statements = || write.statements.iter();
    let is_chained = write.statements.len() > 1 && last_read(write).is_some();
    let mut header = WriteHeader::new(write.namespace.clone(), &write.terms, write.now_ms);
    (header.session, header.ordered) = (write.session.clone(), write.ordered);
    header.lowest_id = statements().map(|it| it.statement_id).min().unwrap_or(0);
    header.chain = is_chained.then(|| Chain {
        stores_documents: statements().any(|it| !matches!(it.operation, Operation::Delete { .. })),
        has_searches: false,
    });
    header
}

fn add_to(write: &WriteCommand, evaluator: &mut Evaluator<'_>) -> Result<(), StorageFault> {
    let last_read = last_read(write);
    for (position, statement) in write.statements.iter().enumerate() {
        let id = statement.statement_id;
        if !evaluator.has_room() {
            break;
        }
        evaluator.expect_reads(last_read > Some(position));
        if evaluator.add_if_recorded(id) {
            continue;
        }
        if let Operation::Insert { document } = &statement.operation {
            evaluator.insert(id, document.clone())?;
            continue;
        }
        match parse(write, position, evaluator.collection().map(|it| &**it)) {
            Ok((change, targets)) => evaluator.change(id, &change, &targets)?,
            Err(error) => evaluator.fail(id, error.into())?,
        }
    }
    Ok(())
}

/// Parses the update or delete at `position`.
pub fn parse(
    write: &WriteCommand,
    position: usize,
    collection: Option<&CollectionEntry>,
) -> Result<(ParsedChange, Targets), DocumentError> {
    let (terms, statement) = (&write.terms, &write.statements[position]);
    let collation = match terms.collations.get(position) {
        Some(given) if !given.is_empty() => Collation::parse(given)?,
        _ => collection.and_then(|it| it.collation.clone()),
    };
    let context = Context::at(
        terms.request_ms.unwrap_or(write.now_ms),
        terms.seed_of(statement.statement_id),
    )
    .with_constants(&terms.variables)
    .with_collation(collation.clone())
    .with_text(collection.and_then(|it| it.text_rules()));
    let (Operation::Update {
        filter,
        candidates,
        multi,
        image,
        ..
    }
    | Operation::Delete {
        filter,
        candidates,
        multi,
        image,
    }) = &statement.operation
    else {
        unreachable!("an insert needs no parsing");
    };
    let claim = terms.claims.as_ref();
    let claim = claim.and_then(|it| it.orders.get(position)?.as_ref());
    let sort = claim.map(|it| SortSpec::parse(&it.sort)).transpose()?;
    let parsed = Filter::parse_in(filter, &context)?;
    let mut change = ParsedChange {
        uncollated: match collection.is_some_and(|it| it.collation.is_some()) {
            true => ParsedChange::uncollated(filter, &parsed, &context)?,
            false => None,
        },
        filter: parsed,
        filter_bytes: 0,
        sort: sort.map(|it| it.with_collation(collation.as_ref())),
        collation,
        update: None,
        multi: *multi,
        is_upsert: claim.is_some_and(|it| it.needs_match),
        supplied: None,
        image: *image,
    };
    let mut targets = Targets {
        ids: candidates.clone(),
        is_searched: true,
        is_cut: claim.is_some_and(|it| !it.is_complete),
        ..Targets::default()
    };
    if let Operation::Update {
        update,
        array_filters,
        upsert,
        ..
    } = &statement.operation
    {
        let update = RawBson::as_raw_bson_ref(update);
        if let Some(series) = collection.and_then(|it| it.time_series()) {
            series.check_update(filter, update, *multi, upsert.is_some())?;
        }
        let constants = terms.constants.get(position).cloned().unwrap_or_default();
        let context = context.with_constants(&constants);
        change.update = Some(Update::parse_in(update, array_filters, &context)?);
        change.supplied = terms.supplied_in(&constants);
        change.is_upsert |= upsert.is_some();
        targets.upsert.clone_from(upsert);
    }
    Ok((change, targets))
}
