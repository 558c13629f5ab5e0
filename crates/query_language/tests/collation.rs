//! Tests which expressions, accumulators, stages and conditions use the command's collation, and
//! which always compare strings bytewise.

use std::sync::Arc;

use bson::raw::{RawArray, RawArrayBuf, RawBson, RawDocumentBuf};
use bson::{Bson, rawdoc};
use document::{Collation, DocumentError};
use query_language::Context;
use query_language::aggregation::{Collections, DocumentStream, Pipeline};
use query_language::expression::Expression;

fn parse(json: &str) -> RawBson {
    let json: serde_json::Value =
        serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"));
    let value = Bson::try_from(json).expect("Extended JSON");
    RawBson::try_from(value).expect("valid names")
}

/// The documents of every collection.
#[derive(Debug)]
struct Words;

fn words() -> DocumentStream {
    let words = ["a", "B", "A", "b"];
    let document = |(id, word)| Ok(rawdoc! { "_id": id, "s": word, "n": id });
    Box::new((1i32..).zip(words).map(document))
}

impl Collections for Words {
    fn aggregate(
        &self,
        _: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        Ok(Pipeline::parse(pipeline, context)?.run(words()))
    }
}

/// A context with a case-insensitive or the binary collation.
fn context(ignores_case: bool) -> Context {
    let english = rawdoc! { "locale": "en", "strength": 2 };
    let english = Collation::parse(&english).expect("valid");
    Context::at(0, 1)
        .with_collections(Arc::new(Words))
        .with_collation(english.filter(|_| ignores_case))
}

fn shown(value: RawBson) -> String {
    let value = Bson::try_from(value).expect("well-formed");
    value.into_relaxed_extjson().to_string()
}

