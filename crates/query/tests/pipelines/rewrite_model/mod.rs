//! Property: an optimized pipeline returns the same rows as running its stages one at a time, as
//! written ([`reference`]). This holds whatever the optimizer moves, fuses, prunes, caches or reads
//! from an index, and also if the first stages are defined as a view.
//!
//! `REWRITE_SEED` is the first seed and `REWRITE_CASES` the number of seeds. Each seed makes one
//! database and about 20 pipelines.

mod grammar;
mod reference;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{Bson, Document, RawDocumentBuf, doc};
use document::Collation;
use query::{
    CountRequest, DistinctRequest, FindRequest, Hint, Interrupt, QueryError, ScanDirection,
};
use query_language::Context;
use query_language::aggregation::Pipeline;
use splitmix::Random;
use state_machine::Namespace;
use writes::{InsertRequest, WriteOptions, WritePlanner};

use self::reference::{Foreign, Rows};
use super::{Meter, case_insensitive, create, database, layout, measure, numbered};
use crate::support::{Database, namespace, pipeline, raw, rows};

const CASES_DEFAULT: u64 = 100;
/// The number of fully random pipelines for each seed.
const PIPELINES: usize = 16;
/// The number of expressions that each seed inserts into the pipelines of [`templates`].
const EXPRESSIONS: usize = 3;

/// The database of one seed, and the same data for the reference.
struct Case {
    database: Database,
    /// The `collation` option of all collections and views; empty for the default collation.
    collation: Document,
    is_clustered: bool,
    indexes: Vec<Document>,
    input: Rows,
    foreign: Foreign,
    context: Context,
    meter: Arc<Meter>,
    views: usize,
}

/// How a pipeline is submitted to the query layer.
#[derive(Debug, Clone, Copy)]
enum Route {
    Direct,
    /// This many leading stages are defined as a view, and the rest run on that view.
    View(usize),
    /// All stages but a final `$match` are defined as a view, which is then queried with `find`,
    /// `count` and `distinct`.
    Commands,
}

fn named(name: &str) -> Namespace {
    Namespace::new(&namespace().database, name)
}

fn documents(random: &mut Random) -> Vec<Document> {
    // Without arrays, indexes can cover queries and provide more orders.
    let template = ["<stored>", "<stored>", "<flat>"][random.index(3)];
    let count = random.between(2, 9);
    let is_padded = random.chance(1, 2);
    let mut document = |_| {
        let fields = grammar::document(template, random);
        if is_padded {
            padded(fields, 4_200, random)
        } else {
            fields
        }
    };
    numbered(&Vec::from_iter((0..count).map(&mut document))).collect()
}

/// Adds fields that no stage names, some with the name of a placeholder, because only large rows
/// are narrowed or have fields set aside.
fn padded(fields: Document, bytes: usize, random: &mut Random) -> Document {
    let mut fields = Vec::from_iter(fields);
    for (_, value) in &mut fields {
        let members = match value {
            Bson::Array(members) => &mut members[..],
            single => std::slice::from_mut(single),
        };
        for embedded in members.iter_mut().filter_map(Bson::as_document_mut) {
            *embedded = padded(std::mem::take(embedded), bytes / 4, random);
        }
    }
    for (name, value) in [
        ("pad", Bson::from("p".repeat(bytes))),
        (".", Bson::Int64(7)),
    ] {
        if random.chance(2, 3) {
            fields.insert(random.index(fields.len() + 1), (name.to_owned(), value));
        }
    }
    Document::from_iter(fields)
}

impl Case {
    fn new(random: &mut Random) -> Case {
        let (stored, others) = (documents(random), documents(random));
        let has_indexes = random.chance(1, 2);
        // Ignore case only without indexes. Otherwise the plan would decide which of two equal
        // strings becomes a group's `_id`.
        let ignores_case = !has_indexes && random.chance(1, 4);
        let (mut collation, mut context) = (doc! {}, Context::at(0, 1).with_strict_syntax(true));
        if ignores_case {
            collation.insert("collation", case_insensitive());
            context = context.with_collation(Collation::parse(&raw(&case_insensitive())).unwrap());
        }
        let is_clustered = !ignores_case && random.chance(1, 4);
        let mut options = layout(is_clustered);
        options.extend(collation.clone());
        let mut database = database(&options, stored.clone());
        let mut indexes = Vec::new();
        for number in 0..if has_indexes { 4 } else { 0 } {
            let mut index = grammar::document("<index>", random);
            index.insert("name", format!("index{number}"));
            // Skip an index that cannot be created, for example because of parallel arrays.
            indexes.extend(database.create_index(raw(&index)).ok().map(|()| index));
        }
        let foreign = Foreign {
            documents: others.iter().map(raw).collect(),
            view: grammar::stages("[<reshape>]", random),
        };
        create(&mut database, "others", &options);
        let documents = foreign.documents.clone();
        let insert = WritePlanner::insert(
            WriteOptions::new(named("others")),
            InsertRequest { documents },
        );
        database.write(insert).unwrap();
        let mut case = Case {
            database,
            collation,
            is_clustered,
            indexes,
            input: Rows {
                documents: stored.iter().map(raw).collect(),
                is_ordered: !has_indexes,
            },
            context: foreign.lend_to(context),
            foreign,
            meter: Arc::default(),
            views: 0,
        };
        case.create_view("others_view", "others", &case.foreign.view.clone());
        case
    }

