//! `$lookup` and `$unionWith`: documents of other collections.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::options::Options;
use super::other_collections::{ForeignCollection, write_any_of};
use crate::aggregation::pipeline::Pipeline;
use crate::aggregation::stage::{RunStage, Stage, map};
use crate::assignments::Assignments;
use crate::context::{Context, DocumentStream, check_variable_name};
use crate::expression::{self, Expression, Value, follow};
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
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    from: ForeignCollection,
    context: Context,
    /// Local path and foreign field.
    fields: Option<(Vec<String>, String)>,
    variables: Vec<(String, Expression)>,
    pipeline: RawArrayBuf,
    target: Assignments<()>,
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
            Some((
                local.split('.').map(str::to_owned).collect(),
                foreign.to_owned(),
            ))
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
    let mut target = Assignments::new();
    target.insert(target_path, ())?;
    Ok(Stage::Other(Box::new(Lookup {
        inner: Arc::new(Inner {
            from: ForeignCollection::declare(context, "$lookup", from)?,
            context: context.clone(),
            fields,
            variables,
            pipeline,
            target,
        }),
    })))
}

impl RunStage for Lookup {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let inner = Arc::clone(&self.inner);
        map(input, move |document| inner.joined(&document))
    }

    fn origin(&self, path: &str) -> Option<String> {
        self.inner.target.spares(path).then(|| path.to_owned())
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}

impl Inner {
    fn joined(&self, document: &RawDocument) -> Result<RawDocumentBuf, DocumentError> {
        let mut stages = RawArrayBuf::new();
        if let Some((local, foreign)) = &self.fields {
            let value = follow(RawBsonRef::Document(document), local);
            let value = value.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
            stages.push(match_stage(foreign, value));
        }
        for stage in raw::members(&self.pipeline) {
            stages.push(stage);
        }
        let mut bound = Vec::with_capacity(self.variables.len());
        for (name, expression) in &self.variables {
            let value = expression.evaluate(document)?;
            // A missing value has no constant; null is the nearest.
            bound.push((name.clone(), value.map_or(RawBson::Null, Value::into_owned)));
        }
        let context = match bound.is_empty() {
            true => self.context.clone(),
            false => self.context.clone().with_variables(bound),
        };
        let mut found = RawArrayBuf::new();
        for row in self.from.aggregate(&stages, &context)? {
            found.push(row?);
            let bytes = found.as_bytes().len();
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
        let found = RawBson::Array(found);
        let bytes = document.as_bytes().len() + expression::bytes_of(found.as_raw_bson_ref());
        let mut out = DocumentWriter::with_capacity(bytes + 64);
        let mut value = |_: &()| Ok(Some(Value::Borrowed(found.as_raw_bson_ref())));
        self.target.write(document, &mut value, &mut out)?;
        Ok(out.finish())
    }
}

/// `{$match: {field: {$in: […]}}}` for what equals the value, or a member of it when it is an
/// array.
pub(super) fn match_stage(field: &str, value: RawBsonRef<'_>) -> RawDocumentBuf {
    let single = [value];
    let members: Vec<RawBsonRef<'_>> = match value {
        RawBsonRef::Array(array) => raw::members(array).collect(),
        _ => single.to_vec(),
    };
    let mut out = DocumentWriter::with_capacity(128);
    let stage = out.begin_document("$match");
    write_any_of(&mut out, field, &members);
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
