//! `$lookup`: joins the documents of another collection.

use std::sync::Arc;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::join::{self, Matcher};
use super::join_arguments::Arguments;
use super::join_cache::{Cached, JoinCache, Replay};
use super::join_index::{Correlation, JoinIndex};
use super::options::Options;
use super::other_collections::{ForeignCollection, write_any_of};
use super::prepared_pipeline::{PreparedPipeline, Run};
use super::sub_pipeline::SubPipeline;
use super::uncorrelated_start::UncorrelatedStart;
use super::{nesting, placement, skip_limit};
use crate::aggregation::consumer::Consumer;
use crate::aggregation::optimizer;
use crate::aggregation::optimizer::hoisting::{Division, Parameterized};
use crate::aggregation::pipeline::Pipeline;
use crate::aggregation::stage::{Stage, map};
use crate::aggregation::step::Step;
use crate::context::{Context, DocumentStream, Parameters, check_variable_name};
use crate::expression::{Expression, Value};
use crate::field_path::check_path;
use crate::filter::Filter;
use crate::resources::MEMORY_BYTES_MAX;
use crate::wanted::{ReadPaths, Wanted};

/// A `$lookup` as it was written, and what the later stages make of its matches.
#[derive(Debug, Clone)]
struct Definition {
    from: ForeignCollection,
    context: Context,
    /// The options `localField` and `foreignField`.
    fields: Option<(Path, String)>,
    variables: Vec<(String, Expression)>,
    pipeline: SubPipeline,
    /// The join condition found in `pipeline`, if `fields` is `None`.
    correlation: Option<Correlation>,
    /// The part of each match that is read.
    wanted: Arc<Wanted>,
    /// `pipeline` with a filter that rejects matches later, and that a planned query should
    /// include.
    restricted: Option<SubPipeline>,
}