    fn create_view(&mut self, name: &str, on: &str, stages: &[Document]) {
        let mut options = doc! { "viewOn": on, "pipeline": stages };
        options.extend(self.collation.clone());
        create(&mut self.database, name, &options);
    }

    /// Creates a view with `stages`. The first half of the stages goes into an underlying view.
    fn view(&mut self, stages: &[Document]) -> Namespace {
        let mut on = namespace().collection;
        for part in stages.chunks(stages.len().div_ceil(2).max(1)) {
            self.views += 1;
            let name = format!("view{}", self.views);
            self.create_view(&name, &on, part);
            on = name;
        }
        named(&on)
    }

    /// A hint that forces a collection scan, if the reference relies on the order of the input.
    fn hint(&self) -> Option<Hint> {
        let natural = Hint::Natural(ScanDirection::Forward);
        self.input.is_ordered.then_some(natural)
    }

    /// Compares the pipeline's result with the reference's. Returns the number of rows if they
    /// agree, `None` if the result is not defined, and a description of the difference as the
    /// error.
    fn check(&mut self, stages: &[Document], route: Route) -> Result<Option<usize>, String> {
        // Skip invalid pipelines here: the reference misses the error in a join that gets no input.
        if Pipeline::parse(&pipeline(stages).pipeline, &self.context).is_err() {
            return Ok(None);
        }
        let outcome = self.compare(stages, route, self.input.clone());
        if outcome.is_err() {
            // As in MongoDB, a covered plan returns the fields in the order of its index.
            for index in self.indexes.clone() {
                let input = self.in_order_of(index.get_document("key").unwrap());
                if let covered @ Ok(Some(_)) = self.compare(stages, route, input) {
                    return covered;
                }
            }
        }
        outcome
    }

    /// The input as a plan covered by the index `key` reads it: only the indexed fields, in index
    /// order.
    fn in_order_of(&self, key: &Document) -> Rows {
        let reorder = |stored: &RawDocumentBuf| {
            let stored = Document::try_from(stored.clone()).unwrap();
            let id = self.is_clustered.then_some("_id");
            let names = id.into_iter().chain(key.keys().map(String::as_str));
            let fields = names.filter_map(|it| Some((it.to_owned(), stored.get(it)?.clone())));
            raw(&fields.collect())
        };
        Rows {
            documents: self.input.documents.iter().map(reorder).collect(),
            is_ordered: false,
        }
    }

    fn compare(
        &mut self,
        stages: &[Document],
        route: Route,
        input: Rows,
    ) -> Result<Option<usize>, String> {
        let Some(expected) = reference::run(stages, input, &self.context) else {
            return Ok(None);
        };
        let last = stages.split_last();
        let last = last.and_then(|(last, view)| Some((view, last.get_document("$match").ok()?)));
        let found = match (route, last) {
            (Route::Commands, Some((view, filter))) => self.commands(view, filter, &expected)?,
            (Route::View(length), _) => self.aggregate(stages, length.min(stages.len())),
            _ => self.aggregate(stages, 0),
        };
        let found = found.map_err(|error| format!("it fails: {error}"))?;
        let found: Vec<_> = found.iter().map(raw).collect();
        if found == expected.documents {
            return Ok(Some(found.len()));
        }
        let [found, wanted] =
            [&found, &expected.documents].map(|it| self.shown(it, expected.is_ordered));
        if found != wanted {
            return Err(format!("found    {found:#?}\nexpected {wanted:#?}"));
        }
        Ok(Some(found.len()))
    }

    fn aggregate(
        &mut self,
        stages: &[Document],
        in_view: usize,
    ) -> Result<Vec<Document>, QueryError> {
        let mut request = super::from_client(&stages[in_view..]);
        request.namespace = self.view(&stages[..in_view]);
        request.hint = self.hint();
        request.interrupt = Interrupt::of(Arc::clone(&self.meter));
        rows(query::aggregate(
            &self.database.reader().snapshot(),
            request,
        ))
    }

