//! `$lookup` and `$unionWith`: documents of other collections.

use std::sync::Arc;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::join::{self, Matcher};
use super::join_arguments::Arguments;
use super::join_cache::{self, Cached, JoinCache};
use super::join_index::{Correlation, JoinIndex};
use super::mentions::mentions_variable;
use super::options::Options;
use super::other_collections::{ForeignCollection, write_any_of};
use super::prepared_pipeline::{PreparedPipeline, Run};
use super::uncorrelated_start::{Plan, UncorrelatedStart};
use super::{nesting, placement, skip_limit};
use crate::aggregation::consumer::Consumer;
use crate::aggregation::pipeline::{Pipeline, STAGES_MAX};
use crate::aggregation::stage::{Inherited, Provided, RunStage, Stage, map, name_of};
use crate::context::{Context, DocumentStream, Export, check_variable_name};
use crate::expression::{Expression, Value};
use crate::field_path::check_path;
use crate::filter::Filter;
use crate::resources::MEMORY_BYTES_MAX;
use crate::wanted::{ReadPaths, Wanted};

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

/// A `$lookup` as it was written, and what the later stages make of its matches.
#[derive(Debug, Clone)]
struct Definition {
    from: ForeignCollection,
    context: Context,
    /// The options `localField` and `foreignField`.
    fields: Option<(Path, String)>,
    variables: Vec<(String, Expression)>,
    pipeline: RawArrayBuf,
    /// The part of each match that is read.
    wanted: Arc<Wanted>,
    /// A `$match` that rejects matches later, and that a planned query should include.
    restriction: Option<RawDocumentBuf>,
}

#[derive(Debug)]
struct Lookup {
    definition: Definition,
    /// The join condition found in `pipeline`; used only if `fields` is `None`.
    correlation: Option<Correlation>,
    /// The index on the foreign field of `fields` or `correlation`.
    index: Option<JoinIndex>,
    cache: JoinCache,
    start: Option<UncorrelatedStart>,
    prepared: PreparedPipeline,
}

/// The number of candidates from which planning a query with the restriction costs less than
/// fetching them all.
const RESTRICTED_CANDIDATES_MIN: usize = 32;
/// A smaller match is copied faster than it is narrowed.
const NARROWED_BYTES_MIN: usize = 96;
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
    if context.has_recent_syntax() {
        for name in ["localField", "foreignField", "let"] {
            options.without_null(name);
        }
    }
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
    // The sub-pipeline gets the parameters of an enclosing one as variables of its own, so that they
    // are part of the key of its cache.
    for name in context.parameters().iter().flat_map(|it| &it.names) {
        if variables.iter().all(|(known, _)| known != name)
            && mentions_variable(RawBsonRef::Array(&pipeline), &[name])
        {
            let value = Expression::parse(RawBsonRef::String(&format!("$${name}")), context)?;
            variables.push((name.clone(), value));
        }
    }
    let context = context.clone().with_parameters(None);
    let names = variables.iter().map(|(name, _)| name.as_str());
    // Report errors in the sub-pipeline at parse time, not on the first document.
    Pipeline::parse(&pipeline, &context.clone().with_placeholders(names))?;
    let definition = Definition {
        from: ForeignCollection::declare(&context, "$lookup", from)?,
        context,
        fields,
        variables,
        pipeline,
        wanted: Arc::new(Wanted::Whole),
        restriction: None,
    };
    Ok(join::stage(Lookup::new(definition), target_path))
}

impl Matcher for Lookup {
    fn stream(self: Arc<Self>, document: &RawDocument) -> Result<DocumentStream, DocumentError> {
        let arguments = self.definition.arguments(document)?;
        match self.cache.get(arguments.key()) {
            Cached::Hit(matches) => Ok(join_cache::replay(matches)),
            Cached::Disabled => self.search(&arguments),
            Cached::Miss => {
                let drawn = self.drawn();
                let matches = self.search(&arguments)?;
                Ok(self.recording(matches, arguments, drawn))
            }
        }
    }

    fn array(self: Arc<Self>, document: &RawDocument) -> Result<Arc<RawArrayBuf>, DocumentError> {
        let arguments = self.definition.arguments(document)?;
        if let Cached::Hit(matches) = self.cache.get(arguments.key()) {
            return Ok(matches);
        }
        let drawn = self.drawn();
        let matches = self.collect(self.search(&arguments)?)?;
        if self.drawn() == drawn {
            self.cache.offer(arguments.key(), &matches);
        }
        Ok(Arc::new(matches))
    }

    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        if let Some((local, _)) = &self.definition.fields {
            fields.add_dotted(local.as_str());
        }
        let mut variables = self.definition.variables.iter();
        variables.all(|(_, value)| value.add_needs(fields))
    }

    fn with_consumer(&self, consumer: Consumer<'_>) -> Option<Arc<dyn Matcher>> {
        let mut definition = self.definition.clone();
        match consumer {
            Consumer::Reader(wanted) => definition.wanted = Arc::new(wanted.clone()),
            Consumer::ForeignFilter(filter) if self.gains_from(filter) => {
                definition.restriction = Some(rawdoc! { "$match": filter.to_owned() });
            }
            _ => return None,
        }
        Some(Arc::new(Lookup::new(definition)))
    }
}

