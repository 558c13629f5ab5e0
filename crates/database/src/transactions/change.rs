//! One step of a transaction that changes its view.

use state_machine::{Command, Edition, Executed, Namespace, Outline, Transaction};
use writes::WritePlanner;

use crate::write::with_environment;
use crate::{Database, Error};

pub(crate) enum Change<'a> {
    /// The next statements of a client's write, whose planner has asked for their evaluation.
    Write(&'a mut WritePlanner),
    /// The creation of a collection or of indexes; below feature level 9, also a write.
    Command(&'a Command),
}

impl Change<'_> {
    /// The collection whose documents are written, if any.
    pub(crate) fn namespace(&self) -> Option<&Namespace> {
        match self {
            Change::Write(planner) => planner.written_collection(),
            Change::Command(Command::Write(write)) => Some(&write.namespace),
            Change::Command(_) => None,
        }
    }

    /// The statements that may be evaluated.
    pub(crate) fn outlines(&self) -> impl Iterator<Item = Outline> {
        let (planner, planned) = match self {
            Change::Write(planner) => (Some(planner.outlines()), &[][..]),
            Change::Command(Command::Write(write)) => (None, &write.statements[..]),
            Change::Command(_) => (None, &[][..]),
        };
        let planned = planned.iter().map(|it| Outline::of(&it.operation));
        planner.into_iter().flatten().chain(planned)
    }

    pub(crate) fn execute(
        &mut self,
        database: &Database,
        transaction: &Transaction,
    ) -> Result<Executed, Error> {
        match self {
            Change::Write(planner) => {
                with_environment(database, |it| planner.execute(transaction, it))
            }
            Change::Command(command) => {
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
