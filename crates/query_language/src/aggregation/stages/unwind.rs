//! `$unwind`: a document for each member of an array.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::path::{Path, split_first};
use document::{DocumentError, display, raw};

use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::consumer::Consumer;
use crate::aggregation::stage::{RunStage, Stage};
use crate::aggregation::unwinding::Unwinding;
use crate::context::{Context, DocumentStream};
use crate::field_path::check_path;
use crate::wanted::{ReadPaths, Wanted};

#[derive(Debug)]
struct Unwind(Arc<Unwinding>);

#[derive(Default)]
struct Options<'a> {
    path: Option<&'a str>,
    index_path: Option<&'a str>,
    preserve_empty: bool,
}

pub(super) fn parse(argument: RawBsonRef<'_>, _: &Context) -> Result<Stage, DocumentError> {
    let options = match argument {
        RawBsonRef::String(path) => Options {
            path: Some(path),
            ..Options::default()
        },
        RawBsonRef::Document(options) => parse_options(options)?,
        other => {
            return Err(DocumentError::location(
                15981,
                format!(
                    "expected either a string or an object as specification for $unwind stage, got {}",
                    display::type_name(other.element_type())
                ),
            ));
        }
    };
    let path = options
        .path
        .filter(|path| !path.is_empty())
        .ok_or_else(|| DocumentError::location(28812, "no path specified to $unwind stage"))?;
    let path = path.strip_prefix('$').ok_or_else(|| {
        DocumentError::location(
            28818,
            format!("path option to $unwind stage should be prefixed with a '$': {path}"),
        )
    })?;
    check_path(path)?;
    if let Some(index_path) = options.index_path {
        if index_path.starts_with('$') {
            return Err(DocumentError::location(
                28822,
                format!(
                    "includeArrayIndex option to $unwind stage should not be prefixed with a '$': {index_path}"
                ),
            ));
        }
        check_path(index_path)?;
    }
    Ok(stage(Unwinding {
        path: Path::parse(path),
        index_path: options.index_path.map(Path::parse),
        preserve_empty: options.preserve_empty,
        repeated_fields: None,
    }))
}

fn stage(unwinding: Unwinding) -> Stage {
    Stage::Other(Box::new(Unwind(Arc::new(unwinding))))
}

fn parse_options(specification: &RawDocument) -> Result<Options<'_>, DocumentError> {
    let mut options = Options::default();
    for option in raw::elements(specification) {
        let shown = || display::type_name(option.kind());
        match (option.name, option.value()) {
            ("path", RawBsonRef::String(path)) => options.path = Some(path),
            ("path", _) => {
                return Err(DocumentError::location(
                    28808,
                    format!(
                        "expected a string as the path for $unwind stage, got {}",
                        shown()
                    ),
                ));
            }
            ("preserveNullAndEmptyArrays", RawBsonRef::Boolean(preserve)) => {
                options.preserve_empty = preserve;
            }
            ("preserveNullAndEmptyArrays", _) => {
                return Err(DocumentError::location(
                    28809,
                    format!(
                        "expected a boolean for the preserveNullAndEmptyArrays option to $unwind stage, got {}",
                        shown()
                    ),
                ));
            }
            ("includeArrayIndex", RawBsonRef::String(path)) if !path.is_empty() => {
                options.index_path = Some(path);
            }
            ("includeArrayIndex", _) => {
                return Err(DocumentError::location(
                    28810,
                    format!(
                        "expected a non-empty string for the includeArrayIndex  option to $unwind stage, got {}",
                        shown()
                    ),
                ));
            }
            (unknown, _) => {
                return Err(DocumentError::location(
                    28811,
                    format!("unrecognized option to $unwind stage: {unknown}"),
                ));
            }
        }
    }
    Ok(options)
}

impl RunStage for Unwind {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.0.of_arrays(input)
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        self.0.index_path.is_none().then_some(BatchStage::Unwind {
            path: &self.0.path,
            preserves_empty: self.0.preserve_empty,
        })
    }

    fn wants(&self, mut later: Wanted) -> Wanted {
        if let Some(index) = &self.0.index_path {
            later.add(index.components(), Wanted::Position);
        }
        later.add(self.0.path.components(), Wanted::shape());
        later
    }

    fn add_touched(&self, paths: &mut dyn ReadPaths) -> bool {
        for path in self.0.index_path.iter().chain([&self.0.path]) {
            paths.add_dotted(path.as_str());
        }
        // Completing each row would add the fields that it was made without.
        self.0.repeated_fields.is_none()
    }

    fn origin(&self, path: &str) -> Option<String> {
        let mut written = self.0.index_path.iter().chain([&self.0.path]);
        let is_spared = written.all(|it| split_first(it.as_str()).0 != split_first(path).0);
        is_spared.then(|| path.to_owned())
    }

    fn is_stateless(&self) -> bool {
        true
    }

    fn with_consumer(&self, consumer: Consumer<'_>) -> Option<Stage> {
        let Consumer::Group(fields) = consumer else {
            return None;
        };
        Some(stage(Unwinding {
            repeated_fields: Some(fields.clone()),
            ..Unwinding::clone(&self.0)
        }))
    }

    fn unwinding(&self) -> Option<&Arc<Unwinding>> {
        Some(&self.0)
    }
}
