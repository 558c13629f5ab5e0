//! `$unset`: an exclusion projection of one or more paths.

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, Edition, raw};

use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::stage::{RunStage, Stage, map};
use crate::context::{Context, DocumentStream};
use crate::field_path::check_path_in;
use crate::projection::{PathSpecification, Projection};
use crate::wanted::{ReadPaths, Wanted};

#[derive(Debug)]
struct Unset {
    projection: Projection,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let listed = match argument {
        RawBsonRef::String(_) => vec![raw::owned(argument)],
        RawBsonRef::Array(array) => raw::members(array).map(raw::owned).collect(),
        _ => {
            return Err(DocumentError::location(
                31002,
                "$unset specification must be a string or an array",
            ));
        }
    };
    if listed.is_empty() {
        return Err(DocumentError::location(
            31119,
            "$unset specification must be a string or an array with at least one field",
        ));
    }
    let mut paths = Vec::with_capacity(listed.len());
    for path in listed {
        let RawBson::String(path) = path else {
            return Err(DocumentError::location(
                31120,
                "$unset specification must be a string or an array containing only string values",
            ));
        };
        paths.push((path, PathSpecification::Exclude));
    }
    if context.edition() > Edition::First && paths.iter().any(|(path, _)| path.contains('\0')) {
        return Err(DocumentError::location(
            9_527_900,
            "illegal embedded NUL byte",
        ));
    }
    for (path, _) in &paths {
        check_path_in(path, context.edition())?;
    }
    let projection = Projection::from_specified(&paths).map_err(|error| {
        let message = format!("Invalid $unset :: caused by :: {}", error.message);
        DocumentError::new(error.kind, message)
    })?;
    Ok(Stage::Other(Box::new(Unset { projection })))
}

impl RunStage for Unset {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let projection = self.projection.clone();
        map(input, move |document| Ok(projection.apply(&document)))
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        Some(BatchStage::Reshape(Some(&self.projection), None))
    }

    fn wants(&self, later: Wanted) -> Wanted {
        self.projection.wants(later)
    }

    fn add_touched(&self, paths: &mut dyn ReadPaths) -> bool {
        self.projection.add_excluded(paths)
    }

    fn origin(&self, path: &str) -> Option<String> {
        self.projection.keeps(path).then(|| path.to_owned())
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}
