//! Parses the specification of a `$vectorSearch` stage, with every check that needs no index.
//!
//! As in MongoDB, unknown top-level options are ignored, and `limit` and `filter` have their own
//! error codes and are checked first.

use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, raw};
use search_syntax::{Options, Setting, invalid, type_name, unsupported};
use vector_index::Vector;

use crate::filter::ParsedFilter;
use crate::vector;

const CANDIDATES_MAX: u32 = 10_000;

/// MongoDB's maximum for an exact search.
const LIMIT_MAX: u32 = 2_147_483_630;

/// A valid `$vectorSearch` specification.
#[derive(Debug)]
pub struct Query {
    index_name: String,
    pub(crate) path: String,
    pub(crate) vector: Vector,
    pub(crate) limit: usize,
    pub(crate) method: Method,
    pub(crate) filter: ParsedFilter,
    pub(crate) parent_filter: ParsedFilter,
    /// `None` without `nestedOptions`.
    pub(crate) score_mode: Option<ScoreMode>,
    pub(crate) returns_stored_source: bool,
    pub(crate) has_explain_options: bool,
}

#[derive(Debug, Clone, Copy)]
pub enum Method {
    Exact,
    Approximate { candidates: usize },
}

/// How the scores of a document's matching children are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScoreMode {
    Max,
    Average,
}

/// The scores of a document's matching children.
#[derive(Default, Clone, Copy)]
pub struct Scores {
    max: f32,
    sum: f64,
    count: u32,
}

impl Scores {
    pub fn add(&mut self, score: f32) {
        self.max = self.max.max(score);
        self.sum += f64::from(score);
        self.count += 1;
    }

    /// `None` if there are none.
    pub fn combined(self, mode: ScoreMode) -> Option<f32> {
        (self.count > 0).then(|| match mode {
            ScoreMode::Max => self.max,
            ScoreMode::Average => (self.sum / f64::from(self.count)) as f32,
        })
    }
}

impl Query {
    /// Parses the argument of the stage.
    pub fn parse(specification: &RawDocument) -> Result<Query, DocumentError> {
        check_limit(specification)?;
        let filter = parse_filter(specification)?;
        Setting::root("$vectorSearch", specification).options(|options| {
            let query = Query::read(options, filter)?;
            options.skip_rest();
            Ok(query)
        })
    }

    fn read(options: &mut Options<'_>, filter: ParsedFilter) -> Result<Query, DocumentError> {
        let index_name = options.required("index")?.non_empty_string()?;
        let limit = options.required("limit")?.integer(1..=LIMIT_MAX)? as usize;
        let parent_filter = match options.optional("parentFilter", Setting::document)? {
            Some(filter) => ParsedFilter::parse(filter).map_err(|error| invalid(error.message))?,
            None => ParsedFilter::EVERYTHING,
        };
        // `searchNodePreference` is validated but ignored: it only chooses among MongoDB's search
        // nodes.
        if let Some(preference) = options.get("searchNodePreference") {
            preference.options(|preference| {
                preference.required("key")?.string()?;
                preference.skip_rest();
                Ok(())
            })?;
        }
        Ok(Query {
            index_name,
            path: options.required("path")?.string()?,
            vector: parse_vector(options)?,
            limit,
            method: parse_method(options, limit)?,
            filter,
            parent_filter,
            score_mode: options.optional("nestedOptions", parse_score_mode)?,
            returns_stored_source: options.boolean("returnStoredSource", false)?,
            has_explain_options: has_explain_options(options)?,
        })
    }

    /// Lets [`Query::bind`] accept `explainOptions`, for a query that `explain` runs.
    pub fn allow_explain_options(&mut self) {
        self.has_explain_options = false;
    }

    /// The name of the index to search.
    pub fn index_name(&self) -> &str {
        &self.index_name
    }

    /// The maximum number of results. In an exact search it can be near 2^31, so do not allocate
    /// for it in advance.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Whether the query has `exact: true`.
    pub fn is_exact(&self) -> bool {
        matches!(self.method, Method::Exact)
    }
}

fn check_limit(specification: &RawDocument) -> Result<(), DocumentError> {
    const NOT_A_NUMBER: i32 = 8_575_100;
    const NOT_POSITIVE: i32 = 7_912_700;
    let Some(limit) = raw::field(specification, "limit") else {
        return Ok(());
    };
    let (code, problem) = match Numeric::of(limit) {
        Some(number) if number.as_double() >= 1.0 => return Ok(()),
        Some(_) => (NOT_POSITIVE, "at least 1".to_owned()),
        None => (NOT_A_NUMBER, format!("a number, not {}", type_name(limit))),
    };
    let message = format!("$vectorSearch: \"limit\" must be {problem}");
    Err(DocumentError::location(code, message))
}

fn parse_filter(specification: &RawDocument) -> Result<ParsedFilter, DocumentError> {
    const NOT_AN_OBJECT: i32 = 10_065;
    let other = match raw::field(specification, "filter") {
        None => return Ok(ParsedFilter::EVERYTHING),
        Some(RawBsonRef::Document(filter)) => return ParsedFilter::parse(filter),
        Some(other) => other,
    };
    let found = type_name(other);
    let message = format!("$vectorSearch: \"filter\" must be a document, not {found}");
    Err(match other {
        RawBsonRef::Array(_) => invalid(message),
        _ => DocumentError::location(NOT_AN_OBJECT, message),
    })
}

fn parse_vector(options: &mut Options<'_>) -> Result<Vector, DocumentError> {
    let mut embedding_options = ["query", "model"].into_iter();
    let embedding_option = embedding_options.find(|name| options.get(name).is_some());
    match (options.get("queryVector"), embedding_option) {
        (Some(vector), None) => {
            vector::of_query(vector.value).map_err(|problem| vector.error(problem))
        }
        (Some(vector), Some(name)) => Err(vector.error(format_args!("conflicts with \"{name}\""))),
        (None, Some(name)) => Err(unsupported(format_args!(
            "$vectorSearch: automated embedding (\"{name}\" instead of \"queryVector\")"
        ))),
        (None, None) => Err(options.error("requires \"queryVector\"")),
    }
}

fn parse_method(options: &mut Options<'_>, limit: usize) -> Result<Method, DocumentError> {
    let is_exact = options.boolean("exact", false)?;
    match options.get("numCandidates") {
        None if is_exact => Ok(Method::Exact),
        None => Err(options.error("requires \"numCandidates\" unless \"exact\" is true")),
        Some(setting) if is_exact => Err(setting.error("must be omitted if \"exact\" is true")),
        Some(setting) => {
            let candidates = setting.integer(1..=CANDIDATES_MAX)? as usize;
            if candidates < limit {
                return Err(setting.error("must not be less than \"limit\""));
            }
            Ok(Method::Approximate { candidates })
        }
    }
}

fn parse_score_mode(nested: &Setting<'_>) -> Result<ScoreMode, DocumentError> {
    let modes = [("max", ScoreMode::Max), ("avg", ScoreMode::Average)];
    nested.options(|nested| nested.choice("scoreMode", &modes))
}

fn has_explain_options(options: &mut Options<'_>) -> Result<bool, DocumentError> {
    let Some(explain) = options.get("explainOptions") else {
        return Ok(false);
    };
    let ids = explain.options(|explain| explain.required("traceDocumentIds"))?;
    let are_null = ids.array(|id| Ok(id.value == RawBsonRef::Null))?;
    if are_null.is_empty() || are_null.contains(&true) {
        return Err(ids.error("must be nonempty and must not contain null"));
    }
    Ok(true)
}