impl Definition {
    fn arguments(&self, document: &RawDocument) -> Result<Arc<Arguments>, DocumentError> {
        let local = self.fields.as_ref().map(|(path, _)| path);
        Arguments::of(document, local, &self.variables).map(Arc::new)
    }

    fn names(&self) -> Vec<&str> {
        self.variables
            .iter()
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// The context in which the variables are constants.
    fn context_of(&self, arguments: &Arguments) -> Context {
        let context = self.context.clone();
        if self.variables.is_empty() {
            return context;
        }
        let names = self.variables.iter().map(|(name, _)| name.clone());
        context.with_optional_variables(names.zip(arguments.owned_variables()).collect())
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

    /// Finds the matches with a query that is parsed and planned for them alone.
    fn query(&self, arguments: &Arguments) -> Result<DocumentStream, DocumentError> {
        let (stages, context) = (self.stages(&arguments.local()), self.context_of(arguments));
        let stages = followed_by(stages, self.restriction.as_deref(), &context);
        self.from.aggregate(&stages, &context)
    }

    fn parse(&self, stages: &RawArray, context: &Context) -> Result<Run, DocumentError> {
        let pipeline = Pipeline::parse(stages, context)?.optimized(Wanted::clone(&self.wanted))?;
        Ok(Box::new(move |rows| {
            nesting::bound_output(pipeline.run(rows))
        }))
    }
}

impl Lookup {
    fn new(definition: Definition) -> Lookup {
        let Definition {
            context,
            fields,
            pipeline,
            ..
        } = &definition;
        let names = definition.names();
        // If `let` binds `CURRENT`, field paths read that variable.
        let is_analyzable =
            fields.is_none() && !names.contains(&"CURRENT") && !context.binds_current();
        let correlation = Correlation::find(pipeline, &names).filter(|_| is_analyzable);
        let index = match (fields, &correlation) {
            (Some((_, foreign)), _) => Some(JoinIndex::new(foreign, pipeline.is_empty())),
            (None, Some(correlation)) => Some(JoinIndex::new(&correlation.field, false)),
            (None, None) => None,
        };
        Lookup {
            start: (is_analyzable && correlation.is_none() && !names.is_empty())
                .then(UncorrelatedStart::default),
            correlation,
            index,
            cache: JoinCache::new(context.resources()),
            prepared: PreparedPipeline::default(),
            definition,
        }
    }

    /// Whether the queries of the join should include a filter on its matches.
    fn gains_from(&self, filter: &RawDocument) -> bool {
        let Definition { from, context, .. } = &self.definition;
        let Some(index) = &self.index else {
            return true;
        };
        Filter::parse_in(filter, context).is_ok_and(|filter| {
            let bounds = filter.bounds(context.collation());
            bounds
                .paths
                .iter()
                .any(|it| from.narrows_join(index.field(), &it.path))
        })
    }

    fn search(
        self: &Arc<Self>,
        arguments: &Arc<Arguments>,
    ) -> Result<DocumentStream, DocumentError> {
        let matches = self.whole_matches(arguments)?;
        if self.definition.wanted.is_whole() {
            return Ok(matches);
        }
        let wanted = Arc::clone(&self.definition.wanted);
        Ok(map(matches, move |row| {
            let is_large = row.as_bytes().len() >= NARROWED_BYTES_MIN;
            Ok(if is_large { wanted.narrow(row) } else { row })
        }))
    }

    fn whole_matches(
        self: &Arc<Self>,
        arguments: &Arc<Arguments>,
    ) -> Result<DocumentStream, DocumentError> {
        let definition = &self.definition;
        let Definition {
            from,
            context,
            pipeline,
            ..
        } = definition;
        let restricted = || {
            let stages = followed_by(pipeline.clone(), definition.restriction.as_deref(), context);
            (
                stages,
                definition.variables.iter().map(|it| it.0.clone()).collect(),
            )
        };
        if let Some(start) = &self.start
            && let Some((rows, rest)) =
                start.rows(restricted, (plan, &definition.wanted), from, context)
        {
            let run = definition.parse(rest, &definition.context_of(arguments))?;
            return Ok(run(rows));
        }
        let Some(candidates) = self.candidates(arguments)? else {
            return definition.query(arguments);
        };
        let count = candidates.size_hint().1.unwrap_or(usize::MAX);
        if definition.restriction.is_some() && count >= RESTRICTED_CANDIDATES_MIN {
            return definition.query(arguments);
        }
        if pipeline.is_empty() {
            return Ok(candidates);
        }
        let parse = |context: &Context| definition.parse(pipeline, context);
        let written = (&**pipeline, &definition.names()[..]);
        let matches = match self
            .prepared
            .begin(written, (arguments, count), context, parse)
        {
            Some(execution) => execution.run(candidates),
            None => parse(&definition.context_of(arguments))?(candidates),
        };
        Ok(Arc::clone(self).or_query(matches, Arc::clone(arguments)))
    }

    /// The foreign documents to run the sub-pipeline on, if the join index can provide them.
    fn candidates(&self, arguments: &Arguments) -> Result<Option<DocumentStream>, DocumentError> {
        let (Some(index), definition) = (&self.index, &self.definition) else {
            return Ok(None);
        };
        let query = || {
            (
                definition.stages(&arguments.local()),
                definition.context_of(arguments),
            )
        };
        let find = |values: &[RawBsonRef<'_>]| index.matches(&definition.from, values, query);
        let Some(correlation) = &self.correlation else {
            return find(&arguments.local());
        };
        let values = correlation.values(arguments);
        values.map_or(Ok(None), |it| {
            find(&Vec::from_iter(it.iter().map(Value::as_ref)))
        })
    }

    /// Continues with the join's query if `matches` fail. Constants and index bounds keep that query
    /// from evaluating expressions on some of the candidates, so only its error counts.
    fn or_query(
        self: Arc<Self>,
        mut matches: DocumentStream,
        arguments: Arc<Arguments>,
    ) -> DocumentStream {
        let (mut returned, mut arguments) = (0, Some(arguments));
        Box::new(std::iter::from_fn(move || {
            let mut next = matches.next();
            if let Some(arguments) = arguments.take_if(|_| matches!(next, Some(Err(_)))) {
                let definition = &self.definition;
                let stages = definition.stages(&arguments.local());
                matches = match definition
                    .from
                    .aggregate(&stages, &definition.context_of(&arguments))
                {
                    Ok(rows) => skip_limit::skip(returned, rows),
                    Err(error) => return Some(Err(error)),
                };
                next = matches.next();
            }
            returned += 1;
            next
        }))
    }

    /// The number of random values drawn so far. Matches are cached only if computing them drew
    /// none, because `$rand` and `$sample`, even inside a view, are nondeterministic.
    fn drawn(&self) -> Option<u64> {
        self.definition
            .context
            .random_numbers()
            .map(|it| it.drawn())
    }

    /// Wraps `matches` to offer them to the cache once they are fully consumed.
    fn recording(
        self: Arc<Self>,
        mut matches: DocumentStream,
        arguments: Arc<Arguments>,
        drawn: Option<u64>,
    ) -> DocumentStream {
        let mut recorded = Some(RawArrayBuf::new());
        let mut share = self
            .definition
            .context
            .resources()
            .optional_share(RECORDED_BYTES_MAX);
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
                    self.cache.offer(arguments.key(), &rows);
                }
                _ => {}
            }
            next
        }))
    }

    fn collect(&self, matches: DocumentStream) -> Result<RawArrayBuf, DocumentError> {
        let mut found = RawArrayBuf::new();
        let mut share = self.definition.context.resources().share();
        for row in matches {
            found.push(row?);
            let bytes = found.as_bytes().len();
            if bytes > MEMORY_BYTES_MAX {
                return Err(DocumentError::location(
                    4568,
                    format!(
                        "Total size of documents in {} matching pipeline's $lookup stage exceeds {MEMORY_BYTES_MAX} bytes",
                        self.definition.from.name().unwrap_or("$documents")
                    ),
                ));
            }
            share.require(bytes)?;
        }
        Ok(found)
    }
}

