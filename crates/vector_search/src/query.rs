//! Parses the specification of a `$vectorSearch` stage, with every check that needs no index.
//!
//! As in MongoDB, unknown top-level options are ignored, and `limit` and `filter` have their own
//! error codes and are checked first.

use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, raw};
use vector_index::Vector;

use crate::filter::ParsedFilter;
use crate::options::{Options, invalid, type_name, unsupported};
use crate::vector;

const CANDIDATES_MAX: usize = 10_000;

/// MongoDB's maximum for an exact search.
const LIMIT_MAX: usize = 2_147_483_630;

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

impl Query {
    /// Parses the argument of the stage.
    pub fn parse(specification: &RawDocument) -> Result<Query, DocumentError> {
        check_limit(specification)?;
        let filter = parse_filter(specification)?;
        let options = Options::new(specification, "$vectorSearch");
        let index_name = options.required("index", Options::string)?;
        if index_name.is_empty() {
            return Err(options.error("index", "must not be empty"));
        }
        let limit = options.required("limit", |it, name| it.integer(name, 1..=LIMIT_MAX))?;
        let parent_filter = match options.document("parentFilter")? {
            Some(filter) => ParsedFilter::parse(filter).map_err(|error| invalid(error.message))?,
            None => ParsedFilter::EVERYTHING,
        };
        // `searchNodePreference` is validated but ignored: it only chooses among MongoDB's search
        // nodes.
        if let Some(preference) = options.options("searchNodePreference")? {
            preference.required("key", Options::string)?;
        }
        Ok(Query {
            index_name: index_name.to_owned(),
            path: options.required("path", Options::string)?.to_owned(),
            vector: parse_vector(&options)?,
            limit,
            method: parse_method(&options, limit)?,
            filter,
            parent_filter,
            score_mode: parse_score_mode(&options)?,
            returns_stored_source: options.boolean("returnStoredSource")?.unwrap_or(false),
            has_explain_options: has_explain_options(&options)?,
        })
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

fn parse_vector(options: &Options<'_>) -> Result<Vector, DocumentError> {
    let mut embedding_options = ["query", "model"].into_iter();
    let embedding_option = embedding_options.find(|name| options.value(name).is_some());
    match (options.value("queryVector"), embedding_option) {
        (Some(value), None) => {
            vector::of_query(value).map_err(|problem| options.error("queryVector", problem))
        }
        (Some(_), Some(name)) => Err(options.error(name, "conflicts with \"queryVector\"")),
        (None, Some(name)) => Err(unsupported(format_args!(
            "$vectorSearch: automated embedding (\"{name}\" instead of \"queryVector\")"
        ))),
        (None, None) => Err(options.error("queryVector", "is required")),
    }
}

fn parse_method(options: &Options<'_>, limit: usize) -> Result<Method, DocumentError> {
    const NAME: &str = "numCandidates";
    let is_exact = options.boolean("exact")?.unwrap_or(false);
    match options.integer(NAME, 1..=CANDIDATES_MAX)? {
        None if is_exact => Ok(Method::Exact),
        None => Err(options.error(NAME, "is required unless \"exact\" is true")),
        Some(_) if is_exact => Err(options.error(NAME, "must be omitted if \"exact\" is true")),
        Some(candidates) if candidates >= limit => Ok(Method::Approximate { candidates }),
        Some(_) => Err(options.error(NAME, "must not be less than \"limit\"")),
    }
}

fn parse_score_mode(options: &Options<'_>) -> Result<Option<ScoreMode>, DocumentError> {
    let Some(nested) = options.options("nestedOptions")? else {
        return Ok(None);
    };
    nested.allow_only(&["scoreMode"])?;
    let modes = [("max", ScoreMode::Max), ("avg", ScoreMode::Average)];
    Ok(nested.choice("scoreMode", &modes)?.or(Some(ScoreMode::Max)))
}

fn has_explain_options(options: &Options<'_>) -> Result<bool, DocumentError> {
    const IDS: &str = "traceDocumentIds";
    let Some(explain) = options.options("explainOptions")? else {
        return Ok(false);
    };
    explain.allow_only(&[IDS])?;
    let ids = explain.required(IDS, Options::array)?;
    if ids.is_empty() || raw::members(ids).any(|id| matches!(id, RawBsonRef::Null)) {
        return Err(explain.error(IDS, "must be nonempty and must not contain null"));
    }
    Ok(true)
}
