//! Commands of unsupported features, registered so that clients get a specific error.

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

/// MongoDB's error when search is not deployed. Drivers match the product name in its message.
pub(super) fn search_not_enabled() -> Failure {
    Failure::new(
        Code::SearchNotEnabled,
        "Using Atlas Search Database Commands and the $listSearchIndexes aggregation stage requires additional configuration. \
         Please connect to Atlas or an AtlasCLI local deployment to enable.",
    )
}
