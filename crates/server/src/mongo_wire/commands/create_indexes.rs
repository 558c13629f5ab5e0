//! `createIndexes`: registers the indexes, then builds each in bounded commands between which
//! writes go on.
//!
//! The leader's housekeeping takes build steps too, so that a build outlives its client; a step
//! that finds its index gone because a duplicate was met there is found out by asking for the index
//! again.

use bson::RawDocument;
use bson::raw::RawBsonRef;
use state_machine::{
    CatalogReply, Command as Replicated, CommandError, IndexBuildProgress, Namespace, Reply,
    check_index_specs,
};

use super::count::write_count;
use super::foreign_collation::adopted_index;
use super::{Access, Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::failure::{Code, Failure};
use crate::mongo_wire::request::Fields;
use crate::mongo_wire::server::Server;
use crate::mongo_wire::write_path::{propose, propose_for, unexpected};
use crate::mongo_wire::{values, write_concern};
use document::raw::DocumentWriter;

/// Documents per build step.
const STEP_DOCUMENTS: u32 = 1_000;
/// How often the indexes are asked for again when a step finds its index gone.
const ATTEMPTS_MAX: u32 = 10;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["indexes", "commitQuorum", "ignoreUnknownIndexOptions"],
        refused: &[],
    }),
    access: Access::Write,
    in_api_1: true,
    ..Command::new("createIndexes", "create indexes", run)
};

/// What the first answer said: how the collection was before.
struct Before {
    created_collection: bool,
    indexes: u32,
}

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
        let command = Replicated::CreateIndexes {
            namespace: Namespace::new(request.database, request.collection()?),
            specs: check_index_specs(&specs, ignores_unknown)?,
        };
        let quorum = CommitQuorum::of(invocation)?;
        let (before, after) = create(invocation, &command).await?;
        if let Some(quorum) = &quorum {
            quorum.wait(invocation).await?;
        }
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "numIndexesBefore", u64::from(before.indexes));
        write_count(&mut fields, "numIndexesAfter", u64::from(after));
        if before.created_collection {
            fields.bool("createdCollectionAutomatically", true);
        }
        if let Some(quorum) = quorum {
            fields.value("commitQuorum", quorum.given);
        }
        if before.indexes == after {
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
        let (server, deadline) = (invocation.server, invocation.deadline);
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

/// Returns once every index is ready.
async fn create(
    invocation: &Invocation<'_>,
    command: &Replicated,
) -> Result<(Before, u32), Failure> {
    let mut first = None;
    for attempt in 1.. {
        let (before, after, building) = register(invocation, command).await?;
        let before = first.get_or_insert(before);
        let mut gone = None;
        for index_id in building {
            if let Err(failure) = build(invocation.server, index_id).await {
                match failure {
                    BuildFailure::Gone(error) => gone = Some(error),
                    BuildFailure::Refused(failure) => return Err(failure),
                }
            }
        }
        match gone {
            None => {
                let before = Before {
                    created_collection: before.created_collection,
                    indexes: before.indexes,
                };
                return Ok((before, after));
            }
            Some(error) if attempt >= ATTEMPTS_MAX => return Err(error.into()),
            Some(_) => {}
        }
    }
    unreachable!("the loop ends by returning")
}

async fn register(
    invocation: &Invocation<'_>,
    command: &Replicated,
) -> Result<(Before, u32, Vec<u32>), Failure> {
    match propose_for(invocation, command).await? {
        Reply::Catalog(CatalogReply::IndexesCreated {
            created_collection,
            indexes_before,
            indexes_after,
            building,
        }) => {
            let before = Before {
                created_collection,
                indexes: indexes_before,
            };
            Ok((before, indexes_after, building))
        }
        Reply::Failed(error) => Err(error.into()),
        other => Err(unexpected(&other)),
    }
}

enum BuildFailure {
    /// The index no longer exists: its build failed, or it was dropped.
    Gone(CommandError),
    Refused(Failure),
}

async fn build(server: &Server, index_id: u32) -> Result<(), BuildFailure> {
    let mut step = Replicated::IndexBuildChunk {
        index_id,
        limit: STEP_DOCUMENTS,
    };
    loop {
        match propose(server, &step)
            .await
            .map_err(BuildFailure::Refused)?
        {
            Reply::Catalog(CatalogReply::IndexBuild(IndexBuildProgress::More)) => {}
            Reply::Catalog(CatalogReply::IndexBuild(IndexBuildProgress::Complete)) => {
                step = Replicated::IndexBuildFinish { index_id };
            }
            Reply::Catalog(CatalogReply::IndexBuild(IndexBuildProgress::Ready)) => return Ok(()),
            Reply::Failed(error @ CommandError::IndexNotFound { .. }) => {
                return Err(BuildFailure::Gone(error));
            }
            Reply::Failed(error) => return Err(BuildFailure::Refused(error.into())),
            other => return Err(BuildFailure::Refused(unexpected(&other))),
        }
    }
}
