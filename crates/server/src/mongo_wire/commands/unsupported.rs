//! Commands of features that are not there, so that clients read why.

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static CREATE_SEARCH_INDEXES: Command = Command::lenient(
    "createSearchIndexes",
    "search indexes are not supported",
    Needs::Collection(actions!("createSearchIndexes")),
    search,
);
pub(super) static UPDATE_SEARCH_INDEX: Command = Command::lenient(
    "updateSearchIndex",
    "search indexes are not supported",
    Needs::Collection(actions!("updateSearchIndex")),
    search,
);
pub(super) static DROP_SEARCH_INDEX: Command = Command::lenient(
    "dropSearchIndex",
    "search indexes are not supported",
    Needs::Collection(actions!("dropSearchIndex")),
    search,
);

fn search<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async { Err(search_not_enabled()) })
}

/// What MongoDB says where there is no search beside it; drivers look for the name in it.
pub(super) fn search_not_enabled() -> Failure {
    Failure::new(
        Code::SearchNotEnabled,
        "Using Atlas Search Database Commands and the $listSearchIndexes aggregation stage requires additional configuration. \
         Please connect to Atlas or an AtlasCLI local deployment to enable.",
    )
}