    /// Checks `count` and `distinct`, and returns the result of `find`.
    fn commands(
        &mut self,
        view: &[Document],
        filter: &Document,
        expected: &Rows,
    ) -> Result<Result<Vec<Document>, QueryError>, String> {
        let find = FindRequest {
            hint: self.hint(),
            context: Context::at(0, 1),
            ..FindRequest::new(self.view(view), raw(filter))
        };
        let state = self.database.reader().snapshot();
        let count = CountRequest {
            namespace: find.namespace.clone(),
            filter: raw(filter),
            skip: 0,
            limit: None,
            hint: self.hint(),
            context: find.context.clone(),
            interrupt: Interrupt::never(),
        };
        let count = query::count(&state, count).ok();
        if count != Some(expected.documents.len() as u64) {
            return Err(format!(
                "count is {count:?} for {:#?}",
                self.shown(&expected.documents, true)
            ));
        }
        let distinct = DistinctRequest {
            namespace: find.namespace.clone(),
            key: "a".to_owned(),
            filter: raw(filter),
            hint: self.hint(),
            context: find.context.clone(),
            interrupt: Interrupt::never(),
        };
        let all = expected.documents.iter().map(|it| Ok(it.clone().into()));
        let [found, wanted] = [
            query::distinct(&state, distinct),
            query::distinct_of(all, "a", &self.context),
        ]
        .map(|values| values.ok().map(|it| it.into_iter().count()));
        if found != wanted {
            return Err(format!("distinct finds {found:?} values, not {wanted:?}"));
        }
        Ok(rows(query::find(&state, find)))
    }

    /// Formats the rows for comparison, normalizing the row order and the number types where
    /// correct executions may differ in them.
    fn shown(&self, rows: &[RawDocumentBuf], is_ordered: bool) -> Vec<String> {
        let show = |row: &RawDocumentBuf| {
            let mut row = Bson::from(Document::try_from(row.clone()).unwrap());
            if !is_ordered || !self.input.is_ordered {
                numbers_to_doubles(&mut row);
            }
            let text = row.into_relaxed_extjson().to_string();
            text.replace('"', "").replace(&"p".repeat(50), "P")
        };
        let mut rows: Vec<String> = rows.iter().map(show).collect();
        if !is_ordered {
            rows.sort();
        }
        rows
    }

    /// Shrinks a failing pipeline by removing the stages that the mismatch does not need, then
    /// panics.
    fn report(&mut self, seed: u64, mut stages: Vec<Document>, route: Route) -> ! {
        for position in (0..stages.len()).rev() {
            let mut fewer = stages.clone();
            fewer.remove(position);
            if self.check(&fewer, route).is_err() {
                stages = fewer;
            }
        }
        panic!(
            "REWRITE_SEED={seed} REWRITE_CASES=1\n{}\n{route:?}, indexes {}, {}\nthings {:#?}\n\
             others {:#?}\nothers_view {}\n{}",
            Bson::from(stages.clone()),
            Bson::from(self.indexes.clone()),
            self.collation.clone(),
            self.shown(&self.input.documents, true),
            self.shown(&self.foreign.documents, true),
            Bson::from(self.foreign.view.clone()),
            self.check(&stages, route).unwrap_err(),
        );
    }
}

/// Converts all integers to doubles, because the input order decides which of two equal numbers
/// becomes a group's `_id`.
fn numbers_to_doubles(value: &mut Bson) {
    match value {
        Bson::Int32(number) => *value = f64::from(*number).into(),
        Bson::Int64(number) => *value = (*number as f64).into(),
        Bson::Array(members) => members.iter_mut().for_each(numbers_to_doubles),
        Bson::Document(fields) => fields.iter_mut().for_each(|it| numbers_to_doubles(it.1)),
        _ => {}
    }
}

