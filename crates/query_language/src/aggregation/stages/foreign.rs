//! `$lookup` and `$unionWith`: documents of other collections.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::path::{Path, split_first};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::join::{self, Matcher};
use super::join_cache::{self, Cached, JoinCache};
use super::join_index::{Correlation, JoinIndex};
use super::options::Options;
use super::other_collections::{ForeignCollection, write_any_of};
use super::uncorrelated_start::UncorrelatedStart;
use super::{nesting, placement};
use crate::aggregation::nested_field::join_values;
use crate::aggregation::pipeline::Pipeline;
use crate::aggregation::stage::{Provided, RunStage, Stage, name_of};
use crate::context::{Context, DocumentStream, Export, check_variable_name};
use crate::expression::{Expression, Value};
use crate::field_path::check_path;
use crate::resources::MEMORY_BYTES_MAX;

/// Rejects `$out` and `$merge` in a sub-pipeline.
fn check_no_write_stages(
    stages: &[RawBsonRef<'_>],
    stage: &str,
    code: i32,
) -> Result<(), DocumentError> {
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
    /// The options `localField` and `foreignField`.
    fields: Option<(Path, String)>,
    variables: Vec<(String, Expression)>,
    pipeline: RawArrayBuf,
    /// The join condition found in `pipeline`; used only if `fields` is `None`.
    correlation: Option<Correlation>,
    /// The index on the foreign field of `fields` or `correlation`.
    index: Option<JoinIndex>,
    cache: JoinCache,
    start: Option<UncorrelatedStart>,
}

/// The values of an input document that its matches depend on.
struct Arguments<'d> {
    /// The values of the local field; null if it has none.
    local: Vec<RawBsonRef<'d>>,
    variables: Vec<Option<Value<'d>>>,
}

/// The maximum size of the matches that are collected for the cache while they stream into
/// `$unwind`.
const RECORDED_BYTES_MAX: usize = 1 << 20;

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
        return Err(placement::needs_database("$documents"));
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
    check_no_write_stages(&stages, "$lookup", 51047)?;
    let pipeline = raw::array_of(stages);
    let names: Vec<&str> = variables.iter().map(|(name, _)| name.as_str()).collect();
    // Report errors in the sub-pipeline at parse time, not on the first document.
    Pipeline::parse(
        &pipeline,
        &context.clone().with_placeholders(names.iter().copied()),
    )?;
    // If `let` binds `CURRENT`, field paths read that variable.
    let is_analyzable = fields.is_none() && !names.contains(&"CURRENT") && !context.binds_current();
    let correlation = Correlation::find(&pipeline, &names).filter(|_| is_analyzable);
    let index = match (&fields, &correlation) {
        (Some((_, foreign)), _) => Some(JoinIndex::new(foreign, pipeline.is_empty())),
        (None, Some(correlation)) => Some(JoinIndex::new(&correlation.field, false)),
        (None, None) => None,
    };
    let lookup = Lookup {
        start: UncorrelatedStart::of(&pipeline, &names).filter(|_| is_analyzable),
        correlation,
        index,
        cache: JoinCache::new(context.resources()),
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
        let arguments = self.arguments(document)?;
        let key = arguments.key();
        match self.cache.get(key.as_bytes()) {
            Cached::Hit(matches) => Ok(join_cache::replay(matches)),
            Cached::Disabled => self.search(arguments),
            Cached::Miss => {
                let drawn = self.drawn();
                let matches = self.search(arguments)?;
                Ok(self.recording(matches, key, drawn))
            }
        }
    }

    fn array(self: Arc<Self>, document: &RawDocument) -> Result<Arc<RawArrayBuf>, DocumentError> {
        let arguments = self.arguments(document)?;
        let key = arguments.key();
        if let Cached::Hit(matches) = self.cache.get(key.as_bytes()) {
            return Ok(matches);
        }
        let drawn = self.drawn();
        let matches = self.collect(self.search(arguments)?)?;
        if self.drawn() == drawn {
            self.cache.offer(key.as_bytes(), &matches);
        }
        Ok(Arc::new(matches))
    }

    fn add_needs(&self, fields: &mut BTreeSet<String>) -> bool {
        if let Some((local, _)) = &self.fields {
            fields.insert(split_first(local.as_str()).0.to_owned());
        }
        let mut variables = self.variables.iter();
        variables.all(|(_, value)| value.add_needs(fields))
    }
}

impl Arguments<'_> {
    /// The cache key. Arguments share a key only if they are identical, not merely equal.
    fn key(&self) -> RawDocumentBuf {
        let mut key = DocumentWriter::with_capacity(64);
        for value in &self.local {
            key.append("", *value);
        }
        for value in &self.variables {
            match value {
                Some(value) => key.append("v", value.as_ref()),
                None => key.append("m", RawBsonRef::Null),
            }
        }
        key.finish()
    }
}

impl Lookup {
    fn arguments<'d>(&'d self, document: &'d RawDocument) -> Result<Arguments<'d>, DocumentError> {
        let mut local = Vec::new();
        if let Some((path, _)) = &self.fields {
            local = join_values(document, path);
            if local.is_empty() {
                local.push(RawBsonRef::Null);
            }
        }
        let variables = self.variables.iter().map(|(_, it)| it.evaluate(document));
        let variables = variables.collect::<Result<_, _>>()?;
        Ok(Arguments { local, variables })
    }