/// An expression, its case-insensitive result, and its bytewise result.
const EXPRESSIONS: &[(&str, &str, &str)] = &[
    (r#"{"$cmp": ["a", "A"]}"#, "0", "1"),
    (r#"{"$eq": ["a", "A"]}"#, "true", "false"),
    (
        r#"{"$let": {"vars": {"x": ["a"]}, "in": {"$setUnion": [["A"], "$$x"]}}}"#,
        r#"["A"]"#,
        r#"["A","a"]"#,
    ),
    (r#"{"$ne": ["a", "A"]}"#, "false", "true"),
    (r#"{"$lt": ["a", "B"]}"#, "true", "false"),
    (r#"{"$lte": ["a", "A"]}"#, "true", "false"),
    (r#"{"$gt": ["a", "B"]}"#, "false", "true"),
    (r#"{"$gte": ["A", "a"]}"#, "true", "false"),
    (r#"{"$in": ["A", [1, "a"]]}"#, "true", "false"),
    (
        r#"{"$in": ["A", {"$concatArrays": [[1, "a"]]}]}"#,
        "true",
        "false",
    ),
    (r#"{"$indexOfArray": [[1, "a", "A"], "A"]}"#, "1", "2"),
    (
        r#"{"$setEquals": [["a", "B"], ["b", "A"]]}"#,
        "true",
        "false",
    ),
    (r#"{"$setIsSubset": [["a"], ["A", "c"]]}"#, "true", "false"),
    (
        r#"{"$setUnion": [["a", "B"], ["A", "b"]]}"#,
        r#"["a","B"]"#,
        r#"["A","B","a","b"]"#,
    ),
    (
        r#"{"$setIntersection": [["a", "B"], ["A", "c"]]}"#,
        r#"["a"]"#,
        "[]",
    ),
    (
        r#"{"$setDifference": [["a", "B"], ["A"]]}"#,
        r#"["B"]"#,
        r#"["a","B"]"#,
    ),
    (r#"{"$min": ["a", "B"]}"#, r#""a""#, r#""B""#),
    (r#"{"$max": ["a", "B"]}"#, r#""B""#, r#""a""#),
    (
        r#"{"$minN": {"n": 1, "input": ["a", "B"]}}"#,
        r#"["a"]"#,
        r#"["B"]"#,
    ),
    (
        r#"{"$maxN": {"n": 1, "input": ["a", "B"]}}"#,
        r#"["B"]"#,
        r#"["a"]"#,
    ),
    (
        r#"{"$sortArray": {"input": ["a", "B"], "sortBy": 1}}"#,
        r#"["a","B"]"#,
        r#"["B","a"]"#,
    ),
    (
        r#"{"$sortArray": {"input": [{"s": "a"}, {"s": "B"}], "sortBy": {"s": 1}}}"#,
        r#"[{"s":"a"},{"s":"B"}]"#,
        r#"[{"s":"B"},{"s":"a"}]"#,
    ),
    // Always bytewise.
    (r#"{"$strcasecmp": ["a", "B"]}"#, "-1", "-1"),
    (r#"{"$indexOfCP": ["aA", "A"]}"#, "1", "1"),
    (r#"{"$indexOfBytes": ["aA", "A"]}"#, "1", "1"),
    (r#"{"$split": ["aBa", "b"]}"#, r#"["aBa"]"#, r#"["aBa"]"#),
    (
        r#"{"$replaceAll": {"input": "aA", "find": "A", "replacement": "x"}}"#,
        r#""ax""#,
        r#""ax""#,
    ),
    (
        r#"{"$regexMatch": {"input": "a", "regex": "A"}}"#,
        "false",
        "false",
    ),
    (
        r#"{"$mergeObjects": [{"a": 1}, {"A": 2}]}"#,
        r#"{"a":1,"A":2}"#,
        r#"{"a":1,"A":2}"#,
    ),
];

/// A pipeline over `a B A b` (`_id` and `n` 1 to 4), its case-insensitive result, and its bytewise
/// result.
const PIPELINES: &[(&str, &str, &str)] = &[
    (
        r#"[{"$match": {"s": "A"}}, {"$project": {"_id": 1}}]"#,
        r#"{"_id":1} {"_id":3}"#,
        r#"{"_id":3}"#,
    ),
    (
        r#"[{"$match": {"s": {"$in": ["A"]}}}, {"$count": "n"}]"#,
        r#"{"n":2}"#,
        r#"{"n":1}"#,
    ),
    (
        r#"[{"$match": {"$expr": {"$eq": ["$s", "A"]}}}, {"$count": "n"}]"#,
        r#"{"n":2}"#,
        r#"{"n":1}"#,
    ),
    (
        r#"[{"$sort": {"s": 1, "_id": 1}}, {"$group": {"_id": 0, "all": {"$push": "$_id"}}}]"#,
        r#"{"_id":0,"all":[1,3,2,4]}"#,
        r#"{"_id":0,"all":[3,2,1,4]}"#,
    ),
    (
        r#"[{"$group": {"_id": "$s"}}, {"$count": "n"}]"#,
        r#"{"n":2}"#,
        r#"{"n":4}"#,
    ),
    (
        r#"[{"$group": {"_id": {"of": "$s"}}}, {"$count": "n"}]"#,
        r#"{"n":2}"#,
        r#"{"n":4}"#,
    ),
    (
        r#"[{"$sortByCount": "$s"}, {"$count": "n"}]"#,
        r#"{"n":2}"#,
        r#"{"n":4}"#,
    ),
    (
        r#"[{"$bucket": {"groupBy": "$s", "boundaries": ["A", "B", "Z"], "default": "zz"}}]"#,
        r#"{"_id":"A","count":2} {"_id":"B","count":2}"#,
        r#"{"_id":"A","count":1} {"_id":"B","count":1} {"_id":"zz","count":2}"#,
    ),
    (
        r#"[{"$bucketAuto": {"groupBy": "$s", "buckets": 2}}]"#,
        r#"{"_id":{"min":"a","max":"B"},"count":2} {"_id":{"min":"B","max":"b"},"count":2}"#,
        r#"{"_id":{"min":"A","max":"a"},"count":2} {"_id":{"min":"a","max":"b"},"count":2}"#,
    ),
    (
        r#"[{"$setWindowFields": {"partitionBy": "$s", "output": {"c": {"$count": {}}}}}, {"$match": {"c": 2}}, {"$count": "n"}]"#,
        r#"{"n":4}"#,
        "",
    ),
    (
        r#"[{"$setWindowFields": {"sortBy": {"s": 1}, "output": {"r": {"$denseRank": {}}}}}, {"$group": {"_id": 0, "r": {"$max": "$r"}}}]"#,
        r#"{"_id":0,"r":2}"#,
        r#"{"_id":0,"r":4}"#,
    ),
    (
        r#"[{"$set": {"v": {"$cond": [{"$lt": ["$n", 3]}, "$n", null]}}},
            {"$fill": {"partitionByFields": ["s"], "sortBy": {"n": 1}, "output": {"v": {"method": "locf"}}}},
            {"$match": {"v": null}}, {"$count": "n"}]"#,
        "",
        r#"{"n":2}"#,
    ),
    (
        r#"[{"$densify": {"field": "n", "partitionByFields": ["s"], "range": {"step": 1, "bounds": "partition"}}}, {"$count": "n"}]"#,
        r#"{"n":6}"#,
        r#"{"n":4}"#,
    ),
    (
        r#"[{"$limit": 1}, {"$lookup": {"from": "w", "localField": "s", "foreignField": "s", "as": "w"}}, {"$project": {"_id": 0, "n": {"$size": "$w"}}}]"#,
        r#"{"n":2}"#,
        r#"{"n":1}"#,
    ),
    (
        r#"[{"$limit": 1}, {"$graphLookup": {"from": "w", "startWith": "$s", "connectFromField": "s", "connectToField": "s", "as": "w"}},
            {"$project": {"_id": 0, "n": {"$size": "$w"}}}]"#,
        r#"{"n":2}"#,
        r#"{"n":1}"#,
    ),
    (
        r#"[{"$group": {"_id": 0, "min": {"$min": "$s"}, "max": {"$max": "$s"}, "set": {"$addToSet": "$s"}}}]"#,
        r#"{"_id":0,"min":"a","max":"B","set":["a","B"]}"#,
        r#"{"_id":0,"min":"A","max":"b","set":["A","B","a","b"]}"#,
    ),
    (
        r#"[{"$group": {"_id": 0, "min": {"$minN": {"n": 2, "input": "$s"}}, "max": {"$maxN": {"n": 3, "input": "$s"}}}}]"#,
        r#"{"_id":0,"min":["a","A"],"max":["b","B","A"]}"#,
        r#"{"_id":0,"min":["A","B"],"max":["b","a","B"]}"#,
    ),
    (
        r#"[{"$group": {"_id": 0, "top": {"$top": {"sortBy": {"s": 1}, "output": "$_id"}},
                        "two": {"$topN": {"n": 2, "sortBy": {"s": 1}, "output": "$_id"}},
                        "last": {"$bottomN": {"n": 2, "sortBy": {"s": 1}, "output": "$_id"}}}}]"#,
        r#"{"_id":0,"top":1,"two":[1,3],"last":[2,4]}"#,
        r#"{"_id":0,"top":3,"two":[3,2],"last":[1,4]}"#,
    ),
    // Always bytewise.
    (
        r#"[{"$match": {"$jsonSchema": {"properties": {"s": {"enum": ["A"]}}}}}, {"$count": "n"}]"#,
        r#"{"n":1}"#,
        r#"{"n":1}"#,
    ),
    (
        r#"[{"$group": {"_id": 0, "all": {"$push": "$s"}}}, {"$match": {"$jsonSchema": {"properties": {"all": {"uniqueItems": true}}}}}, {"$count": "n"}]"#,
        r#"{"n":1}"#,
        r#"{"n":1}"#,
    ),
    (
        r#"[{"$match": {"s": {"$regex": "^A"}}}, {"$count": "n"}]"#,
        r#"{"n":1}"#,
        r#"{"n":1}"#,
    ),
];

#[test]
fn expressions_use_the_collation_unless_they_are_bytewise() {
    for (written, ignoring_case, by_bytes) in EXPRESSIONS {
        for (ignores_case, expected) in [(true, ignoring_case), (false, by_bytes)] {
            let parsed = parse(written);
            let parsed = Expression::parse(parsed.as_raw_bson_ref(), &context(ignores_case));
            let nothing = RawDocumentBuf::new();
            let expression = parsed.expect("valid");
            let value = expression.evaluate(&nothing).expect("evaluates");
            let value = shown(value.expect("there").into_owned());
            assert_eq!(value, *expected, "{written}, ignoring case: {ignores_case}");
        }
    }
}

#[test]
fn stages_and_accumulators_use_the_collation_unless_they_are_bytewise() {
    for (written, ignoring_case, by_bytes) in PIPELINES {
        for (ignores_case, expected) in [(true, ignoring_case), (false, by_bytes)] {
            let RawBson::Array(stages) = parse(written) else {
                panic!("a pipeline is an array");
            };
            let stages: RawArrayBuf = stages;
            let pipeline = Pipeline::parse(&stages, &context(ignores_case)).expect("valid");
            let rows: Vec<String> = pipeline
                .run(words())
                .map(|row| shown(RawBson::Document(row.expect("no stage fails"))))
                .collect();
            assert_eq!(
                rows.join(" "),
                *expected,
                "{written}, ignoring case: {ignores_case}"
            );
        }
    }
}