/// Adds no filter that only a look at the indexes could justify.
fn plan(stages: &RawArray, context: &Context) -> Option<Plan> {
    let pipeline = Pipeline::parse(stages, context).ok()?;
    let pipeline = pipeline.reordered(&|_| false).ok()?;
    let specifications = pipeline.specifications(stages);
    Some((pipeline.stages, specifications))
}

/// `stages` and then `last`, unless that would exceed the limit on the length of a pipeline.
fn followed_by(
    mut stages: RawArrayBuf,
    last: Option<&RawDocument>,
    context: &Context,
) -> RawArrayBuf {
    // A view may add stages of its own.
    let has_room = || context.stages_around() + raw::members(&stages).count() < STAGES_MAX / 2;
    if let Some(last) = last.filter(|_| has_room()) {
        stages.push(last);
    }
    stages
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

#[derive(Debug, Clone)]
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

    fn wants(&self, later: Wanted) -> Wanted {
        later
    }

    fn inherited_conditions(&self) -> Inherited {
        Inherited::OnPaths
    }

    fn with_consumer(&self, consumer: Consumer<'_>) -> Option<Stage> {
        let Consumer::ForeignFilter(filter) = consumer else {
            return None;
        };
        let stage = rawdoc! { "$match": filter.to_owned() };
        let mut union = self.clone();
        union.pipeline = followed_by(union.pipeline, Some(&stage), &self.context);
        Some(Stage::Other(Box::new(union)))
    }

    fn provides(&self) -> Provided {
        // As in MongoDB, `textScore` requires a `$text` in the outer pipeline.
        Provided {
            text_score: false,
            ..self.provided
        }
    }
}
