//! `$replaceRoot` and `$replaceWith`: an expression gives the whole new document.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::{DocumentError, display, raw};

use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::stage::{RunStage, Stage, map};
use crate::context::{Context, DocumentStream};
use crate::expression::{Expression, Value};
use crate::metadata;
use crate::wanted::Wanted;

#[derive(Debug)]
struct ReplaceRoot {
    root: Arc<Expression>,
    /// Whether the input carries metadata, which an error message must not show.
    is_carried: bool,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(specification) = argument else {
        return Err(DocumentError::location(
            40229,
            format!(
                "expected an object as specification for $replaceRoot stage, got {}",
                display::type_name(argument.element_type())
            ),
        ));
    };
    let mut root = None;
    for option in raw::elements(specification) {
        if option.name != "newRoot" {
            return Err(DocumentError::location(
                40415,
                format!(
                    "BSON field '$replaceRoot.{}' is an unknown field.",
                    option.name
                ),
            ));
        }
        root = Some(option.value());
    }
    let root = root.ok_or_else(|| {
        DocumentError::location(
            40414,
            "BSON field '$replaceRoot.newRoot' is missing but a required field",
        )
    })?;
    parse_with(root, context)
}

pub(super) fn parse_with(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    Ok(Stage::Other(Box::new(ReplaceRoot {
        root: Arc::new(Expression::parse(argument, context)?),
        is_carried: context.metadata().is_carried,
    })))
}

fn shown(row: &RawDocument, is_carried: bool) -> String {
    let detached = is_carried.then(|| metadata::detach(row));
    display::computed(detached.as_deref().unwrap_or(row).into())
}

impl RunStage for ReplaceRoot {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let (root, is_carried) = (Arc::clone(&self.root), self.is_carried);
        map(input, move |document| {
            let value = root.evaluate(&document)?;
            match value.as_ref().map(Value::as_ref) {
                Some(RawBsonRef::Document(new_root)) => Ok(new_root.to_owned()),
                other => Err(DocumentError::location(
                    40228,
                    format!(
                        "'newRoot' expression must evaluate to an object, but resulting value was: {}. Type of \
                         resulting value: '{}'. Input document: {}",
                        other.map_or("MISSING".to_owned(), display::computed),
                        other.map_or("missing", |value| display::type_name(value.element_type())),
                        shown(&document, is_carried)
                    ),
                )),
            }
        })
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        Some(BatchStage::ReplaceRoot(&self.root))
    }

    fn wants(&self, later: Wanted) -> Wanted {
        // As in MongoDB, the error for a result that is not a document shows only these fields.
        let mut wanted = Wanted::shape();
        self.root.add_wanted(&later, &mut wanted);
        wanted
    }

    fn origin(&self, path: &str) -> Option<String> {
        self.root.origin(path)
    }

    fn keeps_existing(&self, path: &str) -> bool {
        self.root.keeps_existing(path)
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}
