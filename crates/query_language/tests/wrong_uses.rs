//! Invalid uses of filter operators, expressions, accumulators, stages and projections, with the
//! error codes of MongoDB 8.0.

use std::sync::Arc;

use bson::Bson;
use bson::raw::{RawArray, RawArrayBuf, RawBson, RawDocumentBuf};
use document::DocumentError;
use query_language::Context;
use query_language::aggregation::{Collections, DocumentStream, Pipeline};
use query_language::expression::Expression;
use query_language::filter::Filter;
use query_language::projection::Projection;

const FILTERS: &[(&str, i32)] = &[
    (r#"{"$nope": 1}"#, 2),
    (r#"{"a": {"$nope": 1}}"#, 2),
    (r#"{"a": {"$gt": 1, "b": 2}}"#, 2),
    (r#"{"$and": 5}"#, 2),
    (r#"{"$and": []}"#, 2),
    (r#"{"$or": [5]}"#, 2),
    (r#"{"$nor": {}}"#, 2),
    (r#"{"a": {"$not": 5}}"#, 2),
    (r#"{"a": {"$not": {}}}"#, 2),
    (r#"{"a": {"$in": 5}}"#, 2),
    (r#"{"a": {"$nin": {"x": 1}}}"#, 2),
    (r#"{"a": {"$in": [{"$gt": 1}]}}"#, 2),
    (r#"{"a": {"$all": 5}}"#, 2),
    (r#"{"a": {"$all": [{"$gt": 1}]}}"#, 2),
    (r#"{"a": {"$elemMatch": 5}}"#, 2),
    (r#"{"a": {"$mod": 5}}"#, 2),
    (r#"{"a": {"$mod": [1]}}"#, 2),
    (r#"{"a": {"$mod": [1, 2, 3]}}"#, 2),
    (r#"{"a": {"$mod": [0, 1]}}"#, 2),
    (r#"{"a": {"$mod": ["x", 1]}}"#, 2),
    (r#"{"a": {"$size": "x"}}"#, 2),
    (r#"{"a": {"$size": -1}}"#, 2),
    (r#"{"a": {"$type": "nope"}}"#, 2),
    (r#"{"a": {"$type": 99}}"#, 2),
    (r#"{"a": {"$type": []}}"#, 9),
    (r#"{"a": {"$type": {}}}"#, 14),
    (r#"{"a": {"$regex": 5}}"#, 2),
    (r#"{"a": {"$options": "i"}}"#, 2),
    (r#"{"a": {"$regex": "a", "$options": 5}}"#, 2),
    (r#"{"a": {"$regex": "("}}"#, 51091),
    (r#"{"a": {"$regex": "a", "$options": "q"}}"#, 51108),
    (
        r#"{"a": {"$ne": {"$regularExpression": {"pattern": "a", "options": ""}}}}"#,
        2,
    ),
    (
        r#"{"a": {"$gt": {"$regularExpression": {"pattern": "a", "options": ""}}}}"#,
        2,
    ),
    (r#"{"a": {"$elemMatch": {"$expr": true}}}"#, 2),
    (r#"{"$expr": {"$nope": 1}}"#, 168),
    (r#"{"$expr": "$$nope"}"#, 17276),
    (r#"{"$sampleRate": 2}"#, 2),
    (r#"{"$alwaysTrue": 2}"#, 9),
    (r#"{"$jsonSchema": 5}"#, 14),
    (r#"{"$jsonSchema": {"nope": 1}}"#, 9),
    (r#"{"$jsonSchema": {"type": "integer"}}"#, 9),
    (r#"{"$jsonSchema": {"type": 5}}"#, 14),
    (
        r#"{"$jsonSchema": {"type": "string", "bsonType": "string"}}"#,
        9,
    ),
    (r#"{"$jsonSchema": {"bsonType": "nope"}}"#, 2),
    (r#"{"$jsonSchema": {"required": "a"}}"#, 14),
    (r#"{"$jsonSchema": {"required": []}}"#, 9),
    (r#"{"$jsonSchema": {"required": ["a", "a"]}}"#, 9),
    (r#"{"$jsonSchema": {"enum": 5}}"#, 14),
    (r#"{"$jsonSchema": {"enum": []}}"#, 9),
    (r#"{"$jsonSchema": {"minimum": "a"}}"#, 14),
    (r#"{"$jsonSchema": {"exclusiveMinimum": true}}"#, 9),
    (r#"{"$jsonSchema": {"minLength": -1}}"#, 9),
    (r#"{"$jsonSchema": {"multipleOf": "a"}}"#, 14),
    (r#"{"$jsonSchema": {"multipleOf": 0}}"#, 9),
    (r#"{"$jsonSchema": {"pattern": 5}}"#, 14),
    (r#"{"$jsonSchema": {"uniqueItems": 1}}"#, 14),
    (r#"{"$jsonSchema": {"items": 5}}"#, 14),
    (r#"{"$jsonSchema": {"properties": 5}}"#, 14),
    (r#"{"$jsonSchema": {"properties": {"a": 5}}}"#, 14),
    (r#"{"$jsonSchema": {"additionalProperties": 5}}"#, 14),
    (r#"{"$jsonSchema": {"allOf": 5}}"#, 14),
    (r#"{"$jsonSchema": {"allOf": []}}"#, 2),
    (r#"{"$jsonSchema": {"not": 5}}"#, 14),
    (r#"{"$jsonSchema": {"title": 5}}"#, 14),
    (r#"{"$jsonSchema": {"$ref": "x"}}"#, 9),
    (r#"{"$jsonSchema": {"encrypt": 5}}"#, 14),
    (r#"{"$jsonSchema": {"encrypt": {}, "type": "object"}}"#, 9),
    (
        r#"{"$jsonSchema": {"encrypt": {}, "bsonType": "object"}}"#,
        9,
    ),
];

/// Expressions that are rejected during parsing or evaluation.
const EXPRESSIONS: &[(&str, i32)] = &[
    (r#"{"$nope": 1}"#, 168),
    (r#"{"$abs": 1, "$add": []}"#, 15983),
    (r#""$""#, 16872),
    (r#""$a.""#, 40353),
    (r#""$a..b""#, 15998),
    (r#""$a.$b""#, 16410),
    ("\"$a\\u0000b\"", 16411),
    (r#"{"a.b": 1}"#, 16412),
    (r#""$$nope""#, 17276),
    (r#"{"$abs": [1, 2]}"#, 16020),
    (r#"{"$abs": "a"}"#, 28765),
    (r#"{"$cmp": [1]}"#, 16020),
    (r#"{"$mod": [1, 0]}"#, 16610),
    (r#"{"$mod": ["a", 1]}"#, 16611),
    (r#"{"$divide": [1, 0]}"#, 2),
    (r#"{"$in": [1, 5]}"#, 40081),
    (r#"{"$size": 5}"#, 17124),
    (r#"{"$arrayElemAt": [5, 0]}"#, 28689),
    (r#"{"$arrayElemAt": [[1], "a"]}"#, 28690),
    (r#"{"$arrayElemAt": [[1], 1.5]}"#, 28691),
    (r#"{"$indexOfArray": [5, 1]}"#, 40090),
    (r#"{"$indexOfArray": [[1], 1, "a"]}"#, 40096),
    (r#"{"$indexOfArray": [[1], 1, -1]}"#, 40097),
    (r#"{"$concatArrays": [5]}"#, 28664),
    (r#"{"$reverseArray": 5}"#, 34435),
    (r#"{"$range": ["a", 1]}"#, 34443),
    (r#"{"$range": [0, 1, 0]}"#, 34449),
    (r#"{"$slice": [5, 1]}"#, 28724),
    (r#"{"$slice": [[1], 0, 0]}"#, 28729),
    (r#"{"$setUnion": [5]}"#, 17043),
    (r#"{"$setIntersection": [5]}"#, 17047),
    (r#"{"$setDifference": [5, []]}"#, 17048),
    (r#"{"$setDifference": [[], 5]}"#, 17049),
    (r#"{"$setIsSubset": [5, []]}"#, 17046),
    (r#"{"$setIsSubset": [[], 5]}"#, 17042),
    (r#"{"$setEquals": [5, []]}"#, 5887502),
    (r#"{"$setEquals": [[]]}"#, 17045),
    (r#"{"$anyElementTrue": 5}"#, 17041),
    (r#"{"$allElementsTrue": 5}"#, 17040),
    (r#"{"$arrayToObject": 5}"#, 40386),
    (r#"{"$arrayToObject": [[0]]}"#, 40398),
    (r#"{"$arrayToObject": [[["a"]]]}"#, 40397),
    (r#"{"$arrayToObject": [[[1, 2]]]}"#, 40395),
    (
        r#"{"$arrayToObject": [[["a", 1], {"k": "b", "v": 1}]]}"#,
        40396,
    ),
    (
        r#"{"$arrayToObject": [[{"k": "b", "v": 1}, ["a", 1]]]}"#,
        40391,
    ),
    (r#"{"$arrayToObject": [[{"k": "b"}]]}"#, 40392),
    (r#"{"$arrayToObject": [[{"x": "b", "y": 1}]]}"#, 40393),
    (r#"{"$arrayToObject": [[{"k": 1, "v": 1}]]}"#, 40394),
    ("{\"$arrayToObject\": [[[\"a\\u0000b\", 1]]]}", 4940400),
    (
        "{\"$arrayToObject\": [[{\"k\": \"a\\u0000b\", \"v\": 1}]]}",
        4940401,
    ),
    (r#"{"$objectToArray": 5}"#, 40390),
    (r#"{"$mergeObjects": 5}"#, 40400),
    (r#"{"$zip": 5}"#, 34460),
    (r#"{"$zip": {"inputs": 5}}"#, 34461),
    (r#"{"$zip": {"inputs": [[1]], "defaults": 5}}"#, 34462),
    (
        r#"{"$zip": {"inputs": [[1]], "useLongestLength": 5}}"#,
        34463,
    ),
    (r#"{"$zip": {"inputs": [[1]], "x": 5}}"#, 34464),
    (r#"{"$zip": {"inputs": []}}"#, 34465),
    (r#"{"$zip": {"inputs": [[1]], "defaults": [1]}}"#, 34466),
    (
        r#"{"$zip": {"inputs": [[1]], "defaults": [1, 2], "useLongestLength": true}}"#,
        34467,
    ),
    (r#"{"$zip": {"inputs": [5]}}"#, 34468),
    (r#"{"$map": 5}"#, 16878),
    (r#"{"$map": {"input": [], "in": 1, "x": 1}}"#, 16879),
    (r#"{"$map": {"in": 1}}"#, 16880),
    (r#"{"$map": {"input": []}}"#, 16882),
    (r#"{"$map": {"input": 5, "in": 1}}"#, 16883),
    (r#"{"$filter": 5}"#, 28646),
    (r#"{"$filter": {"input": [], "cond": 1, "x": 1}}"#, 28647),
    (r#"{"$filter": {"cond": 1}}"#, 28648),
    (r#"{"$filter": {"input": []}}"#, 28650),
    (r#"{"$filter": {"input": 5, "cond": 1}}"#, 28651),
    (
        r#"{"$filter": {"input": [1], "cond": 1, "limit": 1.5}}"#,
        327391,
    ),
    (
        r#"{"$filter": {"input": [1], "cond": 1, "limit": 0}}"#,
        327392,
    ),
    (r#"{"$reduce": 5}"#, 40075),
    (
        r#"{"$reduce": {"input": [], "initialValue": 0, "in": 1, "x": 1}}"#,
        40076,
    ),
    (r#"{"$reduce": {"initialValue": 0, "in": 1}}"#, 40077),
    (r#"{"$reduce": {"input": [], "in": 1}}"#, 40078),
    (r#"{"$reduce": {"input": [], "initialValue": 0}}"#, 40079),
    (
        r#"{"$reduce": {"input": 5, "initialValue": 0, "in": 1}}"#,
        40080,
    ),
    (r#"{"$let": 5}"#, 16874),
    (r#"{"$let": {"vars": {}, "in": 1, "x": 1}}"#, 16875),
    (r#"{"$let": {"in": 1}}"#, 16876),
    (r#"{"$let": {"vars": {}}}"#, 16877),
    (r#"{"$let": {"vars": {"A": 1}, "in": 1}}"#, 9),
    (r#"{"$cond": [1, 2]}"#, 16020),
    (r#"{"$cond": {"then": 1, "else": 1}}"#, 17080),
    (r#"{"$cond": {"if": 1, "else": 1}}"#, 17081),
    (r#"{"$cond": {"if": 1, "then": 1}}"#, 17082),
    (
        r#"{"$cond": {"if": 1, "then": 1, "else": 1, "x": 1}}"#,
        17083,
    ),
    (r#"{"$switch": 5}"#, 40060),
    (r#"{"$switch": {"branches": 5}}"#, 40061),
    (r#"{"$switch": {"branches": [5]}}"#, 40062),
    (r#"{"$switch": {"branches": [{"x": 1}]}}"#, 40063),
    (r#"{"$switch": {"branches": [{"then": 1}]}}"#, 40064),
    (r#"{"$switch": {"branches": [{"case": 1}]}}"#, 40065),
    (
        r#"{"$switch": {"branches": [{"case": false, "then": 1}]}}"#,
        40069,
    ),
    (r#"{"$switch": {"branches": [], "x": 1}}"#, 40067),
    (r#"{"$switch": {"branches": []}}"#, 40068),
    (r#"{"$ifNull": [1]}"#, 1257300),
    (r#"{"$convert": 5}"#, 9),
    (r#"{"$convert": {"input": 1}}"#, 9),
    (r#"{"$convert": {"input": "a", "to": "int"}}"#, 241),
    (r#"{"$convert": {"input": 1, "to": "nope"}}"#, 2),
    (r#"{"$toInt": "a"}"#, 241),
    (r#"{"$dateFromString": 5}"#, 40540),
    (
        r#"{"$dateFromString": {"dateString": "2020-01-01", "x": 1}}"#,
        40541,
    ),
    (r#"{"$dateFromString": {}}"#, 40542),
    (r#"{"$dateFromString": {"dateString": 5}}"#, 241),
    (
        r#"{"$dateFromString": {"dateString": "2020", "format": 5}}"#,
        40684,
    ),
    (
        r#"{"$dateFromString": {"dateString": "1992", "format": "%n"}}"#,
        18536,
    ),
    (
        r#"{"$dateFromString": {"dateString": "2020-01-01", "timezone": "nope"}}"#,
        40485,
    ),
    (r#"{"$dateToString": 5}"#, 18629),
    (r#"{"$dateToString": {}}"#, 18628),
    (
        r#"{"$dateToString": {"date": {"$date": 0}, "format": 5}}"#,
        18533,
    ),
    (r#"{"$dateToString": {"date": 5}}"#, 16006),
    (r#"{"$getField": {"input": {"a": 1}}}"#, 3041702),
    (r#"{"$getField": {"field": "a"}}"#, 3041703),
    (
        r#"{"$getField": {"field": true, "input": {"a": 1}}}"#,
        3041704,
    ),
    (
        r#"{"$getField": {"field": "a", "input": {"a": 1}, "x": 1}}"#,
        3041701,
    ),
    (r#"{"$setField": 5}"#, 4161100),
    (
        r#"{"$setField": {"field": "a", "input": {}, "value": 1, "x": 1}}"#,
        4161101,
    ),
    (r#"{"$setField": {"input": {}, "value": 1}}"#, 4161102),
    (r#"{"$setField": {"field": "a", "input": {}}}"#, 4161103),
    (
        r#"{"$setField": {"field": "a", "input": 5, "value": 1}}"#,
        4161105,
    ),
    (
        r#"{"$setField": {"field": {"$concat": ["a"]}, "input": {}, "value": 1}}"#,
        4161106,
    ),
    (
        r#"{"$setField": {"field": 5, "input": {}, "value": 1}}"#,
        4161107,
    ),
    (r#"{"$setField": {"field": "a", "value": 1}}"#, 4161109),
    (
        "{\"$setField\": {\"field\": \"a\\u0000b\", \"input\": {}, \"value\": 1}}",
        9534700,
    ),
    (
        "{\"$unsetField\": {\"field\": \"a\\u0000b\", \"input\": {}}}",
        9534700,
    ),
    (r#"{"$split": [5, "a"]}"#, 40085),
    (r#"{"$split": ["a", 5]}"#, 40086),
    (r#"{"$split": ["a", ""]}"#, 40087),
    (r#"{"$strLenCP": 5}"#, 34471),
    (r#"{"$strLenBytes": 5}"#, 34473),
    (r#"{"$indexOfBytes": [5, "a"]}"#, 40091),
    (r#"{"$indexOfBytes": ["a", 5]}"#, 40092),
    (r#"{"$indexOfCP": [5, "a"]}"#, 40093),
    (r#"{"$indexOfCP": ["a", 5]}"#, 40094),
    (r#"{"$trim": 5}"#, 50696),
    (r#"{"$trim": {"input": "a", "x": 1}}"#, 50694),
    (r#"{"$trim": {}}"#, 50695),
    (r#"{"$trim": {"input": 5}}"#, 50699),
    (r#"{"$trim": {"input": "a", "chars": 5}}"#, 50700),
    (r#"{"$regexMatch": 5}"#, 51103),
    (r#"{"$regexMatch": {"input": 5, "regex": "a"}}"#, 51104),
    (r#"{"$regexMatch": {"input": "a", "regex": 5}}"#, 51105),
    (
        r#"{"$regexMatch": {"input": "a", "regex": "a", "options": 5}}"#,
        51106,
    ),
    (r#"{"$regexMatch": {"input": "a", "regex": "("}}"#, 51111),
    (r#"{"$firstN": {"n": "a", "input": []}}"#, 5787902),
    (r#"{"$firstN": {"n": 1.5, "input": []}}"#, 5787903),
    (r#"{"$firstN": {"n": 0, "input": []}}"#, 5787908),
    (r#"{"$firstN": {"n": 1, "input": 5}}"#, 5788200),
    (r#"{"$firstN": {"input": []}}"#, 5787906),
    (r#"{"$firstN": {"n": 1}}"#, 5787907),
    (r#"{"$sortArray": 5}"#, 2942500),
    (
        r#"{"$sortArray": {"input": [], "sortBy": 1, "x": 1}}"#,
        2942501,
    ),
    (r#"{"$sortArray": {"sortBy": 1}}"#, 2942502),
    (r#"{"$sortArray": {"input": []}}"#, 2942503),
    (r#"{"$sortArray": {"input": 5, "sortBy": 1}}"#, 2942504),
    (r#"{"$log": ["a", 5]}"#, 28756),
    (r#"{"$log": [5, "a"]}"#, 28757),
    (r#"{"$log": [0, 5]}"#, 28758),
    (r#"{"$log": [5, 0]}"#, 28759),
    (r#"{"$log": [5, 1]}"#, 28759),
    (r#"{"$log10": "a"}"#, 28765),
    (r#"{"$log10": 0}"#, 28761),
    (r#"{"$ln": 0}"#, 28766),
    (r#"{"$exp": "a"}"#, 28765),
    (r#"{"$pow": ["a", 5]}"#, 28762),
    (r#"{"$pow": [5, "a"]}"#, 28763),
    (r#"{"$pow": [0, -1]}"#, 28764),
    (r#"{"$divide": ["a", 5]}"#, 14),
    (r#"{"$dateAdd": {"unit": "day", "amount": 1}}"#, 5166402),
    (
        r#"{"$dateAdd": {"startDate": {"$date": 0}, "amount": 1}}"#,
        5166402,
    ),
    (
        r#"{"$dateAdd": {"startDate": {"$date": 0}, "unit": "day", "amount": 1, "x": 1}}"#,
        5166401,
    ),
    (
        r#"{"$dateAdd": {"startDate": "a", "unit": "day", "amount": 1}}"#,
        5166403,
    ),
    (
        r#"{"$dateAdd": {"startDate": {"$date": 0}, "unit": 1, "amount": 1}}"#,
        5439013,
    ),
    (
        r#"{"$dateAdd": {"startDate": {"$date": 0}, "unit": "epoch", "amount": 1}}"#,
        9,
    ),
    (
        r#"{"$dateSubtract": {"startDate": {"$date": 0}, "unit": "day", "amount": 1.001}}"#,
        5166405,
    ),
    (
        r#"{"$dateSubtract": {"startDate": {"$date": 0}, "unit": "day", "amount": 1, "timezone": "Unknown"}}"#,
        40485,
    ),
    (r#"{"$dateTrunc": 5}"#, 5439007),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": "day", "x": 1}}"#,
        5439008,
    ),
    (r#"{"$dateTrunc": {"unit": "day"}}"#, 5439009),
    (r#"{"$dateTrunc": {"date": {"$date": 0}}}"#, 5439010),
    (r#"{"$dateTrunc": {"date": "a", "unit": "day"}}"#, 5439012),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": 1}}"#,
        5439013,
    ),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": "century"}}"#,
        9,
    ),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": "week", "startOfWeek": 1}}"#,
        5439015,
    ),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": "week", "startOfWeek": "FRIDIE"}}"#,
        5439016,
    ),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": "day", "binSize": 2.5}}"#,
        5439017,
    ),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": "day", "binSize": 0}}"#,
        5439018,
    ),
    (
        r#"{"$dateTrunc": {"date": {"$date": 0}, "unit": "day", "timezone": 1}}"#,
        40517,
    ),
    (
        r#"{"$dateDiff": {"startDate": "a", "endDate": {"$date": 0}, "unit": "day"}}"#,
        5166307,
    ),
    (
        r#"{"$dateDiff": {"startDate": {"$date": 0}, "endDate": 1, "unit": "day"}}"#,
        5166307,
    ),
    (
        r#"{"$dateDiff": {"startDate": {"$date": 0}, "endDate": {"$date": 0}, "unit": 5}}"#,
        5439013,
    ),
    (
        r#"{"$dateDiff": {"startDate": {"$date": 0}, "endDate": {"$date": 0}, "unit": "decade"}}"#,
        9,
    ),
    (
        r#"{"$dateDiff": {"startDate": {"$date": 0}, "endDate": {"$date": 0}, "unit": "week", "startOfWeek": "FRIDIE"}}"#,
        5439016,
    ),
    (r#"{"$concat": [5]}"#, 16702),
    (r#"{"$add": ["a", 1]}"#, 14),
    (r#"{"$add": [{"$date": 0}, {"$date": 0}]}"#, 16612),
    (r#"{"$subtract": ["a", 1]}"#, 14),
    (r#"{"$multiply": ["a", 2]}"#, 14),
    (r#"{"$sqrt": -1}"#, 28714),
    (r#"{"$acos": 2}"#, 50989),
    (r#"{"$round": ["a", 1]}"#, 51081),
    (r#"{"$round": [1.5, 3.2]}"#, 51082),
    (r#"{"$round": [1, 101]}"#, 51083),
    (r#"{"$substrBytes": ["a", "b", 1]}"#, 16034),
    (r#"{"$substrBytes": ["a", 0, "b"]}"#, 16035),
    (r#"{"$substrBytes": ["a", -1, 1]}"#, 50752),
    (r#"{"$substrCP": ["a", "b", 1]}"#, 34450),
    (r#"{"$substrCP": ["a", 1.5, 1]}"#, 34451),
    (r#"{"$substrCP": ["a", 0, "b"]}"#, 34452),
    (r#"{"$substrCP": ["a", 0, 1.5]}"#, 34453),
    (r#"{"$toUpper": [[1]]}"#, 16007),
    (r#"{"$replaceOne": 5}"#, 51751),
    (
        r#"{"$replaceOne": {"input": "a", "find": "a", "replacement": "a", "x": 1}}"#,
        51750,
    ),
    (
        r#"{"$replaceOne": {"find": "a", "replacement": "a"}}"#,
        51749,
    ),
    (
        r#"{"$replaceOne": {"input": "a", "replacement": "a"}}"#,
        51748,
    ),
    (r#"{"$replaceOne": {"input": "a", "find": "a"}}"#, 51747),
    (
        r#"{"$replaceAll": {"input": 5, "find": "a", "replacement": "a"}}"#,
        51746,
    ),
    (
        r#"{"$replaceAll": {"input": "a", "find": 5, "replacement": "a"}}"#,
        51745,
    ),
    (
        r#"{"$replaceAll": {"input": "a", "find": "a", "replacement": 5}}"#,
        51744,
    ),
    (r#"{"$dateFromParts": 5}"#, 40519),
    (r#"{"$dateFromParts": {"year": 2020, "x": 1}}"#, 40518),
    (r#"{"$dateFromParts": {"month": 1}}"#, 40516),
    (r#"{"$dateFromParts": {"year": 2020, "isoWeek": 1}}"#, 40489),
    (
        r#"{"$dateFromParts": {"isoWeekYear": 2020, "month": 1}}"#,
        40525,
    ),
    (r#"{"$dateFromParts": {"year": "a"}}"#, 40515),
    (r#"{"$dateFromParts": {"year": 10000}}"#, 40523),
    (r#"{"$dateToParts": 5}"#, 40524),
    (r#"{"$dateToParts": {"date": {"$date": 0}, "x": 1}}"#, 40520),
    (r#"{"$dateToParts": {}}"#, 40522),
    (
        r#"{"$dateToParts": {"date": {"$date": 0}, "iso8601": 5}}"#,
        40521,
    ),
    (r#"{"$year": 5}"#, 16006),
    (r#"{"$year": {"date": {"$date": 0}, "x": 1}}"#, 40535),
    (r#"{"$year": {"timezone": "UTC"}}"#, 40539),
    (r#"{"$year": [{"$date": 0}, {"$date": 0}]}"#, 40536),
    (r#"{"$binarySize": 5}"#, 51276),
    (r#"{"$bsonSize": 5}"#, 31393),
    (r#"{"$rand": {"a": 1}}"#, 3040501),
    (r#"{"$tsSecond": 5}"#, 5687301),
    (r#"{"$tsIncrement": 5}"#, 5687302),
    (r#"{"$meta": "nope"}"#, 17308),
];

/// Invalid accumulators, each tested as the only field of a `$group`.
const ACCUMULATORS: &[(&str, i32)] = &[
    ("5", 40234),
    ("{}", 40234),
    (r#"{"sum": 1}"#, 40234),
    (r#"{"$sum": 1, "$avg": 1}"#, 40238),
    (r#"{"$sum": [1, 2]}"#, 40237),
    (r#"{"$nope": 1}"#, 15952),
    (r#"{"$count": 5}"#, 14),
    (r#"{"$firstN": 5}"#, 5787801),
    (r#"{"$minN": 5}"#, 5787900),
    (r#"{"$minN": {"input": "$a", "n": "a"}}"#, 7548606),
    (r#"{"$minN": {"input": "$a", "n": 3.2}}"#, 7548606),
    (r#"{"$minN": {"input": "$a", "n": -1}}"#, 7548606),
    (r#"{"$minN": {"input": "$a"}}"#, 5787906),
    (r#"{"$minN": {"n": 1}}"#, 5787907),
    (r#"{"$minN": {"input": "$a", "n": 1, "x": 1}}"#, 5787901),
    (r#"{"$bottomN": 5}"#, 5788001),
    (
        r#"{"$bottomN": {"output": 1, "n": 2, "sortBy": {"a": 1}, "x": 1}}"#,
        5788002,
    ),
    (
        r#"{"$bottom": {"output": 1, "n": 2, "sortBy": {"a": 1}}}"#,
        5788002,
    ),
    (
        r#"{"$bottomN": {"output": 1, "sortBy": {"a": 1}}}"#,
        5788003,
    ),
    (r#"{"$bottomN": {"n": 2, "sortBy": {"a": 1}}}"#, 5788004),
    (r#"{"$bottomN": {"output": 1, "n": 2}}"#, 5788005),
    (
        r#"{"$bottomN": {"output": 1, "n": 2, "sortBy": "a"}}"#,
        10065,
    ),
    (
        r#"{"$bottomN": {"output": 1, "n": 2, "sortBy": {"a": "x"}}}"#,
        15974,
    ),
    (
        r#"{"$bottomN": {"output": 1, "n": 2, "sortBy": {"a": 2}}}"#,
        15975,
    ),
    (r#"{"$mergeObjects": 5}"#, 5911200),
    (r#"{"$median": {"input": "$a"}}"#, 40414),
    (r#"{"$median": {"input": "$a", "method": "exact"}}"#, 2),
    (
        r#"{"$percentile": {"input": "$a", "method": "approximate", "p": [2]}}"#,
        7750301,
    ),
];

const STAGES: &[(&str, i32)] = &[
    ("{}", 40323),
    (r#"{"$match": {}, "$limit": 1}"#, 40323),
    (r#"{"$nope": 1}"#, 40324),
    (r#"{"$match": 5}"#, 15959),
    (r#"{"$limit": 0}"#, 15958),
    (r#"{"$skip": -1}"#, 5107200),
    (r#"{"$sort": 5}"#, 15973),
    (r#"{"$sort": {}}"#, 15976),
    (r#"{"$sort": {"a": "x"}}"#, 15974),
    (r#"{"$sort": {"a": 2}}"#, 15975),
    (r#"{"$count": 5}"#, 40156),
    (r#"{"$count": ""}"#, 40157),
    (r#"{"$count": "$a"}"#, 40158),
    ("{\"$count\": \"a\\u0000\"}", 40159),
    (r#"{"$count": "a.b"}"#, 40160),
    (r#"{"$project": 5}"#, 15969),
    (r#"{"$project": {}}"#, 51272),
    (r#"{"$project": {"a": 1, "b": 0}}"#, 31254),
    (r#"{"$project": {"a": 0, "b": 1}}"#, 31253),
    (r#"{"$project": {"a": 1, "a.b": 1}}"#, 31249),
    (r#"{"$project": {"a.b": 1, "a": 1}}"#, 31250),
    (r#"{"$addFields": 5}"#, 40272),
    (r#"{"$set": 5}"#, 40272),
    (r#"{"$addFields": {"a": 1, "a.b": 1}}"#, 40176),
    (r#"{"$unset": 5}"#, 31002),
    (r#"{"$unset": []}"#, 31119),
    (r#"{"$unset": [5]}"#, 31120),
    ("{\"$unset\": \"a\\u0000b\"}", 9527900),
    (r#"{"$unwind": 5}"#, 15981),
    (r#"{"$unwind": {"path": 5}}"#, 28808),
    (
        r#"{"$unwind": {"path": "$a", "preserveNullAndEmptyArrays": 1}}"#,
        28809,
    ),
    (
        r#"{"$unwind": {"path": "$a", "includeArrayIndex": 1}}"#,
        28810,
    ),
    (
        r#"{"$unwind": {"path": "$a", "includeArrayIndex": ""}}"#,
        28810,
    ),
    (r#"{"$unwind": {"path": "$a", "x": 1}}"#, 28811),
    (r#"{"$unwind": {}}"#, 28812),
    (r#"{"$unwind": "a"}"#, 28818),
    (
        r#"{"$unwind": {"path": "$a", "includeArrayIndex": "$i"}}"#,
        28822,
    ),
    (
        "{\"$unwind\": {\"path\": \"$a\", \"includeArrayIndex\": \"i\\u0000\"}}",
        16411,
    ),
    (r#"{"$replaceRoot": 5}"#, 40229),
    (r#"{"$replaceRoot": {"x": 1}}"#, 40415),
    (r#"{"$replaceRoot": {}}"#, 40414),
    (r#"{"$replaceRoot": {"newRoot": 5}}"#, 40228),
    (r#"{"$replaceWith": 5}"#, 40228),
    (r#"{"$redact": 5}"#, 17053),
    (r#"{"$sample": 5}"#, 28745),
    (r#"{"$sample": {"size": "a"}}"#, 28746),
    (r#"{"$sample": {"size": -1}}"#, 28747),
    (r#"{"$sample": {"size": 1, "x": 1}}"#, 28748),
    (r#"{"$sample": {}}"#, 28749),
    (r#"{"$sortByCount": {"a": 1}}"#, 40147),
    (r#"{"$sortByCount": "a"}"#, 40148),
    (r#"{"$sortByCount": 5}"#, 40149),
    (r#"{"$group": 5}"#, 15947),
    (r#"{"$group": {}}"#, 15955),
    (r#"{"$group": {"_id": 1, "a.b": {"$sum": 1}}}"#, 40235),
    (r#"{"$group": {"_id": 1, "$a": {"$sum": 1}}}"#, 40236),
    (r#"{"$facet": 5}"#, 40169),
    (r#"{"$facet": {}}"#, 40169),
    (r#"{"$facet": {"a": 5}}"#, 40170),
    (r#"{"$facet": {"a": [{"$out": "x"}]}}"#, 40600),
    (r#"{"$bucket": 5}"#, 40201),
    (r#"{"$bucket": {"groupBy": "$a"}}"#, 40198),
    (
        r#"{"$bucket": {"groupBy": "a", "boundaries": [1, 2]}}"#,
        40202,
    ),
    (r#"{"$bucket": {"groupBy": "$a", "boundaries": 5}}"#, 40200),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": ["$b", 2]}}"#,
        40191,
    ),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": [1]}}"#,
        40192,
    ),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": [1, "a"]}}"#,
        40193,
    ),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": [2, 1]}}"#,
        40194,
    ),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": [1, 2], "default": "$b"}}"#,
        40195,
    ),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": [1, 2], "output": 5}}"#,
        40196,
    ),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": [1, 2], "x": 5}}"#,
        40197,
    ),
    (
        r#"{"$bucket": {"groupBy": "$a", "boundaries": [1, 3], "default": 2}}"#,
        40199,
    ),
    (r#"{"$bucketAuto": 5}"#, 40240),
    (r#"{"$bucketAuto": {"groupBy": "a", "buckets": 1}}"#, 40239),
    (
        r#"{"$bucketAuto": {"groupBy": "$a", "buckets": "a"}}"#,
        40241,
    ),
    (
        r#"{"$bucketAuto": {"groupBy": "$a", "buckets": 1.5}}"#,
        40242,
    ),
    (
        r#"{"$bucketAuto": {"groupBy": "$a", "buckets": -1}}"#,
        40243,
    ),
    (
        r#"{"$bucketAuto": {"groupBy": "$a", "buckets": 1, "output": 5}}"#,
        40244,
    ),
    (
        r#"{"$bucketAuto": {"groupBy": "$a", "buckets": 1, "x": 5}}"#,
        40245,
    ),
    (r#"{"$bucketAuto": {"groupBy": "$a"}}"#, 40246),
    (
        r#"{"$bucketAuto": {"groupBy": {"$toString": "$a"}, "buckets": 1, "granularity": "R5"}}"#,
        40258,
    ),
    (
        r#"{"$bucketAuto": {"groupBy": {"$subtract": [0, "$a"]}, "buckets": 1, "granularity": "R5"}}"#,
        40260,
    ),
    (
        r#"{"$bucketAuto": {"groupBy": "$a", "buckets": 1, "granularity": 5}}"#,
        40261,
    ),
    (
        r#"{"$bucketAuto": {"groupBy": "$a", "buckets": 1, "granularity": "R6"}}"#,
        40257,
    ),
    (r#"{"$lookup": 5}"#, 9),
    (
        r#"{"$lookup": {"from": 5, "localField": "a", "foreignField": "b", "as": "c"}}"#,
        9,
    ),
    (
        r#"{"$lookup": {"from": "x", "localField": "a", "foreignField": "b"}}"#,
        9,
    ),
    (
        r#"{"$lookup": {"from": "x", "localField": "a", "as": "c"}}"#,
        9,
    ),
    (
        r#"{"$lookup": {"from": "x", "localField": "a", "foreignField": "b", "as": "c", "x": 1}}"#,
        9,
    ),
    (
        r#"{"$lookup": {"from": "x", "let": 5, "pipeline": [], "as": "c"}}"#,
        9,
    ),
    (
        r#"{"$lookup": {"from": "x", "localField": "a", "foreignField": "b", "as": "$c"}}"#,
        16410,
    ),
    (
        "{\"$lookup\": {\"from\": \"x\", \"localField\": \"a\", \"foreignField\": \"b\", \"as\": \"c\\u0000d\"}}",
        16411,
    ),
    (
        r#"{"$lookup": {"from": "x", "pipeline": [{"$out": "y"}], "as": "c"}}"#,
        51047,
    ),
    (
        r#"{"$unionWith": {"coll": "x", "pipeline": [{"$merge": "y"}]}}"#,
        31441,
    ),
    (r#"{"$unionWith": 5}"#, 9),
    (r#"{"$graphLookup": 5}"#, 9),
    (
        r#"{"$graphLookup": {"startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c"}}"#,
        9,
    ),
    (
        r#"{"$graphLookup": {"from": -1, "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c"}}"#,
        9,
    ),
    (
        r#"{"$graphLookup": {"from": "", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c"}}"#,
        73,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c", "maxDepth": "x"}}"#,
        40100,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c", "maxDepth": -1}}"#,
        40101,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c", "maxDepth": 2.3}}"#,
        40102,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": 0}}"#,
        40103,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": 0, "as": "c"}}"#,
        40103,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c", "x": 0}}"#,
        40104,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectFromField": "b", "as": "c"}}"#,
        40105,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c", "restrictSearchWithMatch": "x"}}"#,
        40185,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "$a", "connectFromField": "b", "as": "c"}}"#,
        16410,
    ),
    (
        r#"{"$graphLookup": {"from": "x", "startWith": 0, "connectToField": "a", "connectFromField": "b", "as": "c", "depthField": "$d"}}"#,
        16410,
    ),
    (
        "{\"$graphLookup\": {\"from\": \"x\", \"startWith\": 0, \"connectToField\": \"a\", \"connectFromField\": \"b\", \"as\": \"c\", \"depthField\": \"d\\u0000\"}}",
        16411,
    ),
    (r#"{"$fill": "test"}"#, 9),
    (r#"{"$fill": {}}"#, 40414),
    (r#"{"$fill": {"output": {}}}"#, 6050203),
    (
        r#"{"$fill": {"output": {"a": {"method": "random"}}}}"#,
        6050202,
    ),
    (r#"{"$fill": {"output": {"a": "random"}}}"#, 6050200),
    (
        r#"{"$fill": {"output": {"a": {"method": "locf", "second": "locf"}}}}"#,
        40415,
    ),
    (
        r#"{"$fill": {"output": {"a": {"method": "locf"}}, "partitionBy": {"t": "$t"}, "partitionByFields": ["$t"]}}"#,
        6050204,
    ),
    (
        r#"{"$fill": {"output": {"a": {"method": "linear"}}}}"#,
        605001,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1}}}"#,
        40414,
    ),
    (
        r#"{"$densify": {"range": {"step": 1, "bounds": "full"}}}"#,
        40414,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"bounds": "full"}}}"#,
        40414,
    ),
    (
        r#"{"$densify": {"field": 1, "range": {"step": 1, "bounds": "full"}}}"#,
        14,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": "x", "bounds": "full"}}}"#,
        14,
    ),
    (
        r#"{"$densify": {"field": "a", "partitionByFields": "x", "range": {"step": 1, "bounds": "full"}}}"#,
        14,
    ),
    (
        r#"{"$densify": {"field": "a", "partitionByFields": ["a"], "range": {"step": 1, "bounds": "full"}}}"#,
        8993000,
    ),
    (
        r#"{"$densify": {"field": "a.b", "partitionByFields": ["a"], "range": {"step": 1, "bounds": "full"}}}"#,
        9554500,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1, "bounds": "full", "unit": 1000}}}"#,
        14,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1, "bounds": [0, 1, 2]}}}"#,
        5733403,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": -1, "bounds": [0, 1]}}}"#,
        5733401,
    ),
    (
        r#"{"$densify": {"field": "$a", "range": {"step": 1, "bounds": [0, 1]}}}"#,
        16410,
    ),
    (
        "{\"$densify\": {\"field\": \"a\\u0000\", \"range\": {\"step\": 1, \"bounds\": [0, 1]}}}",
        16411,
    ),
    (
        r#"{"$densify": {"field": "a", "partitionByFields": ["$b"], "range": {"step": 1, "bounds": [0, 1]}}}"#,
        16410,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1, "bounds": "partition"}}}"#,
        5733408,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1, "bounds": [2, 1]}}}"#,
        5733402,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1, "bounds": [1, 2], "unit": "second"}}}"#,
        5733409,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1, "bounds": [1, {"$date": 0}]}}}"#,
        5733406,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1, "bounds": [{"$date": 0}, 1], "unit": "second"}}}"#,
        5733402,
    ),
    (
        r#"{"$densify": {"field": "a", "range": {"step": 1.1, "bounds": [{"$date": 0}, {"$date": 9}], "unit": "second"}}}"#,
        6586400,
    ),
    (r#"{"$setWindowFields": "invalid"}"#, 9),
    (r#"{"$setWindowFields": {"sortBy": "invalid"}}"#, 14),
    (r#"{"$setWindowFields": {"output": "invalid"}}"#, 14),
    (
        r#"{"$setWindowFields": {"partitionBy": {"$nope": 1}, "output": {}}}"#,
        168,
    ),
    (r#"{"$setWindowFields": {"what_is_this": 1}}"#, 40415),
    (
        r#"{"$setWindowFields": {"output": {"v": {"abcde": 1}}}}"#,
        9,
    ),
    (r#"{"$setWindowFields": {"output": {"v": {}}}}"#, 9),
    (
        r#"{"$setWindowFields": {"output": {"v": {"$mergeObjects": "$a"}}}}"#,
        40400,
    ),
    (
        r#"{"$setWindowFields": {"output": {"v": {"$accumulator": "$a"}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"output": {"v": {"$summ": "$a"}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"t": 1}, "output": {"v": {"$sum": 1, "window": {"documents": [{"$const": "current"}, 3]}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"t": 1}, "output": {"v": {"$sum": 1, "window": {"documents": [1, -1]}}}}}"#,
        5339900,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"t": 1}, "output": {"v": {"$sum": 1, "window": {"range": [1, "current"]}}}}}"#,
        5339900,
    ),
    (
        r#"{"$setWindowFields": {"output": {"v": {"$sum": 1, "window": {"documents": ["unbounded", "current"]}}}}}"#,
        5339901,
    ),
    (
        r#"{"$setWindowFields": {"output": {"v": {"$sum": 1, "window": {"range": ["unbounded", "unbounded"]}}}}}"#,
        5339902,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1, "b": 1}, "output": {"v": {"$sum": 1, "window": {"range": ["unbounded", "current"]}}}}}"#,
        5339902,
    ),
    (
        r#"{"$setWindowFields": {"output": {"a": {"$sum": 1}, "a.b": {"$sum": 1}}}}"#,
        6307900,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$rank": {}, "window": {"documents": [-1, 1]}}}}}"#,
        5371601,
    ),
    (
        r#"{"$setWindowFields": {"output": {"x": {"$rank": {}}}}}"#,
        5371602,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$denseRank": 5}}}}"#,
        5371603,
    ),
    (
        r#"{"$setWindowFields": {"output": {"x": {"$documentNumber": {}}}}}"#,
        5371602,
    ),
    (
        r#"{"$setWindowFields": {"output": {"x": {"$shift": {"output": "$a", "by": 1}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$shift": {"output": "$a", "by": "a"}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$shift": {"output": "$a"}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$shift": {"output": "$a", "by": 1, "default": "$b"}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$shift": {"output": "$a", "by": 1}, "window": {"documents": [-1, 1]}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"output": {"x": {"$expMovingAvg": {"input": "$a", "N": 2}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$expMovingAvg": {"input": "$a", "N": 2, "alpha": 0.5}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$expMovingAvg": {"input": "$a", "N": 0}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$expMovingAvg": {"input": "$a", "alpha": 1}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$derivative": {"input": "$a"}}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$derivative": {"input": "$a", "unit": "month"}, "window": {"documents": [-1, 1]}}}}}"#,
        5490710,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$sum": 1, "$avg": 1}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"sortBy": {"a": 1}, "output": {"x": {"$nope": 1}}}}"#,
        9,
    ),
    (
        r#"{"$setWindowFields": {"output": {"x": {"$sum": 1, "window": {"documents": [-1, 1]}}}}}"#,
        5339901,
    ),
];

const PROJECTIONS: &[(&str, i32)] = &[
    (r#"{"a": 1, "b": 0}"#, 31254),
    (r#"{"a": 0, "b": 1}"#, 31253),
    (r#"{"a": 0, "b": "x"}"#, 31310),
    (r#"{"a": 1, "a.b": 1}"#, 31249),
    (r#"{"a.b": 1, "a": 1}"#, 31250),
    (r#"{"a": {}}"#, 51270),
    (r#"{"a.$": 1, "b.$": 1}"#, 31276),
    (r#"{"a.$.b": 1}"#, 31394),
    (r#"{"a.$": 1, "b": 0}"#, 31254),
    (r#"{"a": {"$slice": [1]}}"#, 28667),
];

fn parse(json: &str) -> RawBson {
    let json: serde_json::Value =
        serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"));
    RawBson::try_from(Bson::try_from(json).expect("Extended JSON")).expect("valid names")
}

fn document(json: &str) -> RawDocumentBuf {
    match parse(json) {
        RawBson::Document(document) => document,
        _ => panic!("{json}: not a document"),
    }
}

/// All other collections are empty.
#[derive(Debug)]
struct Empty;

impl Collections for Empty {
    fn aggregate(
        &self,
        _: Option<&str>,
        _: &RawArray,
        _: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        Ok(Box::new(std::iter::empty()))
    }
}

fn context() -> Context {
    Context::checking().with_collections(Arc::new(Empty))
}

/// Runs a stage over one document.
fn run(stage: &RawDocumentBuf) -> Result<(), DocumentError> {
    let mut stages = RawArrayBuf::new();
    stages.push(stage.clone());
    let input = Box::new(std::iter::once(Ok(document(r#"{"_id": 1, "a": 5}"#))));
    let mut rows = Pipeline::parse(&stages, &context())?.run(input);
    rows.try_for_each(|row| row.map(drop))
}

/// Runs all cases before failing, so that one run reports every mismatch.
fn check(cases: &[(&str, i32)], refuse: impl Fn(&str) -> Result<(), DocumentError>) {
    let mut wrong = Vec::new();
    for (written, expected) in cases {
        let found = refuse(written).err();
        let code = found.as_ref().map(|error| error.kind.code());
        if code != Some(*expected) {
            let message = found.map(|error| error.message);
            wrong.push(format!(
                "{written}: {code:?} instead of {expected}: {message:?}"
            ));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn of_filter_operators() {
    check(FILTERS, |written| {
        Filter::parse_in(&document(written), &context()).map(drop)
    });
}

#[test]
fn of_expressions() {
    check(EXPRESSIONS, |written| {
        let parsed = parse(written);
        let expression = Expression::parse(parsed.as_raw_bson_ref(), &context())?;
        expression.evaluate(&document("{}")).map(drop)
    });
}

#[test]
fn of_accumulators() {
    check(ACCUMULATORS, |written| {
        run(&document(&format!(
            r#"{{"$group": {{"_id": 1, "f": {written}}}}}"#
        )))
    });
}

#[test]
fn of_stages() {
    check(STAGES, |written| run(&document(written)));
}

#[test]
fn of_projections() {
    check(PROJECTIONS, |written| {
        Projection::parse_in(&document(written), &context()).map(drop)
    });
}
