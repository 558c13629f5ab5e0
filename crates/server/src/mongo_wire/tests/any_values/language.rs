//! Generates filters, updates, expressions and pipelines for every registered operator, with mostly
//! plausible and some arbitrary arguments.

use bson::{Bson, DateTime, Document, doc};
use query_language::Vocabulary;

use super::values::{Random, nested};

/// The operators and stages whose argument is a document, with the field names of that document.
const NAMED: &[(&str, &[&str])] = &[
    ("$bucket", &["groupBy", "boundaries", "default", "output"]),
    (
        "$bucketAuto",
        &["groupBy", "buckets", "output", "granularity"],
    ),
    ("$cond", &["if", "then", "else"]),
    ("$convert", &["input", "to", "format", "onError", "onNull"]),
    ("$dateAdd", &["startDate", "unit", "amount", "timezone"]),
    (
        "$dateDiff",
        &["startDate", "endDate", "unit", "timezone", "startOfWeek"],
    ),
    (
        "$dateFromParts",
        &[
            "year",
            "month",
            "day",
            "hour",
            "minute",
            "second",
            "millisecond",
            "timezone",
        ],
    ),
    (
        "$dateFromString",
        &["dateString", "format", "timezone", "onError", "onNull"],
    ),
    (
        "$dateSubtract",
        &["startDate", "unit", "amount", "timezone"],
    ),
    ("$dateToParts", &["date", "timezone", "iso8601"]),
    ("$dateToString", &["date", "format", "timezone", "onNull"]),
    (
        "$dateTrunc",
        &["date", "unit", "binSize", "timezone", "startOfWeek"],
    ),
    ("$densify", &["field", "partitionByFields", "range"]),
    (
        "$fill",
        &["partitionBy", "partitionByFields", "sortBy", "output"],
    ),
    ("$filter", &["input", "as", "cond", "limit"]),
    ("$firstN", &["n", "input"]),
    ("$getField", &["field", "input"]),
    (
        "$graphLookup",
        &[
            "from",
            "startWith",
            "connectFromField",
            "connectToField",
            "as",
            "maxDepth",
            "depthField",
        ],
    ),
    ("$lastN", &["n", "input"]),
    ("$let", &["vars", "in"]),
    (
        "$lookup",
        &[
            "from",
            "localField",
            "foreignField",
            "as",
            "let",
            "pipeline",
        ],
    ),
    ("$ltrim", &["input", "chars"]),
    ("$map", &["input", "as", "in"]),
    ("$maxN", &["n", "input"]),
    ("$median", &["input", "method"]),
    ("$minN", &["n", "input"]),
    ("$percentile", &["input", "p", "method"]),
    ("$reduce", &["input", "initialValue", "in"]),
    ("$regexFind", &["input", "regex", "options"]),
    ("$regexFindAll", &["input", "regex", "options"]),
    ("$regexMatch", &["input", "regex", "options"]),
    ("$replaceAll", &["input", "find", "replacement"]),
    ("$replaceOne", &["input", "find", "replacement"]),
    ("$replaceRoot", &["newRoot"]),
    ("$rtrim", &["input", "chars"]),
    ("$sample", &["size"]),
    ("$setField", &["field", "input", "value"]),
    ("$setWindowFields", &["partitionBy", "sortBy", "output"]),
    ("$sortArray", &["input", "sortBy"]),
    ("$switch", &["branches", "default"]),
    ("$text", &["$search", "$language", "$caseSensitive"]),
    ("$trim", &["input", "chars"]),
    ("$unionWith", &["coll", "pipeline"]),
    ("$unsetField", &["field", "input"]),
    (
        "$unwind",
        &["path", "includeArrayIndex", "preserveNullAndEmptyArrays"],
    ),
    ("$zip", &["inputs", "useLongestLength", "defaults"]),
    ("$bottom", &["sortBy", "output"]),
    ("$top", &["sortBy", "output"]),
    ("$bottomN", &["n", "sortBy", "output"]),
    ("$topN", &["n", "sortBy", "output"]),
    ("$push", &["$each", "$slice", "$sort", "$position"]),
    ("$addToSet", &["$each"]),
    ("$bit", &["and", "or", "xor"]),
    ("$currentDate", &["$type"]),
    ("$shift", &["output", "by", "default"]),
    ("$derivative", &["input", "unit"]),
    ("$integral", &["input", "unit"]),
    ("$expMovingAvg", &["input", "N", "alpha"]),
];

/// Functions of `$setWindowFields` that are not accumulators.
const WINDOW_FUNCTIONS: &[&str] = &[
    "$rank",
    "$denseRank",
    "$documentNumber",
    "$shift",
    "$derivative",
    "$integral",
    "$expMovingAvg",
    "$covariancePop",
    "$covarianceSamp",
    "$locf",
    "$linearFill",
];

