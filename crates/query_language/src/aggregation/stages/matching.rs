//! `$match`: returns the documents that satisfy a filter.

use bson::raw::RawBsonRef;
use document::DocumentError;

use crate::aggregation::stage::Stage;
use crate::context::{Context, DocumentStream};
use crate::filter::Filter;
use crate::filter::written::WrittenFilter;

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(query) = argument else {
        return Err(DocumentError::location(
            15959,
            "the match filter must be an expression in an object",
        ));
    };
    let filter = WrittenFilter::parse(query.to_owned(), context)?;
    filter.check_no_near()?;
    Ok(Stage::Match(filter))
}

pub(super) fn run(filter: Filter, input: DocumentStream) -> DocumentStream {
    Box::new(input.filter_map(move |document| {
        let document = match document {
            Ok(document) => document,
            Err(error) => return Some(Err(error)),
        };
        match filter.try_matches(&document) {
            Ok(true) => Some(Ok(document)),
            Ok(false) => None,
            Err(error) => Some(Err(error)),
        }
    }))
}