/// The pipeline templates of a seed. Consecutive seeds cycle through all expressions that build
/// documents. Each expression is placed once before a filter that the optimizer could move, and
/// once in a stage whose input it could prune.
fn templates(seed: u64) -> Vec<String> {
    let objects = grammar::alternatives("object")
        .into_iter()
        .map(str::to_owned);
    let arrays = grammar::alternatives("objects").into_iter();
    let firsts = arrays.map(|it| format!(r#"{{"$first": [{it}]}}"#));
    let all: Vec<String> = objects.chain(firsts).collect();
    let start = (seed % all.len() as u64) as usize * EXPRESSIONS;
    let mut templates = vec!["<pipeline>".to_owned(); PIPELINES];
    for object in all.iter().cycle().skip(start).take(EXPRESSIONS) {
        templates.push(format!(r#"[{{"$replaceWith": {object}}}, <probe>]"#));
        templates.push(format!(r#"[{{"$replaceWith": {{"a": {object}}}}}]"#));
    }
    templates
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn an_optimized_pipeline_equals_running_its_stages_one_at_a_time() {
    let asked = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, cases): (u64, u64) = (
        asked("REWRITE_SEED", 0),
        asked("REWRITE_CASES", CASES_DEFAULT),
    );
    let (mut total, mut with_rows, mut plans) = (0, 0, BTreeSet::new());
    for seed in (0..cases).map(|number| first.wrapping_add(number)) {
        let random = &mut Random::new(seed);
        let mut case = Case::new(random);
        for template in templates(seed) {
            let stages = grammar::stages(&template, random);
            total += 1;
            let route = match random.below(8) {
                0 => Route::View(1 + random.index(stages.len())),
                1 => Route::Commands,
                _ => Route::Direct,
            };
            match case.check(&stages, route) {
                Ok(rows) => with_rows += u64::from(rows > Some(0)),
                Err(_) => case.report(seed, stages, route),
            }
        }
        let work = case.meter.0.lock().unwrap();
        let kinds = work.plans.iter().filter_map(|it| it.split(' ').next());
        plans.extend(kinds.map(str::to_owned));
    }
    println!("{with_rows} of {total} pipelines were compared and returned rows; plans {plans:?}");
    if cases >= CASES_DEFAULT {
        assert!(with_rows * 3 > total, "too few results are compared");
        for plan in ["COLLSCAN", "IXSCAN", "DISTINCT_SCAN"] {
            assert!(plans.contains(plan), "no {plan} among {plans:?}");
        }
    }
}

/// The model test skips pipelines that fail, so it would silently ignore an alternative that always
/// fails.
#[test]
fn every_alternative_of_the_grammar_returns_rows_for_some_input() {
    let random = &mut Random::new(0);
    let cases: Vec<Case> = (0..8).map(|_| Case::new(random)).collect();
    for (rule, template) in [
        ("object", r#"[{"$replaceWith": @}]"#),
        ("objects", r#"[{"$replaceWith": {"$first": [@]}}]"#),
        ("accumulator", r#"[{"$group": {"_id": 1, "a": @}}]"#),
        (
            "window",
            r#"[{"$setWindowFields": {"sortBy": {"_id": 1}, "output": {"a": @}}}]"#,
        ),
        (
            "join",
            r#"[{"$lookup": {@, "as": "l"}}, {"$unwind": "$l"}]"#,
        ),
        ("filter", r#"[{"$match": @}]"#),
        ("reshape", "[@]"),
        ("group", "[@]"),
        ("other", "[@]"),
        ("streaming", "[@]"),
        ("stage", "[@]"),
    ] {
        for alternative in grammar::alternatives(rule) {
            let returns_rows = |case: &Case| {
                let stages = grammar::stages(&template.replace('@', alternative), random);
                let rows = reference::run(&stages, case.input.clone(), &case.context);
                rows.is_some_and(|it| !it.documents.is_empty())
            };
            assert!(
                cases.iter().cycle().take(64).any(returns_rows),
                "{alternative}"
            );
        }
    }
}

#[test]
fn a_match_sees_default_fields_added_by_merge_objects() {
    let mut database = database(&doc! {}, [doc! { "_id": 1 }]);
    let merge = |defaults: Bson| doc! { "$replaceWith": { "$mergeObjects": [defaults, "$$ROOT"] } };
    let (defaults, filter) = (
        doc! { "status": "new" },
        doc! { "$match": { "status": "new" } },
    );
    let lookup =
        doc! { "$lookup": { "from": "things", "as": "j", "pipeline": [{ "$set": &defaults }] } };
    let (literal, joined) = (
        merge(defaults.into()),
        merge(doc! { "$first": "$j" }.into()),
    );
    create(
        &mut database,
        "view",
        &doc! { "viewOn": "things", "pipeline": [&literal] },
    );
    for (collection, stages) in [
        ("things", vec![literal, filter.clone()]),
        (
            "things",
            vec![lookup, joined, doc! { "$unset": "j" }, filter.clone()],
        ),
        ("view", vec![filter]),
    ] {
        let mut request = pipeline(&stages);
        request.namespace = named(collection);
        let (rows, _) = measure(&database, request);
        assert_eq!(rows, [doc! { "status": "new", "_id": 1 }], "{stages:?}");
    }
}

#[test]
fn the_distance_stays_available_after_defaults_are_merged() {
    let mut database = database(&doc! {}, [doc! { "_id": 1, "at": [3, 4] }]);
    let index = doc! { "key": { "at": "2d" }, "name": "at" };
    database.create_index(raw(&index)).unwrap();
    let stages = [
        doc! { "$geoNear": { "near": [0, 0], "distanceField": "d" } },
        doc! { "$replaceWith": { "$mergeObjects": [{ "at": [0, 0] }, "$$ROOT"] } },
        doc! { "$project": { "d": { "$meta": "geoNearDistance" } } },
    ];
    let (rows, _) = measure(&database, pipeline(&stages));
    assert_eq!(rows, [doc! { "_id": 1, "d": 5.0 }]);
}