const PATHS: &[&str] = &[
    "a", "b", "l", "l.0", "o.x", "o", "_id", "l.$", "l.$[]", "l.$[e]", "n.m", "", ".", "a.", "$a",
    "l.99999", "s",
];

/// A random generator of filters, updates, expressions and pipelines.
pub(super) struct Language<'r> {
    pub random: &'r mut Random,
    pub values: &'r [Bson],
}

impl Language<'_> {
    pub(super) fn anything(&mut self) -> Bson {
        self.random.one_of(self.values)
    }

    fn name(&mut self, of: Vocabulary) -> &'static str {
        self.random.one_of(&of.names())
    }

    fn path(&mut self) -> &'static str {
        self.random.one_of(PATHS)
    }

    /// A plausible value for the field `name` of an argument or a command.
    pub(super) fn likely(&mut self, name: &str, depth: usize) -> Bson {
        match name {
            "boundaries" => vec![0, 2, 5, 100].into(),
            "buckets" | "n" | "limit" | "size" | "N" | "maxDepth" | "binSize" | "by" | "$slice"
            | "$position" | "skip" | "batchSize" => self.random.one_of(&[1, 2, 3, 5]).into(),
            "granularity" => self.random.one_of(&["R5", "1-2-5", "POWERSOF2"]).into(),
            "unit" => self
                .random
                .one_of(&[
                    "year",
                    "quarter",
                    "month",
                    "week",
                    "day",
                    "hour",
                    "millisecond",
                ])
                .into(),
            "startDate" | "endDate" | "date" => {
                DateTime::from_millis(self.random.below(1 << 40) as i64).into()
            }
            "timezone" => self
                .random
                .one_of(&["UTC", "+02:30", "America/New_York"])
                .into(),
            "format" => "%Y-%m-%d %H:%M".into(),
            "dateString" => "2024-02-29 10:00".into(),
            "input" | "inputs" => self.random.one_of(&[
                Bson::from("$l"),
                "$s".into(),
                "$a".into(),
                "$o".into(),
                vec!["$l", "$l"].into(),
            ]),
            "as" | "depthField" | "includeArrayIndex" => {
                self.random.one_of(&["e", "x", "o.y"]).into()
            }
            "cond" | "if" => doc! { "$gt": ["$$this", 1] }.into(),
            "in" => self.random.one_of(&[
                Bson::from("$$this"),
                vec!["$$value"].into(),
                doc! { "v": "$$value" }.into(),
            ]),
            "vars" | "let" => doc! { "v": 1 }.into(),
            "field" | "localField" | "foreignField" | "connectFromField" | "connectToField" => {
                self.random.one_of(&["a", "b", "l"]).into()
            }
            "path" | "startWith" | "groupBy" | "partitionBy" => {
                self.random.one_of(&["$l", "$a", "$o.x"]).into()
            }
            "from" | "coll" | "collection" => "c".into(),
            "pipeline" => self.pipeline(depth + 1).into(),
            "range" => doc! { "step": 1, "bounds": "full" }.into(),
            "sortBy" | "sort" | "$sort" => {
                doc! { self.random.one_of(&["a", "l", "o.x"]): self.random.one_of(&[1, -1]) }.into()
            }
            "method" => "approximate".into(),
            "p" => vec![0.5, 0.9].into(),
            "regex" => self.random.one_of(&["a|(b)", "^x+", ".*"]).into(),
            "options" | "$options" => "i".into(),
            "find" | "replacement" | "chars" => "x".into(),
            "newRoot" => self.random.one_of(&["$o", "$$ROOT"]).into(),
            "branches" => vec![doc! { "case": true, "then": 1 }].into(),
            "to" => self
                .random
                .one_of(&[
                    "int", "string", "date", "decimal", "bool", "objectId", "binData",
                ])
                .into(),
            "$each" => vec![1, 2].into(),
            "and" | "or" | "xor" | "amount" | "year" | "month" | "day" => self
                .random
                .below(9_999)
                .try_into()
                .map_or(Bson::Null, Bson::Int32),
            "$type" => self.random.one_of(&["date", "timestamp"]).into(),
            "$search" => "x \"y\" -z".into(),
            "output" => doc! { "n": { "$sum": 1 } }.into(),
            "filter" | "query" | "q" => self.filter(depth + 1).into(),
            "update" | "u" => self.update(depth + 1),
            "key" => doc! { self.path(): 1 }.into(),
            _ => self.expression(depth + 1),
        }
    }

    fn argument(&mut self, name: &str, depth: usize) -> Bson {
        match self.random.percent(70) {
            true => self.likely(name, depth),
            false => self.anything(),
        }
    }

    /// The argument of an operator or a stage.
    fn arguments(&mut self, operator: &str, depth: usize) -> Bson {
        let named = NAMED.iter().find(|(name, _)| *name == operator);
        if let Some((_, parts)) = named
            && self.random.percent(80)
        {
            let mut arguments = Document::new();
            for part in *parts {
                if self.random.percent(85) {
                    arguments.insert(*part, self.argument(part, depth));
                }
            }
            return arguments.into();
        }
        if self.random.percent(30) {
            return self.anything();
        }
        let count = self.random.below(4);
        let operands = (0..count).map(|_| match self.random.percent(50) {
            true => self.anything(),
            false => self.expression(depth + 1),
        });
        operands.collect::<Vec<_>>().into()
    }

    pub(super) fn expression(&mut self, depth: usize) -> Bson {
        if depth > 3 || self.random.percent(25) {
            return self.random.one_of(&[
                Bson::from("$a"),
                "$l".into(),
                "$s".into(),
                "$o".into(),
                3.into(),
                "$d".into(),
            ]);
        }
        let name = self.name(Vocabulary::ExpressionOperators);
        doc! { name: self.arguments(name, depth) }.into()
    }

    pub(super) fn filter(&mut self, depth: usize) -> Document {
        match self.random.below(8) {
            0 => doc! { self.path(): self.anything() },
            1 => doc! { "$expr": self.expression(depth) },
            2 if depth < 3 => {
                let clause = self.name(Vocabulary::FilterClauses);
                let clauses: Vec<Document> = (0..2).map(|_| self.filter(depth + 1)).collect();
                match self.random.percent(70) {
                    true => doc! { clause: clauses },
                    false => doc! { clause: self.anything() },
                }
            }
            3 if depth < 3 => doc! { self.path(): { "$elemMatch": self.filter(depth + 1) } },
            4 => doc! {},
            _ => {
                let operator = self.name(Vocabulary::FilterOperators);
                let value = match self.random.percent(20) {
                    true => vec![self.anything(), self.anything()].into(),
                    false => self.anything(),
                };
                doc! { self.path(): { operator: value } }
            }
        }
    }

    pub(super) fn update(&mut self, depth: usize) -> Bson {
        match self.random.below(10) {
            0 => self.anything(),
            1 => doc! { self.path(): self.anything() }.into(),
            2 | 3 => {
                let stage = self.random.one_of(&[
                    "$set",
                    "$unset",
                    "$project",
                    "$replaceWith",
                    "$addFields",
                    "$replaceRoot",
                ]);
                vec![self.stage_of(stage, depth)].into()
            }
            _ => {
                let modifier = self.name(Vocabulary::UpdateModifiers);
                let argument = match self.random.percent(30) {
                    true => self.arguments(modifier, depth),
                    false => self.anything(),
                };
                doc! { modifier: { self.path(): argument } }.into()
            }
        }
    }

    fn accumulated(&mut self, depth: usize) -> Document {
        let accumulator = self.name(Vocabulary::Accumulators);
        doc! { accumulator: self.arguments(accumulator, depth) }
    }

    fn window(&mut self) -> Document {
        let bounds = vec![self.argument("by", 3), self.argument("by", 3)];
        doc! { self.random.one_of(&["documents", "range"]): bounds }
    }

    fn stage_of(&mut self, stage: &str, depth: usize) -> Document {
        let argument: Bson = match stage {
            _ if self.random.percent(12) => self.anything(),
            "$match" => self.filter(depth).into(),
            "$set" | "$addFields" | "$project" => {
                doc! { self.path(): self.expression(depth) }.into()
            }
            "$replaceWith" | "$sortByCount" | "$redact" => self.expression(depth),
            "$group" => doc! { "_id": self.expression(depth), "x": self.accumulated(depth) }.into(),
            "$facet" => doc! { "x": self.pipeline(depth + 1) }.into(),
            "$setWindowFields" => {
                let mut function = match self.random.percent(50) {
                    true => self.accumulated(depth),
                    false => {
                        let name = self.random.one_of(WINDOW_FUNCTIONS);
                        doc! { name: self.arguments(name, depth) }
                    }
                };
                if self.random.percent(60) {
                    function.insert("window", self.window());
                }
                doc! { "sortBy": { self.random.one_of(&["a", "d"]): 1 }, "output": { "x": function } }.into()
            }
            _ => self.arguments(stage, depth),
        };
        doc! { stage: argument }
    }

    pub(super) fn pipeline(&mut self, depth: usize) -> Vec<Document> {
        let stages = if depth > 2 {
            0
        } else {
            1 + self.random.below(3)
        };
        (0..stages)
            .map(|_| {
                let stage = self.name(Vocabulary::Stages);
                self.stage_of(stage, depth)
            })
            .collect()
    }

    /// A document to insert, which may be invalid.
    pub(super) fn stored(&mut self) -> Document {
        match self.random.percent(10) {
            true => {
                doc! { "a": nested(document::validate::NESTING_MAX - 2 + self.random.below(4), false) }
            }
            false => doc! { "a": self.anything(), self.path(): self.anything() },
        }
    }
}
