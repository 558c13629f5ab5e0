//! `$sortByCount`: groups by an expression, counts, and sorts by the count, greatest first.

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::rawdoc;
use document::{DocumentError, raw};

use super::{group, sorting};
use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::borrowed::BorrowedDocuments;
use crate::aggregation::needs::Needs;
use crate::aggregation::stage::{RunStage, Sink, Stage};
use crate::context::{Context, DocumentStream};
use crate::resources::QueryResources;
use crate::sort::SortSpec;
use crate::wanted::Wanted;

#[derive(Debug)]
struct SortByCount {
    group: group::Group,
    sort: SortSpec,
    resources: QueryResources,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let refused = |code, why| Err(DocumentError::location(code, why));
    match argument {
        RawBsonRef::String(path) if path.starts_with('$') => {}
        RawBsonRef::String(_) => {
            return refused(
                40148,
                "the sortByCount field must be defined as a $-prefixed path or an expression inside an object",
            );
        }
        RawBsonRef::Document(object)
            if raw::elements(object)
                .next()
                .is_some_and(|first| first.name.starts_with('$')) => {}
        RawBsonRef::Document(_) => {
            return refused(
                40147,
                "the sortByCount field must be defined as a $-prefixed path or an expression inside an object",
            );
        }
        _ => {
            return refused(
                40149,
                "the sortByCount field must be specified as a string or as an object",
            );
        }
    }
    let id: RawBson = raw::owned(argument);
    let specification = rawdoc! { "_id": id, "count": { "$sum": 1 } };
    Ok(Stage::Other(Box::new(SortByCount {
        group: group::Group::parse(&specification, context)?,
        sort: SortSpec::parse(&rawdoc! { "count": -1 })?,
        resources: context.resources().clone(),
    })))
}

impl RunStage for SortByCount {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.run_borrowed(input.into())
    }

    fn run_borrowed(&self, input: BorrowedDocuments) -> DocumentStream {
        let groups = self.group.run_borrowed(input);
        sorting::run(self.sort.clone(), None, self.resources.clone(), groups)
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        self.group.batch_stage()
    }

    fn wants(&self, _: Wanted) -> Wanted {
        self.group.wants(Wanted::Whole)
    }

    fn needed_paths(&self, _: Needs) -> Needs {
        self.group.needed_paths(None)
    }

    fn needs_order(&self, _: bool) -> bool {
        false
    }

    fn sink(&self) -> Option<Box<dyn Sink>> {
        Some(Box::new(Counts {
            groups: self.group.sink()?,
            sort: self.sort.clone(),
            resources: self.resources.clone(),
        }))
    }
}

struct Counts {
    groups: Box<dyn Sink>,
    sort: SortSpec,
    resources: QueryResources,
}

impl Sink for Counts {
    fn push(&mut self, document: &RawDocument) -> Result<(), DocumentError> {
        self.groups.push(document)
    }

    fn finish(self: Box<Self>) -> Result<DocumentStream, DocumentError> {
        let groups = self.groups.finish()?;
        Ok(sorting::run(self.sort, None, self.resources, groups))
    }
}