    fn search(&self, arguments: Arguments<'_>) -> Result<DocumentStream, DocumentError> {
        let Arguments { local, variables } = arguments;
        if variables.is_empty() {
            return self.search_in(&local, &self.context);
        }
        let names = self.variables.iter().map(|(name, _)| name.clone());
        let values = variables.into_iter().map(|it| it.map(Value::into_owned));
        let bound = names.zip(values).collect();
        self.search_in(&local, &self.context.clone().with_optional_variables(bound))
    }

    fn search_in(
        &self,
        local: &[RawBsonRef<'_>],
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        if let Some(start) = &self.start
            && let Some(rows) = start.rows(&self.from, &self.context)?
        {
            return run_on(rows, &start.rest, context);
        }
        match self.candidates(local, context)? {
            None => self.from.aggregate(&self.stages(local), context),
            Some(matches) if self.pipeline.is_empty() => Ok(matches),
            Some(candidates) => run_on(candidates, &self.pipeline, context),
        }
    }

    /// The foreign documents to run the sub-pipeline on, if the join index can provide them.
    fn candidates(
        &self,
        local: &[RawBsonRef<'_>],
        context: &Context,
    ) -> Result<Option<DocumentStream>, DocumentError> {
        let Some(index) = &self.index else {
            return Ok(None);
        };
        let find = |values: &[RawBsonRef<'_>]| {
            index.matches(&self.from, values, || self.stages(local), context)
        };
        let Some(correlation) = &self.correlation else {
            return find(local);
        };
        let operand = correlation.operand(context)?;
        correlation
            .values(&operand)
            .map_or(Ok(None), |it| find(&it))
    }

    /// The pipeline to run on the foreign collection for an input document with these local values.
    fn stages(&self, local: &[RawBsonRef<'_>]) -> RawArrayBuf {
        let mut written = raw::members(&self.pipeline).peekable();
        let mut stages = RawArrayBuf::new();
        if let Some(source) = written.next_if(is_source_stage) {
            // A source stage replaces the collection scan, so it must precede the join's `$match`.
            stages.push(source);
        }
        if let Some((_, foreign)) = &self.fields {
            stages.push(match_stage(foreign, local));
        }
        for stage in written {
            stages.push(stage);
        }
        stages
    }

    /// The number of random values drawn so far. Matches are cached only if computing them drew
    /// none, because `$rand` and `$sample`, even inside a view, are nondeterministic.
    fn drawn(&self) -> Option<u64> {
        self.context.random_numbers().map(|numbers| numbers.drawn())
    }

    /// Wraps `matches` to offer them to the cache once they are fully consumed.
    fn recording(
        self: Arc<Self>,
        mut matches: DocumentStream,
        key: RawDocumentBuf,
        drawn: Option<u64>,
    ) -> DocumentStream {
        let mut recorded = Some(RawArrayBuf::new());
        let mut share = self.context.resources().optional_share(RECORDED_BYTES_MAX);
        Box::new(std::iter::from_fn(move || {
            let next = matches.next();
            match (&next, recorded.take()) {
                (Some(Ok(row)), Some(mut rows)) => {
                    if share.hold(rows.as_bytes().len() + row.as_bytes().len()) {
                        rows.push(RawBsonRef::Document(row));
                        recorded = Some(rows);
                    } else {
                        share.hold(0);
                    }
                }
                (None, Some(rows)) if self.drawn() == drawn => {
                    self.cache.offer(key.as_bytes(), &rows);
                }
                _ => {}
            }
            next
        }))
    }

    fn collect(&self, matches: DocumentStream) -> Result<RawArrayBuf, DocumentError> {
        let mut found = RawArrayBuf::new();
        let mut share = self.context.resources().share();
        for row in matches {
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
            share.require(bytes)?;
        }
        Ok(found)
    }
}

fn run_on(
    rows: DocumentStream,
    stages: &RawArrayBuf,
    context: &Context,
) -> Result<DocumentStream, DocumentError> {
    Ok(nesting::bound_output(
        Pipeline::parse(stages, context)?.reordered()?.run(rows),
    ))
}

fn is_source_stage(stage: &RawBsonRef<'_>) -> bool {
    let name = stage.as_document().map(name_of);
    name.is_some_and(|name| name == "$documents" || placement::is_ranked_source(name))
}

/// `{$match: {field: {$in: values}}}`.
fn match_stage(field: &str, values: &[RawBsonRef<'_>]) -> RawDocumentBuf {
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
    provided: Provided,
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
            check_no_write_stages(&stages, "$unionWith", 31441)?;
            (collection, raw::array_of(stages))
        }
    };
    if let (None, Some(source)) = (&collection, placement::ranked_source(&pipeline)) {
        let message =
            format!("$unionWith requires 'coll' for a pipeline that begins with {source}");
        return Err(DocumentError::failed_to_parse(message));
    }
    let mut context = context.clone();
    if context.metadata().is_carried {
        context = context.exporting(Export::Plain);
    }
    let provided = Pipeline::parse(&pipeline, &context)?.provided;
    Ok(Stage::Other(Box::new(UnionWith {
        from: ForeignCollection::declare(&context, "$unionWith", collection)?,
        context,
        pipeline,
        provided,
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

    fn provides(&self) -> Provided {
        // As in MongoDB, `textScore` requires a `$text` in the outer pipeline.
        Provided {
            text_score: false,
            ..self.provided
        }
    }
}
