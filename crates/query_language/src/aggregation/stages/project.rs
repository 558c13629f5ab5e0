//! `$project`: inclusion, exclusion and computed fields. Computed fields follow the included ones.

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use document::raw::DocumentWriter;
use document::{DocumentError, Edition};

use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::needs::Needs;
use crate::aggregation::stage::{RunStage, Stage, map};
use crate::assignments::Assignments;
use crate::context::{Context, DocumentStream};
use crate::expression::Expression;
use crate::projection::{Dialect, Projection, computed, specified};
use crate::wanted::{ReadPaths, Wanted};

#[derive(Debug)]
struct Project {
    projection: Projection,
    computed: Arc<Assignments<Expression>>,
    edition: Edition,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(specification) = argument else {
        return Err(DocumentError::location(
            15969,
            "$project specification must be an object",
        ));
    };
    let invalid = |error: DocumentError| {
        let message = format!("Invalid $project :: caused by :: {}", error.message);
        DocumentError::new(error.kind, message)
    };
    if specification.is_empty() {
        return Err(invalid(DocumentError::location(
            51272,
            "projection specification must have at least one field",
        )));
    }
    let paths = specified(specification, Dialect::Pipeline, context).map_err(invalid)?;
    let projection = Projection::from_specified(&paths).map_err(invalid)?;
    let mut computed = computed(&paths, context).map_err(invalid)?;
    if context.edition() >= Edition::Third {
        projection.order(&mut computed);
    }
    Ok(Stage::Other(Box::new(Project {
        projection,
        computed: Arc::new(computed),
        edition: context.edition(),
    })))
}

impl RunStage for Project {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let projection = self.projection.clone();
        let computed = Arc::clone(&self.computed);
        let edition = self.edition;
        map(input, move |document| {
            let projected = if edition >= Edition::Third {
                projection.apply_before(&document, &computed)
            } else {
                projection.apply(&document)
            };
            if computed.is_empty() {
                return Ok(projected);
            }
            compute(&computed, &document, projected)
        })
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        Some(BatchStage::Reshape(
            Some(&self.projection),
            Some(&self.computed),
        ))
    }

    fn wants(&self, later: Wanted) -> Wanted {
        let reads = self.computed.reads(&later);
        let mut wanted = self.projection.wants(later);
        wanted.unite(reads);
        wanted
    }

    fn add_touched(&self, paths: &mut dyn ReadPaths) -> bool {
        self.computed.is_empty() && self.projection.add_excluded(paths)
    }

    fn needed_paths(&self, later: Needs) -> Needs {
        let mut paths = self.projection.needed_paths(later, &self.computed)?;
        let computed = self.computed.leaves();
        let known = computed
            .iter()
            .all(|(_, value)| value.add_paths(&mut paths));
        known.then_some(paths)
    }

    fn needs_order(&self, later: bool) -> bool {
        later
    }

    fn origin(&self, path: &str) -> Option<String> {
        match self.computed.spares(path) {
            true => self.projection.keeps(path).then(|| path.to_owned()),
            false => self.computed.origin(path),
        }
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}

fn compute(
    computed: &Assignments<Expression>,
    document: &RawDocumentBuf,
    projected: RawDocumentBuf,
) -> Result<RawDocumentBuf, DocumentError> {
    let mut out = DocumentWriter::with_capacity(projected.as_bytes().len() + 64);
    computed.write(
        &projected,
        &mut |expression| expression.evaluate(document),
        &mut out,
    )?;
    Ok(out.finish())
}
