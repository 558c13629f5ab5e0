//! Parses the argument of `$search` and `$searchMeta`, and validates it as far as is possible
//! without the index definition.

mod bounds_tree;
pub(crate) mod facet;
pub(crate) mod geo;
mod nearest;
pub(crate) mod operator;
pub(crate) mod order;
pub(crate) mod pattern;
mod polygons;
mod query_string;
pub(crate) mod score;
pub(crate) mod span;

use std::collections::BTreeSet;

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use document::DocumentError;

use crate::syntax::{NON_NEGATIVE, Options, POSITIVE, Result, Setting, invalid};
use facet::Facet;
pub use nearest::Nearest;
use operator::{Operator, OperatorKind, Path};
use order::Order;

/// The maximum number of operators in a query, and of terms that its strings are analyzed into.
pub(crate) const CLAUSES_MAX: usize = 1024;

/// The stage that a specification belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// `$search`.
    Search,
    /// `$searchMeta`.
    SearchMeta,
}

/// A parsed specification.
#[derive(Debug)]
pub struct Query {
    index_name: String,
    pub(crate) operator: Operator,
    pub(crate) facets: Vec<Facet>,
    /// The field name of the count in the metadata: `total` or `lowerBound`. The count is exact in
    /// both cases.
    pub(crate) count_name: &'static str,
    pub(crate) order: Order,
    pub(crate) highlight: Option<Highlight>,
    pub(crate) wants_score_details: bool,
    pub(crate) returns_stored_source: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Highlight {
    pub paths: Vec<Path>,
    pub chars_max: usize,
    pub passages_max: usize,
}

/// Counts a query's clauses and automaton memory, so that an oversized query is rejected early.
#[derive(Default)]
pub(crate) struct Budget {
    clauses: usize,
    pattern_bytes: usize,
}

impl Query {
    /// Parses the argument of the stage. Errors that depend on the index's mappings are reported by
    /// [`crate::search`].
    pub fn parse(
        stage: Stage,
        specification: &RawDocument,
    ) -> std::result::Result<Query, DocumentError> {
        let name = match stage {
            Stage::Search => "$search",
            Stage::SearchMeta => "$searchMeta",
        };
        Setting::root(name, specification).options(|options| Query::read(stage, options))
    }

    /// The name of the index to search; "default" unless it is given.
    pub fn index_name(&self) -> &str {
        &self.index_name
    }

    /// The synonym mappings that it names.
    pub fn synonym_mappings(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        self.operator.each(&mut |operator| {
            if let OperatorKind::Text { synonyms, .. } = &operator.kind {
                names.extend(synonyms.as_deref());
            }
        });
        names
    }

    /// Its operator, if that is `knnBeta`.
    pub fn nearest(&self) -> Option<&Nearest> {
        match &self.operator.kind {
            OperatorKind::Nearest(nearest) => Some(nearest),
            _ => None,
        }
    }

    /// The metadata when the collection has no index of that name. If the collection itself does
    /// not exist, MongoDB's `$searchMeta` returns no row; the caller must tell these cases apart.
    pub fn meta_without_index(&self) -> Option<RawDocumentBuf> {
        Some(rawdoc! { "count": { "total": 0_i64 } })
    }

    fn read(stage: Stage, options: &mut Options<'_>) -> Result<Query> {
        let wants_score_details = flag(stage, options, "scoreDetails")?;
        let returns_stored_source = flag(stage, options, "returnStoredSource")?;
        let index_name = options.optional("index", Setting::non_empty_string)?;
        let count_name = options.optional("count", |it| it.options(count_name))?;
        let order = Order::read(options)?;
        let highlight = options.optional("highlight", |it| it.options(Highlight::read))?;
        options.unsupported("returnScope")?;
        // These options are validated but ignored, because they do not affect results.
        options.boolean("concurrent", false)?;
        for (name, field) in [("tracking", "searchTerms"), ("searchNodePreference", "key")] {
            options.optional(name, |it| it.options(|it| it.required(field)?.string()))?;
        }
        let budget = &mut Budget::default();
        let (operator, facets) = match options.get("facet") {
            None => match options.get("knnBeta") {
                None => (Operator::read(options, budget)?, Vec::new()),
                Some(body)
                    if order.fields.len() > 1
                        || order.fields.iter().any(|it| it.path.is_some()) =>
                {
                    return Err(body.error("cannot be used with \"sort\""));
                }
                Some(body) => (body.options(|it| Nearest::read(it, budget))?, Vec::new()),
            },
            Some(collector) => collector.options(|collector| {
                let operator = collector.optional("operator", |it| Operator::parse(it, budget))?;
                let facets = Facet::parse_all(&collector.required("facets")?)?;
                Ok((operator.unwrap_or(OperatorKind::All.into()), facets))
            })?,
        };
        Ok(Query {
            index_name: index_name.unwrap_or_else(|| "default".to_owned()),
            operator,
            facets,
            count_name: count_name.unwrap_or("lowerBound"),
            order,
            highlight,
            wants_score_details,
            returns_stored_source,
        })
    }
}

/// Reads a boolean option. For `$search`, mongod parses these options itself instead of passing
/// them to Atlas Search, so they fail with a different error code and cannot be null.
fn flag(stage: Stage, options: &mut Options<'_>, name: &str) -> Result<bool> {
    if stage == Stage::SearchMeta {
        return options.boolean(name, false);
    }
    let given = options.nullable(name).map_or(Ok(false), |it| it.boolean());
    given.map_err(|error| DocumentError::location(13111, error.message))
}

/// An empty array counts as absent for `synonyms` and `embedded`, as earlier releases accept it.
fn is_empty_array(setting: &Setting<'_>) -> bool {
    setting.value.as_array().is_some_and(|it| it.is_empty())
}

fn count_name(options: &mut Options<'_>) -> Result<&'static str> {
    options.integer("threshold", NON_NEGATIVE, 0)?;
    options.choice("type", &[("lowerBound", "lowerBound"), ("total", "total")])
}

impl Highlight {
    fn read(options: &mut Options<'_>) -> Result<Highlight> {
        Ok(Highlight {
            paths: Path::parse_all(&options.required("path")?, &mut Budget::default())?,
            chars_max: options.integer("maxCharsToExamine", POSITIVE, 500_000)? as usize,
            passages_max: options.integer("maxNumPassages", POSITIVE, 5)? as usize,
        })
    }
}

impl Budget {
    pub fn spend_clauses(&mut self, count: usize) -> Result<()> {
        self.clauses += count;
        if self.clauses > CLAUSES_MAX {
            return Err(too_many_clauses());
        }
        Ok(())
    }
}

pub(crate) fn too_many_clauses() -> DocumentError {
    invalid(format!(
        "the query has too many clauses; maxClauseCount is set to {CLAUSES_MAX}"
    ))
}