#[derive(Debug)]
struct Lookup {
    definition: Definition,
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

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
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
    let stages = options.raw_array("pipeline")?;
    options.finish(9)?;
    let Some(target_path) = target_path else {
        return failed("must specify 'as' field for a $lookup");
    };
    check_path(target_path)?;
    let begins_with_documents = stages.and_then(|stages| raw::members(stages).next()).is_some_and(|s| {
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
    let no_stages = RawArrayBuf::new();
    let stages = stages.unwrap_or(&no_stages);
    placement::check_no_write_stages(stages, "$lookup", 51047)?;
    let steps = check_pipeline(stages, &variables, context)?;
    let pipeline = SubPipeline::new(&steps);
    capture_variables(&pipeline, &mut variables, context)?;
    let context = context.clone().with_parameters(None);
    let mut definition = Definition {
        from: ForeignCollection::declare(&context, "$lookup", from)?,
        context,
        fields,
        variables,
        pipeline,
        correlation: None,
        wanted: Arc::new(Wanted::Whole),
        restricted: None,
    };
    if definition.is_analyzable() {
        definition.correlation = correlation(&steps, &definition.names(), &definition.context);
    }
    Ok(join::stage(Lookup::new(definition), target_path))
}

/// Parses the sub-pipeline without the values of its variables, to learn what each stage uses, and
/// to report its errors before the first document.
fn check_pipeline(
    text: &RawArray,
    variables: &[(String, Expression)],
    context: &Context,
) -> Result<Vec<Step>, DocumentError> {
    let enclosing = context.parameters().into_iter().flat_map(|it| &it.names);
    let names = enclosing.chain(variables.iter().map(|(name, _)| name));
    let checking = context.clone().with_parameters(None).recording_uses();
    let checking = checking.with_placeholders(names.map(String::as_str));
    Ok(Pipeline::parse(text, &checking)?.stages)
}

/// Handles the variables that `pipeline` takes from outside the `$lookup`. A parameter of an
/// enclosing pipeline becomes one of `variables`, so that it is part of the key of the cache.
fn capture_variables(
    pipeline: &SubPipeline,
    variables: &mut Vec<(String, Expression)>,
    context: &Context,
) -> Result<(), DocumentError> {
    let mut uses = pipeline.uses();
    for (name, _) in &*variables {
        uses.variables.remove(name);
    }
    for name in context.parameters().iter().flat_map(|it| &it.names) {
        if uses.has_any(&[name]) && variables.iter().all(|(known, _)| known != name) {
            let value = Expression::parse(RawBsonRef::String(&format!("$${name}")), context)?;
            variables.push((name.clone(), value));
        }
    }
    // The sub-pipeline has its own metadata, and decides for itself whether it needs constants.
    context.note_use(|outer| {
        outer.variables.append(&mut uses.variables);
        outer.is_incomplete |= uses.is_incomplete;
    });
    Ok(())
}

impl Matcher for Lookup {
    fn stream(self: Arc<Self>, document: &RawDocument) -> Result<DocumentStream, DocumentError> {
        let arguments = self.definition.arguments(document)?;
        match self.cache.get(arguments.key()) {
            Cached::Hit(matches) => Ok(Box::new(Replay::new(matches))),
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
                definition.restricted =
                    Some(definition.pipeline.filtered(filter, &definition.context)?);
            }
            _ => return None,
        }
        Some(Arc::new(Lookup::new(definition)))
    }

    fn filtered_pipeline(&self) -> Option<RawArrayBuf> {
        Some(self.definition.restricted.as_ref()?.text().to_owned())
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

    /// Whether the join can be found in the sub-pipeline. If `let` binds `CURRENT`, field paths
    /// read that variable.
    fn is_analyzable(&self) -> bool {
        self.fields.is_none() && !self.names().contains(&"CURRENT") && !self.context.binds_current()
    }

    /// `pipeline` for an input document with these local values.
    fn stages(&self, pipeline: &SubPipeline, local: &[RawBsonRef<'_>]) -> RawArrayBuf {
        match &self.fields {
            Some((_, foreign)) => pipeline.starting_with(&match_stage(foreign, local)),
            None => pipeline.text().to_owned(),
        }
    }

    /// The sub-pipeline for a planned query.
    fn planned(&self) -> &SubPipeline {
        self.restricted.as_ref().unwrap_or(&self.pipeline)
    }

    /// Finds the matches with a query that is parsed and planned for them alone.
    fn query(&self, arguments: &Arguments) -> Result<DocumentStream, DocumentError> {
        let stages = self.stages(self.planned(), &arguments.local());
        self.from.aggregate(&stages, &self.context_of(arguments))
    }

    fn parse(&self, stages: &RawArray, context: &Context) -> Result<Run, DocumentError> {
        let pipeline = Pipeline::parse(stages, context)?.optimized(Wanted::clone(&self.wanted));
        Ok(Box::new(move |rows| {
            nesting::bound_output(pipeline.run(rows))
        }))
    }

    /// Like `parse`, for stages of whose rows nothing is read.
    fn parse_selection(&self, stages: &RawArray, arguments: &Arguments) -> Option<Run> {
        let pipeline = Pipeline::parse(stages, &self.context_of(arguments)).ok()?;
        let pipeline = pipeline.optimized(Wanted::shape());
        Some(Box::new(move |rows| pipeline.run(rows)))
    }
}

impl Lookup {
    fn new(definition: Definition) -> Lookup {
        let index = match (&definition.fields, &definition.correlation) {
            (Some((_, foreign)), _) => {
                Some(JoinIndex::new(foreign, definition.pipeline.is_empty()))
            }
            (None, Some(correlation)) => Some(JoinIndex::new(correlation.field(), false)),
            (None, None) => None,
        };
        let may_have_start =
            definition.is_analyzable() && index.is_none() && !definition.variables.is_empty();
        Lookup {
            start: may_have_start.then(UncorrelatedStart::default),
            index,
            cache: JoinCache::new(definition.context.resources()),
            prepared: PreparedPipeline::default(),
            definition,
        }
    }

    /// Whether the queries of the join should include a filter on its matches.
    fn gains_from(&self, filter: &Filter) -> bool {
        let Definition { from, context, .. } = &self.definition;
        self.index.as_ref().is_none_or(|index| {
            let paths = filter.bounds(context.collation()).paths;
            paths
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
        if let Some(start) = &self.start
            && let Some(started) = start.rows(
                || {
                    divide(
                        definition.planned(),
                        &definition.names(),
                        &definition.wanted,
                        context,
                    )
                },
                from,
                context,
                |stages| definition.parse_selection(stages, arguments),
            )
        {
            let run = definition.parse(&started.rest, &definition.context_of(arguments))?;
            return Ok(match started.is_complete {
                true => run(started.rows),
                false => Arc::clone(self).or_query(run(started.rows), Arc::clone(arguments)),
            });
        }
        let Some(candidates) = self.candidates(arguments)? else {
            return definition.query(arguments);
        };
        let count = candidates.size_hint().1.unwrap_or(usize::MAX);
        if definition.restricted.is_some() && count >= RESTRICTED_CANDIDATES_MIN {
            return definition.query(arguments);
        }
        if pipeline.is_empty() {
            return Ok(candidates);
        }
        let parse = |context: &Context| definition.parse(pipeline.text(), context);
        let written = (pipeline, &definition.names()[..]);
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
                definition.stages(&definition.pipeline, &arguments.local()),
                definition.context_of(arguments),
            )
        };
        let find = |values: &[RawBsonRef<'_>]| index.matches(&definition.from, values, query);
        let Some(correlation) = &definition.correlation else {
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
                let stages = definition.stages(&definition.pipeline, &arguments.local());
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

/// The first join condition in the leading filters of `steps`, whose variables are `names`.
fn correlation(steps: &[Step], names: &[&str], context: &Context) -> Option<Correlation> {
    let filters = steps.iter().map_while(|it| it.as_match().zip(it.source()));
    let mut correlated = filters.filter(|(_, source)| source.uses.has_any(names));
    correlated.find_map(|(filter, _)| {
        // The variables were null in `filter`.
        let context = with_parameters(context, names);
        Correlation::find(&Filter::parse_in(filter.document(), &context).ok()?)
    })
}

/// See [`Parameterized::divide`].
fn divide(
    pipeline: &SubPipeline,
    variables: &[&str],
    wanted: &Wanted,
    context: &Context,
) -> Option<Division> {
    let (parsable, unparsed) = pipeline.split_parsable(variables);
    let context = with_parameters(context, variables);
    let parsed = Pipeline::parse(&parsable, &context).ok()?;
    // No filter is added that only a look at the indexes could justify.
    let steps = optimizer::rewritten(parsed.stages, &parsed.context, &|_| false);
    let plan = Parameterized {
        steps,
        unparsed,
        variables,
        context,
        is_random: pipeline.uses().is_random,
    };
    plan.divide(wanted)
}

/// The context in which the variables `names` are parameters, for a plan that is only analyzed.
fn with_parameters(context: &Context, names: &[&str]) -> Context {
    let parameters = Parameters::new(names.iter().map(|&it| it.to_owned()).collect());
    let context = context.clone().recording_uses();
    context.with_parameters(Some(Arc::new(parameters)))
}

/// `{$match: {field: {$in: values}}}`.
fn match_stage(field: &str, values: &[RawBsonRef<'_>]) -> RawDocumentBuf {
    let mut out = DocumentWriter::with_capacity(128);
    let stage = out.begin_document("$match");
    write_any_of(&mut out, field, values);
    out.end(stage);
    out.finish()
}
