//! `$lookup` and `$unionWith`: documents of other collections.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::join::{self, Matcher};
use super::options::Options;
use super::other_collections::{ForeignCollection, write_any_of};
use crate::aggregation::nested_field::join_values;
use crate::aggregation::pipeline::Pipeline;
use crate::aggregation::stage::{RunStage, Stage};
use crate::context::{Context, DocumentStream, check_variable_name};
use crate::expression::{Expression, Value};
use crate::field_path::check_path;
use crate::resources::MEMORY_BYTES_MAX;

/// Refuses stages that write where documents are read for another stage.
fn check_reads(stages: &[RawBsonRef<'_>], stage: &str, code: i32) -> Result<(), DocumentError> {
    for inner in stages {
        let name = match inner {
            RawBsonRef::Document(inner) => raw::elements(inner).next().map(|field| field.name),
            _ => None,
        };
        if let Some(name @ ("$out" | "$merge")) = name {
            return Err(DocumentError::location(
                code,
                format!("{name} is not allowed within a {stage}'s sub-pipeline"),
            ));
        }
    }
    Ok(())
}

#[derive(Debug)]
struct Lookup {
    from: ForeignCollection,
    context: Context,
    /// Local path and foreign field.
    fields: Option<(Path, String)>,
    variables: Vec<(String, Expression)>,
    pipeline: RawArrayBuf,
}

pub(super) fn parse_lookup(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    let failed = |message: &str| Err(DocumentError::failed_to_parse(message));
    let RawBsonRef::Document(_) = argument else {
        return Err(DocumentError::failed_to_parse(format!(
            "the $lookup stage specification must be an object, but found {}",
            display::type_name(argument.element_type())
        )));
    };
    let mut options = Options::of("$lookup", argument, 9)?;
    let from = options.text_or("from", 9)?.map(str::to_owned);
    let target_path = options.text_or("as", 9)?;
    let local = options
        .text_or("localField", 9)?
        .filter(|path| !path.is_empty());
    let foreign = options
        .text_or("foreignField", 9)?
        .filter(|path| !path.is_empty());
    let bound = options.document_or("let", 9)?;
    let stages = options.array("pipeline")?;
    options.finish(9)?;
    let Some(target_path) = target_path else {
        return failed("must specify 'as' field for a $lookup");
    };
    check_path(target_path)?;
    let begins_with_documents = stages.as_ref().and_then(|stages| stages.first()).is_some_and(|s| {
        matches!(s, RawBsonRef::Document(stage) if raw::elements(stage).next().is_some_and(|f| f.name == "$documents"))
    });
    if from.is_some() && begins_with_documents && context.is_strict() {
        return Err(super::placement::needs_database("$documents"));
    }
    if from.is_none() && !begins_with_documents {
        return failed("must specify 'from' field for a $lookup");
    }
    let fields = match (local, foreign) {
        (Some(local), Some(foreign)) => {
            check_path(local)?;
            check_path(foreign)?;
            Some((Path::parse(local), foreign.to_owned()))
        }
        (None, None) if stages.is_some() => None,
        (None, None) => {
            return failed(
                "$lookup requires either 'pipeline' or both 'localField' and 'foreignField' to be specified",
            );
        }
        _ => {
            return failed(
                "$lookup requires both or neither of 'localField' and 'foreignField' to be specified",
            );
        }
    };
    if bound.is_some() && stages.is_none() {
        return failed("$lookup with a 'let' argument must also specify 'pipeline'");
    }
    let mut variables = Vec::new();
    for variable in bound.into_iter().flat_map(raw::elements) {
        check_variable_name(variable.name)?;
        let value = Expression::parse(variable.value(), context)?;
        variables.push((variable.name.to_owned(), value));
    }
    let stages = stages.unwrap_or_default();
    check_reads(&stages, "$lookup", 51047)?;
    let pipeline = raw::array_of(stages);
    // What is wrong with it is said at once, not with the first document.
    let names = variables
        .iter()
        .map(|(name, _)| (name.clone(), RawBson::Null));
    Pipeline::parse(&pipeline, &context.clone().with_variables(names.collect()))?;
    let lookup = Lookup {
        from: ForeignCollection::declare(context, "$lookup", from)?,
        context: context.clone(),
        fields,
        variables,
        pipeline,
    };
    Ok(join::stage(lookup, target_path))
}

impl Matcher for Lookup {
    fn stream(self: Arc<Self>, document: &RawDocument) -> Result<DocumentStream, DocumentError> {
        let mut written = raw::members(&self.pipeline).peekable();
        let mut stages = RawArrayBuf::new();
        if let Some(documents) = written.next_if(is_documents_stage) {
            // `$documents` takes the place of the collection, so the join condition follows it.
            stages.push(documents);
        }
        if let Some((local, foreign)) = &self.fields {
            stages.push(match_stage(foreign, &join_values(document, local)));
        }
        for stage in written {
            stages.push(stage);
        }
        if self.variables.is_empty() {
            return self.from.aggregate(&stages, &self.context);
        }
        let mut bound = Vec::with_capacity(self.variables.len());
        for (name, expression) in &self.variables {
            let value = expression.evaluate(document)?;
            bound.push((name.clone(), value.map(Value::into_owned)));
        }
        let context = self.context.clone().with_optional_variables(bound);
        self.from.aggregate(&stages, &context)
    }

    fn array(self: Arc<Self>, document: &RawDocument) -> Result<RawArrayBuf, DocumentError> {
        let mut found = RawArrayBuf::new();
        let mut share = self.context.resources().share();
        for row in Arc::clone(&self).stream(document)? {
            found.push(row?);
            let bytes = found.as_bytes().len();
            share.count(bytes);
            if bytes > MEMORY_BYTES_MAX {
                return Err(DocumentError::location(
                    4568,
                    format!(
                        "Total size of documents in {} matching pipeline's $lookup stage exceeds {MEMORY_BYTES_MAX} bytes",
                        self.from.name().unwrap_or("$documents")
                    ),
                ));
            }
        }
        Ok(found)
    }
}

fn is_documents_stage(stage: &RawBsonRef<'_>) -> bool {
    let stage = stage.as_document();
    stage.is_some_and(|stage| raw::field(stage, "$documents").is_some())
}

/// `{$match: {field: {$in: values}}}`. A document without local values joins as null does.
fn match_stage(field: &str, values: &[RawBsonRef<'_>]) -> RawDocumentBuf {
    let values = match values {
        [] => &[RawBsonRef::Null],
        values => values,
    };
    let mut out = DocumentWriter::with_capacity(128);
    let stage = out.begin_document("$match");
    write_any_of(&mut out, field, values);
    out.end(stage);
    out.finish()
}

#[derive(Debug)]
struct UnionWith {
    from: ForeignCollection,
    context: Context,
    pipeline: RawArrayBuf,
}

pub(super) fn parse_union_with(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    let (collection, pipeline) = match argument {
        RawBsonRef::String(name) => (Some(name.to_owned()), RawArrayBuf::new()),
        _ => {
            let mut options = Options::of("$unionWith", argument, 9)?;
            let collection = options.text("coll")?.map(str::to_owned);
            let pipeline = options.array("pipeline")?;
            options.finish(40415)?;
            if collection.is_none() && pipeline.is_none() {
                return Err(DocumentError::failed_to_parse(
                    "$unionWith stage without explicit collection must have a pipeline with $documents as first stage",
                ));
            }
            let stages = pipeline.unwrap_or_default();
            check_reads(&stages, "$unionWith", 31441)?;
            (collection, raw::array_of(stages))
        }
    };
    Pipeline::parse(&pipeline, context)?;
    Ok(Stage::Other(Box::new(UnionWith {
        from: ForeignCollection::declare(context, "$unionWith", collection)?,
        context: context.clone(),
        pipeline,
    })))
}

impl RunStage for UnionWith {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let (from, context) = (self.from.clone(), self.context.clone());
        let pipeline = self.pipeline.clone();
        // The other collection is opened when the input has ended.
        let more = std::iter::once_with(move || {
            let rows = from.aggregate(&pipeline, &context);
            rows.unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
        });
        Box::new(input.chain(more.flatten()))
    }
}
