//! `createIndexes`: returns once the indexes are built.

use bson::RawDocument;
use bson::raw::RawBsonRef;
use database::{catalog, values};
use document::raw::DocumentWriter;
use state_machine::{Namespace, check_index_specs};

use super::count::write_count;
use super::foreign_collation::adopted_index;
use super::{Command, CommandFuture};
use crate::command_entry::{Access, InTransaction};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::write_concern;
use crate::request::Fields;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["indexes", "commitQuorum", "ignoreUnknownIndexOptions"],
        refused: &[],
    }),
    access: Access::Write,
    in_api_1: true,
    in_transaction: InTransaction::Statement,
    ..Command::new(
        "createIndexes",
        "create indexes",
        Needs::Collection(actions!("createIndex")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let specs = request.required_documents("indexes")?;
        if specs.is_empty() {
            return Err(Failure::bad_value(
                "Must specify at least one index to create",
            ));
        }
        let specs = specs.into_iter().map(adopted_index);
        let specs = specs.collect::<Result<Vec<_>, _>>()?;
        let specs: Vec<&RawDocument> = specs.iter().map(|spec| &**spec).collect();
        let ignores_unknown = request.boolean("ignoreUnknownIndexOptions")?;
        let namespace = Namespace::new(request.database, request.collection()?);
        let specs = check_index_specs(&specs, ignores_unknown)?;
        let quorum = CommitQuorum::of(invocation)?;
        let created = catalog::create_indexes(&invocation.context, namespace, specs).await?;
        if let Some(quorum) = &quorum {
            quorum.wait(invocation).await?;
        }
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "numIndexesBefore", u64::from(created.before));
        write_count(&mut fields, "numIndexesAfter", u64::from(created.after));
        if created.created_collection {
            fields.bool("createdCollectionAutomatically", true);
        }
        if let Some(quorum) = quorum {
            fields.value("commitQuorum", quorum.given);
        }
        if created.before == created.after {
            fields.string("note", "all indexes already exist");
        }
        Ok(fields.into())
    })
}

/// `commitQuorum`: how many members have built the indexes when the command returns. A majority has
/// them in any case.
struct CommitQuorum<'a> {
    given: RawBsonRef<'a>,
    members: usize,
}

impl<'a> CommitQuorum<'a> {
    fn of(invocation: &Invocation<'a>) -> Result<Option<CommitQuorum<'a>>, Failure> {
        let Some(given) = invocation.request.field("commitQuorum")? else {
            return Ok(None);
        };
        let status = invocation.server.node.status();
        let membership = &status.membership;
        let members = match given {
            RawBsonRef::String("majority") => 0,
            RawBsonRef::String("votingMembers") => membership.voters.len(),
            RawBsonRef::String(name) => {
                return Err(Failure::new(
                    Code::UnknownReplWriteConcern,
                    format!(
                        "No write concern mode named '{name}' found in replica set configuration"
                    ),
                ));
            }
            number => match values::integer("commitQuorum", number)? {
                members @ 0..=50 => members as usize,
                _ => {
                    return Err(Failure::new(
                        Code::FailedToParse,
                        "commitQuorum has to be a non-negative number and not greater than 50",
                    ));
                }
            },
        };
        if members > membership.members.len() {
            return Err(Failure::new(
                Code::UnsatisfiableCommitQuorum,
                "Not enough data-bearing nodes to satisfy commit quorum",
            ));
        }
        Ok(Some(CommitQuorum { given, members }))
    }

    async fn wait(&self, invocation: &Invocation<'_>) -> Result<(), Failure> {
        let (server, deadline) = (
            invocation.server,
            invocation.context.deadline.map(Into::into),
        );
        match write_concern::missed_by(server, self.members, deadline).await {
            None => Ok(()),
            Some(missed) => Err(Failure::new(
                missed.code,
                format!(
                    "the indexes are built on a majority, not yet on {} members: {}",
                    self.members, missed.message
                ),
            )),
        }
    }
}
