//! What an evaluation turns into a log entry, or into a step of a transaction.

use query::write::{Environment, WritePlanner};
use state_machine::{
    Command, Edition, Evaluation, EvaluationOptions, Evaluator, Executed, Namespace, Outline,
    Reader, Transaction, Writer,
};

use crate::{Database, Error};

pub(crate) enum Subject<'a> {
    /// The next statements of a client's write, whose planner has asked for their evaluation.
    Write(&'a mut WritePlanner),
    Command(&'a Command),
}

impl Subject<'_> {
    /// The collection whose documents are written, if any.
    pub(crate) fn namespace(&self) -> Option<&Namespace> {
        match self {
            Subject::Write(planner) => Some(planner.namespace()),
            Subject::Command(Command::Write(write)) => Some(&write.namespace),
            Subject::Command(_) => None,
        }
    }

    /// The statements that may be evaluated.
    pub(crate) fn outlines(&self) -> impl Iterator<Item = Outline> {
        let (planner, planned) = match self {
            Subject::Write(planner) => (Some(planner.outlines()), &[][..]),
            Subject::Command(Command::Write(write)) => (None, &write.statements[..]),
            Subject::Command(_) => (None, &[][..]),
        };
        let planned = planned.iter().map(|it| Outline::of(&it.operation));
        planner.into_iter().flatten().chain(planned)
    }

    pub(super) fn evaluate(
        &mut self,
        database: &Database,
        writer: &mut Writer,
        reader: &Reader,
        options: EvaluationOptions<'_>,
    ) -> Result<Evaluation, Error> {
        match self {
            Subject::Write(planner) => {
                let header = planner.header(database.runtime.wall_ms());
                let now_ms = header.now_ms;
                writer.evaluate(header, reader, options, |it| {
                    add(database, planner, it, now_ms)
                })
            }
            Subject::Command(command) => Ok(writer.evaluate_command(command, reader, options)?),
        }
    }

    pub(crate) fn execute(
        &mut self,
        database: &Database,
        transaction: &Transaction,
    ) -> Result<Executed, Error> {
        match self {
            Subject::Write(planner) => {
                let header = planner.header(database.runtime.wall_ms());
                let now_ms = header.now_ms;
                transaction.evaluate(header, |it| add(database, planner, it, now_ms))
            }
            Subject::Command(command) => {
                let mut edition = Command::edition_for(database.feature_level());
                // It was planned below feature level 9, which may have been reached since.
                if matches!(command, Command::Write(_)) {
                    edition = edition.min(Edition::Third);
                }
                Ok(transaction.execute(command.clone(), edition)?)
            }
        }
    }
}

fn add(
    database: &Database,
    planner: &mut WritePlanner,
    evaluator: &mut Evaluator<'_>,
    now_ms: i64,
) -> Result<(), Error> {
    let mut environment = Environment {
        now_ms,
        generate_id: &mut || database.runtime.object_id(),
    };
    let added = planner.evaluate(evaluator, &mut environment);
    added.map_err(|error| Error::from(error).before_any_write())
}
