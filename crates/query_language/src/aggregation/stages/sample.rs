//! `$sample`: a random sample of the documents, in random order.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, ErrorKind};

use super::options::Options;
use super::sorting;
use crate::aggregation::borrowed::BorrowedDocuments;
use crate::aggregation::leading_sample::LeadingSample;
use crate::aggregation::stage::{RunStage, Sink, Stage, blocking};
use crate::coercion;
use crate::context::{Context, DocumentStream, RandomSequence};
use crate::resources::QueryResources;
use crate::spill::DocumentSorter;
use crate::wanted::Wanted;

#[derive(Debug)]
struct Sample {
    size: usize,
    draws: Arc<RandomSequence>,
    resources: QueryResources,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$sample", argument, 28745)?;
    let size = options.take("size");
    options.finish(28748)?;
    let Some(size) = size else {
        return Err(DocumentError::location(
            28749,
            "$sample stage must specify a size",
        ));
    };
    let Some(size) = Numeric::of(size) else {
        return Err(DocumentError::location(
            28746,
            "size argument to $sample must be a number",
        ));
    };
    let Ok(size) = usize::try_from(coercion::to_integer(size)) else {
        return Err(DocumentError::location(
            28747,
            "size argument to $sample must not be negative",
        ));
    };
    let Some(draws) = context.random_numbers() else {
        return Err(DocumentError::new(
            ErrorKind::CommandNotSupported,
            "$sample is not supported in this context: random numbers are not available",
        ));
    };
    Ok(Stage::Other(Box::new(Sample {
        size,
        draws: Arc::clone(draws),
        resources: context.resources().clone(),
    })))
}

impl RunStage for Sample {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.run_borrowed(input.into())
    }

    fn run_borrowed(&self, input: BorrowedDocuments) -> DocumentStream {
        let (size, draws) = (self.size, Arc::clone(&self.draws));
        let resources = self.resources.clone();
        // The documents with the lowest random keys are a uniform sample in random order.
        blocking(input, move |mut input| {
            let mut sorter = DocumentSorter::new(Some(size), &resources);
            let keeping = input.keeping();
            while let Some(document) = input.lend().transpose()? {
                sorter.push_with(&draws.next().to_be_bytes(), || keeping.copy(document))?;
            }
            sorter.finish()
        })
    }

    fn wants(&self, later: Wanted) -> Wanted {
        later
    }

    fn sample(&self) -> Option<LeadingSample> {
        Some(LeadingSample {
            size: self.size,
            draws: Arc::clone(&self.draws),
        })
    }

    fn sink(&self) -> Option<Box<dyn Sink>> {
        let draws = Arc::clone(&self.draws);
        let key = move |_: &RawDocument| Ok(draws.next().to_be_bytes().to_vec());
        Some(sorting::sink_by(key, Some(self.size), &self.resources))
    }
}
