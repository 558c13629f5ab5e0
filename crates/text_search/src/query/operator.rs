//! The syntax of operators.

use std::mem::discriminant;
use std::ops::Bound;

use bson::{RawBsonRef, RawDocumentBuf};

use super::geo::{GeoTest, Position};
use super::pattern::Pattern;
use super::score::{Aggregate, Function};
use super::span::Span;
use super::{Budget, Nearest, is_empty_array, query_string};
use crate::analysis::lowercase;
use crate::syntax::{NON_NEGATIVE, Options, Result, Setting};
use crate::value::{Number, Scalar};

const SUPPORTED: [&str; 18] = [
    "autocomplete",
    "compound",
    "embeddedDocument",
    "equals",
    "exists",
    "geoShape",
    "geoWithin",
    "in",
    "moreLikeThis",
    "near",
    "phrase",
    "queryString",
    "range",
    "regex",
    "span",
    "term",
    "text",
    "wildcard",
];
const UNSUPPORTED: [&str; 3] = ["hasAncestor", "hasRoot", "vectorSearch"];

#[derive(Debug)]
pub(crate) struct Operator {
    pub kind: OperatorKind,
    pub score: Option<Function>,
    /// `doesNotAffect`: the facets that are counted as if this operator were absent.
    pub unaffected_facets: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum OperatorKind {
    All,
    /// `text`, `phrase` and `term`.
    Text {
        queries: Vec<String>,
        paths: Vec<Path>,
        mode: TextMode,
        /// The name of a synonym mapping.
        synonyms: Option<String>,
    },
    /// `wildcard` and `regex`.
    Patterns {
        patterns: Vec<CasedPattern>,
        paths: Vec<Path>,
        allows_analyzed: bool,
    },
    /// A range of a string field's terms, in `queryString`.
    TermRange {
        path: Path,
        lower: Bound<String>,
        upper: Bound<String>,
    },
    Autocomplete {
        queries: Vec<String>,
        path: String,
        fuzzy: Option<Fuzzy>,
        is_sequential: bool,
    },
    Compound(Compound),
    Embedded {
        path: String,
        operator: Box<Operator>,
        aggregate: Aggregate,
    },
    Nearest(Nearest),
    /// `equals` and `in`. All values have the same type.
    In {
        paths: Vec<String>,
        values: Vec<Scalar<String>>,
    },
    /// `range`. At least one bound is given; if both are, they have the same type.
    Range {
        paths: Vec<String>,
        lower: Bound<Scalar<String>>,
        upper: Bound<Scalar<String>>,
    },
    Exists(String),
    Near {
        paths: Vec<String>,
        origin: Origin,
        pivot: f64,
    },
    Geo {
        paths: Vec<String>,
        test: GeoTest,
    },
    MoreLikeThis(Vec<RawDocumentBuf>),
    Span {
        path: Path,
        span: Span,
        terms: Vec<String>,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum TextMode {
    Terms {
        fuzzy: Option<Fuzzy>,
        needs_all: bool,
    },
    Phrase {
        slop: u32,
    },
    Unanalyzed {
        fuzzy: Option<Fuzzy>,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fuzzy {
    pub edits_max: u8,
    pub prefix_chars: usize,
    pub expansions_max: usize,
}

#[derive(Debug)]
pub(crate) struct CasedPattern {
    pub exact: Pattern,
    /// Replaces `exact` on fields whose analyzer converts to lower case.
    pub lowercase: Option<Pattern>,
}

#[derive(Debug, Default)]
pub(crate) struct Compound {
    pub must: Vec<Operator>,
    pub filter: Vec<Operator>,
    pub should: Vec<Operator>,
    pub must_not: Vec<Operator>,
    pub should_min: usize,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    Number(f64),
    Date(i64),
    Point(Position),
}

/// Selects string fields.
#[derive(Debug, Clone)]
pub(crate) enum Path {
    /// `variant` is empty, or names an entry of `multi`.
    Field {
        path: String,
        variant: String,
    },
    Wildcard(Pattern),
}

impl From<OperatorKind> for Operator {
    fn from(kind: OperatorKind) -> Operator {
        Operator {
            kind,
            score: None,
            unaffected_facets: Vec::new(),
        }
    }
}

impl Operator {
    /// Visits this operator and all within it.
    pub fn each<'a>(&'a self, visit: &mut impl FnMut(&'a Operator)) {
        visit(self);
        match &self.kind {
            OperatorKind::Compound(it) => {
                let lists = [&it.must, &it.filter, &it.should, &it.must_not];
                lists.into_iter().flatten().for_each(|it| it.each(visit));
            }
            OperatorKind::Embedded { operator, .. } => operator.each(visit),
            OperatorKind::Nearest(nearest) => nearest.filter.iter().for_each(|it| it.each(visit)),
            _ => {}
        }
    }

    /// Parses a document that contains only an operator.
    pub(super) fn parse(setting: &Setting<'_>, budget: &mut Budget) -> Result<Operator> {
        setting.options(|options| Operator::read(options, budget))
    }

    pub(super) fn read(options: &mut Options<'_>, budget: &mut Budget) -> Result<Operator> {
        if let Some(operator) = UNSUPPORTED.iter().find_map(|name| options.get(name)) {
            return Err(operator.error("is not supported"));
        }
        if let Some(operator) = options.get("knnBeta") {
            return Err(operator.error("is allowed only at the top level"));
        }
        let (name, body) = options.one_of(&SUPPORTED)?;
        if !matches!(name, "compound" | "queryString" | "span") {
            budget.spend_clauses(1)?;
        }
        if name == "embeddedDocument" {
            return body.options(|it| embedded(it, budget));
        }
        body.options(|options| {
            let score = options.optional("score", Function::parse)?;
            let unaffected_facets = match name {
                "compound" | "equals" | "in" | "range" => {
                    options.optional("doesNotAffect", |it| it.one_or_more(Setting::string))?
                }
                _ => None,
            };
            // `compound` recurses, so it is kept out of `leaf`, whose large stack frame would
            // otherwise be paid for at every nesting level.
            let kind = match name {
                "compound" => compound(options, budget)?,
                _ => leaf(name, options, budget)?,
            };
            Ok(Operator {
                kind,
                score,
                unaffected_facets: unaffected_facets.unwrap_or_default(),
            })
        })
    }
}

fn leaf(name: &str, options: &mut Options<'_>, budget: &mut Budget) -> Result<OperatorKind> {
    Ok(match name {
        "text" | "phrase" | "term" => text(name, options, budget)?,
        "wildcard" | "regex" => patterns(name, options, budget)?,
        "autocomplete" => OperatorKind::Autocomplete {
            queries: queries(options)?,
            path: options.required("path")?.string()?,
            fuzzy: options.optional("fuzzy", Fuzzy::parse)?,
            is_sequential: options.choice("tokenOrder", &[("any", false), ("sequential", true)])?,
        },
        "equals" => equals(options)?,
        "in" => one_of_values(options)?,
        "range" => range(options)?,
        "exists" => OperatorKind::Exists(options.required("path")?.string()?),
        "near" => near(options)?,
        "geoWithin" => OperatorKind::Geo {
            paths: plain_paths(options)?,
            test: GeoTest::read_within(options)?,
        },
        "geoShape" => OperatorKind::Geo {
            paths: plain_paths(options)?,
            test: GeoTest::read_shape(options)?,
        },
        "moreLikeThis" => OperatorKind::MoreLikeThis(
            options
                .required("like")?
                .one_or_more(|like| like.document().map(ToOwned::to_owned))?,
        ),
        "span" => Span::read(options, budget)?,
        _ => {
            let default_path = options.required("defaultPath")?.string()?;
            query_string::parse(&options.required("query")?, &default_path, budget)?
        }
    })
}

fn embedded(options: &mut Options<'_>, budget: &mut Budget) -> Result<Operator> {
    let (aggregate, score) = options
        .optional("score", Aggregate::parse)?
        .unwrap_or_default();
    let kind = OperatorKind::Embedded {
        path: options.required("path")?.string()?,
        operator: Box::new(Operator::parse(&options.required("operator")?, budget)?),
        aggregate,
    };
    Ok(Operator {
        score,
        ..kind.into()
    })
}

fn compound(options: &mut Options<'_>, budget: &mut Budget) -> Result<OperatorKind> {
    let mut clauses = |name| -> Result<Vec<Operator>> {
        match options.get(name) {
            None => Ok(Vec::new()),
            // Applications start with empty lists, and append what the user has chosen.
            Some(list) if list.value.as_array().is_some() => {
                list.array(|it| Operator::parse(it, budget))
            }
            Some(clause) => Ok(vec![Operator::parse(&clause, budget)?]),
        }
    };
    let (must, filter) = (clauses("must")?, clauses("filter")?);
    let (should, must_not) = (clauses("should")?, clauses("mustNot")?);
    if [&must, &filter, &should, &must_not]
        .iter()
        .all(|clauses| clauses.is_empty())
    {
        return Err(options.error("requires a clause in one of [filter, must, mustNot, should]"));
    }
    let should_min = options.integer("minimumShouldMatch", 0..=should.len() as u32, 0)? as usize;
    Ok(OperatorKind::Compound(Compound {
        must,
        filter,
        should,
        must_not,
        should_min,
    }))
}

/// Reads one value or an array of values. Each adds at least one clause to the query, so their
/// number is checked against the clause limit.
fn clause_list<T>(
    setting: &Setting<'_>,
    mut read: impl FnMut(&Setting<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let mut count = Budget::default();
    setting.one_or_more(|it| count.spend_clauses(1).and_then(|()| read(it)))
}

fn queries(options: &mut Options<'_>) -> Result<Vec<String>> {
    clause_list(&options.required("query")?, |it| it.non_empty_string())
}

fn plain_paths(options: &mut Options<'_>) -> Result<Vec<String>> {
    clause_list(&options.required("path")?, |it| it.string())
}

fn text(name: &str, options: &mut Options<'_>, budget: &mut Budget) -> Result<OperatorKind> {
    let synonyms = options.get("synonyms").filter(|it| !is_empty_array(it));
    if let Some(synonyms) = &synonyms
        && (name == "term" || options.get("fuzzy").is_some())
    {
        return Err(synonyms.error("cannot be used with \"fuzzy\" or in \"term\""));
    }
    let mode = match name {
        "phrase" => TextMode::Phrase {
            slop: options.integer("slop", NON_NEGATIVE, 0)?,
        },
        "term" => TextMode::Unanalyzed {
            fuzzy: options.optional("fuzzy", Fuzzy::parse)?,
        },
        _ => match options.optional("matchCriteria", |it| {
            it.choice(&[("any", false), ("all", true)])
        })? {
            // Atlas Search then matches the words only in their order.
            None if synonyms.is_some() => TextMode::Phrase { slop: 0 },
            needs_all => TextMode::Terms {
                fuzzy: options.optional("fuzzy", Fuzzy::parse)?,
                needs_all: needs_all.unwrap_or(false),
            },
        },
    };
    let paths = Path::parse_all(&options.required("path")?, budget)?;
    Ok(OperatorKind::Text {
        queries: queries(options)?,
        paths,
        mode,
        synonyms: synonyms.map(|it| it.non_empty_string()).transpose()?,
    })
}

fn patterns(name: &str, options: &mut Options<'_>, budget: &mut Budget) -> Result<OperatorKind> {
    let compile = |query: &String| match name {
        "wildcard" => CasedPattern::wildcard(query, budget),
        _ => CasedPattern::regex(query, budget),
    };
    Ok(OperatorKind::Patterns {
        patterns: queries(options)?
            .iter()
            .map(compile)
            .collect::<Result<_>>()?,
        paths: Path::parse_all(&options.required("path")?, budget)?,
        allows_analyzed: options.boolean("allowAnalyzedField", false)?,
    })
}

fn scalar(setting: &Setting<'_>) -> Result<Scalar<String>> {
    let problem = "must be a boolean, objectId, number, string, date, UUID or null";
    Scalar::of(setting.value).ok_or_else(|| setting.error(problem))
}

fn equals(options: &mut Options<'_>) -> Result<OperatorKind> {
    let paths = vec![options.required("path")?.string()?];
    let value = options
        .nullable("value")
        .ok_or_else(|| options.error("requires \"value\""))?;
    let values = match scalar(&value)? {
        // As in Atlas Search, `equals` never matches NaN or infinity, although `in` does.
        Scalar::Number(Number::Double(number)) if !number.is_finite() => Vec::new(),
        value => vec![value],
    };
    Ok(OperatorKind::In { paths, values })
}

fn one_of_values(options: &mut Options<'_>) -> Result<OperatorKind> {
    let setting = options.required("value")?;
    let values = setting.one_or_more(scalar)?;
    let is_like_first = |value| discriminant(value) == discriminant(&values[0]);
    if matches!(values[0], Scalar::Null) || !values.iter().all(is_like_first) {
        return Err(setting.error("must contain values of one type, and no null"));
    }
    Ok(OperatorKind::In {
        paths: plain_paths(options)?,
        values,
    })
}

fn range(options: &mut Options<'_>) -> Result<OperatorKind> {
    let mut side = |exclusive, inclusive| match (options.get(exclusive), options.get(inclusive)) {
        (None, None) => Ok(None),
        (Some(bound), None) => Ok(Some((bound, false))),
        (None, Some(bound)) => Ok(Some((bound, true))),
        _ => Err(options.error(format_args!(
            "cannot have both \"{exclusive}\" and \"{inclusive}\""
        ))),
    };
    let sides = [side("gt", "gte")?, side("lt", "lte")?];
    let bound = |side: &Option<(Setting<'_>, bool)>| {
        let Some((setting, is_inclusive)) = side else {
            return Ok(Bound::Unbounded);
        };
        match Scalar::of(setting.value) {
            None | Some(Scalar::Boolean(_) | Scalar::Uuid(_)) => {
                Err(setting.error("must be a number, date, string or objectId"))
            }
            Some(value) if *is_inclusive => Ok(Bound::Included(value)),
            Some(value) => Ok(Bound::Excluded(value)),
        }
    };
    let (lower, upper) = (bound(&sides[0])?, bound(&sides[1])?);
    match &sides {
        [None, None] => return Err(options.error("requires one of [gt, gte, lt, lte]")),
        [Some((low, has_low)), Some((high, has_high))] => {
            if document::order::type_class(low.value) != document::order::type_class(high.value) {
                return Err(options.error("requires bounds of one type"));
            }
            // String bounds are not checked, because their order depends on the field's normalizer.
            let order = document::order::compare(low.value, high.value);
            if low.value.as_str().is_none()
                && (order.is_gt() || order.is_eq() && !(*has_low && *has_high))
            {
                return Err(options.error("has bounds that no value can lie between"));
            }
        }
        _ => {}
    }
    Ok(OperatorKind::Range {
        paths: plain_paths(options)?,
        lower,
        upper,
    })
}

fn near(options: &mut Options<'_>) -> Result<OperatorKind> {
    let setting = options.required("origin")?;
    let origin = match (Scalar::<&str>::of(setting.value), setting.value) {
        (Some(Scalar::Number(number)), _) => Origin::Number(number.as_double()),
        (Some(Scalar::Date(date)), _) => Origin::Date(date),
        (_, RawBsonRef::Document(_)) => Origin::Point(Position::parse(&setting)?),
        _ => return Err(setting.error("must be a number, a date or a GeoJSON point")),
    };
    let pivot = options.required("pivot")?.positive_number()?;
    Ok(OperatorKind::Near {
        paths: plain_paths(options)?,
        origin,
        pivot,
    })
}

impl Fuzzy {
    pub(super) const DEFAULT: Fuzzy = Fuzzy {
        edits_max: 2,
        prefix_chars: 0,
        expansions_max: 50,
    };

    fn parse(setting: &Setting<'_>) -> Result<Fuzzy> {
        let Fuzzy {
            edits_max,
            expansions_max,
            ..
        } = Fuzzy::DEFAULT;
        setting.options(|options| {
            Ok(Fuzzy {
                edits_max: options.integer("maxEdits", 1..=2, edits_max.into())? as u8,
                prefix_chars: options.integer("prefixLength", NON_NEGATIVE, 0)? as usize,
                expansions_max: options.integer("maxExpansions", 1..=1000, expansions_max as u32)?
                    as usize,
            })
        })
    }
}

impl CasedPattern {
    pub(super) fn wildcard(text: &str, budget: &mut Budget) -> Result<CasedPattern> {
        let exact = Pattern::wildcard(text, budget)?;
        let lower = Some(lowercase(text)).filter(|lower| lower != text);
        Ok(CasedPattern {
            exact,
            lowercase: lower.map(|it| Pattern::wildcard(&it, budget)).transpose()?,
        })
    }

    pub(super) fn regex(text: &str, budget: &mut Budget) -> Result<CasedPattern> {
        Ok(CasedPattern {
            exact: Pattern::regex(text, budget)?,
            lowercase: None,
        })
    }
}

impl Path {
    pub(super) fn plain(path: &str) -> Path {
        Path::Field {
            path: path.to_owned(),
            variant: String::new(),
        }
    }

    pub(super) fn parse_all(setting: &Setting<'_>, budget: &mut Budget) -> Result<Vec<Path>> {
        clause_list(setting, |it| Path::parse(it, budget))
    }

    fn parse(setting: &Setting<'_>, budget: &mut Budget) -> Result<Path> {
        match setting.value {
            RawBsonRef::String(path) => Ok(Path::plain(path)),
            RawBsonRef::Document(_) => {
                setting.options(|options| match options.one_of(&["value", "wildcard"])? {
                    ("value", path) => Ok(Path::Field {
                        path: path.string()?,
                        variant: options
                            .optional("multi", Setting::non_empty_string)?
                            .unwrap_or_default(),
                    }),
                    (_, wildcard) => Path::wildcard(&wildcard.non_empty_string()?, budget),
                })
            }
            _ => Err(setting.error("must be a string or a document")),
        }
    }

    /// Parses a wildcard path, in which `*` is the only special character.
    pub(super) fn wildcard(path: &str, budget: &mut Budget) -> Result<Path> {
        let escaped = path.replace('\\', "\\\\").replace('?', "\\?");
        Ok(Path::Wildcard(Pattern::wildcard(&escaped, budget)?))
    }
}
