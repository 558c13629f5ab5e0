//! The work of every stage, accumulator and operator grows no faster than its input or its result.
//! Work is counted in steps and allocated bytes, at one size and at four times that size.

use bson::{Bson, Document, doc};
use query_language::Vocabulary;
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, parse_json, pipeline, raw, rows};

/// The factors by which the arrays, the other fields and the number of documents grow.
#[derive(Debug, Clone, Copy)]
struct Scale {
    array: i32,
    fields: i32,
    documents: i32,
}

const SMALL: Scale = Scale {
    array: 1,
    fields: 1,
    documents: 1,
};
/// The product of two sizes shows only if both grow.
const LARGER_DOCUMENTS: Scale = Scale {
    array: 4,
    fields: 4,
    documents: 1,
};
const MORE_DOCUMENTS: Scale = Scale {
    array: 1,
    fields: 1,
    documents: 4,
};
/// Work may grow this much faster than the data, because of sorting and of buffers that double.
const EXCESS_MAX: f64 = 1.6;

struct Sample {
    database: Database,
    bytes: usize,
}

impl Sample {
    fn new(scale: Scale, members: i32, documents: i32) -> Sample {
        let members = members * scale.array;
        let document = |id: i32| {
            // Equal arrays are evaluated once per batch, which would favor small documents.
            let xs = Vec::from_iter((0..members).map(|n| (n * 37 + id) % members));
            let fields =
                Document::from_iter((0..scale.fields * 60).map(|n| (format!("f{n}"), n.into())));
            raw(&doc! {
                "_id": id,
                "at": [id, 0],
                "xs": &xs,
                "ds": Vec::from_iter(xs.iter().map(|n| doc! { "k": format!("k{n}"), "v": n })),
                "two": [1, 2],
                "fields": fields,
                "text": "word ".repeat(members as usize),
                // Even the small documents have the size from which a sub-pipeline checks their depth.
                "body": "x".repeat(scale.fields as usize * 15_000),
            })
        };
        let documents = Vec::from_iter((0..documents * scale.documents).map(document));
        let bytes = documents.iter().map(|it| it.as_bytes().len()).sum();
        let mut database = Database::new();
        let insert =
            WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
        database.write(insert).expect("inserts");
        let index = doc! { "key": { "at": "2d" }, "name": "at" };
        database.create_index(raw(&index)).expect("a valid index");
        Sample { database, bytes }
    }

    /// The bytes of the result, the steps and the allocated bytes.
    fn measure(&self, stages: &[Document]) -> [f64; 3] {
        let (state, mut returned) = (self.database.reader().snapshot(), 0);
        let before = document::steps::taken().expect("tests count steps");
        let allocated = allocation_counter::measure(|| {
            let run = query::aggregate(&state, pipeline(stages))
                .and_then(|rows| rows.map(|row| Ok(row?.as_bytes().len() as u64)).sum());
            returned = run.unwrap_or_else(|error| panic!("{stages:?}: {error}"));
        });
        assert!(returned > 0, "{stages:?} returns nothing");
        let steps = document::steps::taken().expect("tests count steps") - before;
        [returned, steps, allocated.bytes_total].map(|it| it as f64)
    }
}

/// Fails for the pipelines, in JSON without their brackets, whose work grows too fast.
fn assert_linear(pipelines: &[String], scales: &[Scale], members: i32, documents: i32) {
    let small = Sample::new(SMALL, members, documents);
    let large = Vec::from_iter(
        scales
            .iter()
            .map(|it| (it, Sample::new(*it, members, documents))),
    );
    let mut steep = Vec::new();
    for text in pipelines {
        let Bson::Array(stages) = parse_json(&format!("[{text}]")).0 else {
            unreachable!("it has brackets");
        };
        let stages = Vec::from_iter(stages.iter().filter_map(Bson::as_document).cloned());
        let before = small.measure(&stages);
        for (scale, sample) in &large {
            let after = sample.measure(&stages);
            let needed = (after[0] / before[0]).max(sample.bytes as f64 / small.bytes as f64);
            let [steps, bytes] = [1, 2].map(|it| after[it] / before[it]);
            if steps.max(bytes) > needed * EXCESS_MAX {
                steep.push(format!(
                    "{text}: {steps:.1} times the steps and {bytes:.1} times the bytes at {scale:?}"
                ));
            }
        }
    }
    assert!(steep.is_empty(), "{}", steep.join("\n"));
}

/// The cases of a table in which each row has names and their argument, as `{name: argument}`. Fails
/// if it lacks a name of `vocabulary` that is not `exempt`.
fn cases(table: &[(&str, &str)], vocabulary: Vocabulary, exempt: &[&str]) -> Vec<String> {
    let all = table
        .iter()
        .flat_map(|(names, it)| names.split_whitespace().map(move |name| (name, it)));
    let mut lacking = vocabulary.names();
    lacking.retain(|name| all.clone().all(|it| it.0 != *name));
    assert_eq!(lacking, exempt, "each name needs a case");
    all.map(|(name, argument)| format!(r#"{{"{name}": {argument}}}"#))
        .collect()
}

#[rustfmt::skip]
const STAGES: &[(&str, &str)] = &[
    ("$addFields $set", r#"{"a": {"$add": ["$_id", 1]}, "fields.new": 1}"#),
    ("$bucket", r#"{"groupBy": "$xs", "boundaries": [0, 5, 10], "default": -1}"#),
    ("$bucketAuto", r#"{"groupBy": "$xs", "buckets": 3}"#),
    ("$count", r#""n""#),
    ("$densify", r#"{"field": "_id", "range": {"step": 1, "bounds": "full"}}"#),
    ("$documents", r#"[{"a": 1}]"#),
    ("$facet", r#"{"a": [{"$unwind": "$xs"}, {"$count": "n"}], "b": [{"$limit": 1}, {"$project": {"two": 1}}]}"#),
    ("$fill", r#"{"output": {"a": {"value": 0}}}"#),
    ("$fill", r#"{"sortBy": {"_id": 1}, "output": {"a": {"method": "locf"}}}"#),
    ("$geoNear", r#"{"near": [0, 0], "distanceField": "d"}"#),
    ("$graphLookup", r#"{"from": "none", "startWith": "$_id", "connectFromField": "a", "connectToField": "b", "as": "j"}"#),
    ("$group", r#"{"_id": "$xs", "n": {"$sum": 1}}"#),
    ("$group", r#"{"_id": "$_id", "body": {"$first": "$body"}}"#),
    ("$limit", "100000"),
    ("$lookup", r#"{"from": "things", "localField": "_id", "foreignField": "_id", "as": "j"}"#),
    ("$lookup", r#"{"from": "things", "let": {"v": "$_id"}, "as": "j", "pipeline": [
        {"$match": {"$expr": {"$eq": ["$_id", "$$v"]}}}, {"$project": {"v": "$$v"}}]}"#),
    ("$match", r#"{"xs": {"$gte": 1}}"#),
    ("$project", r#"{"xs": 1, "fields.f1": 1}"#),
    ("$project", r#"{"body": 0}"#),
    ("$rankFusion", r#"{"input": {"pipelines": {"a": [{"$sort": {"_id": 1}}]}}}"#),
    ("$redact", r#""$$DESCEND""#),
    ("$replaceRoot", r#"{"newRoot": {"$mergeObjects": ["$$ROOT", {"a": 1}]}}"#),
    ("$replaceWith", r#""$fields""#),
    ("$sample", r#"{"size": 100000}"#),
    ("$score", r#"{"score": "$_id"}"#),
    ("$scoreFusion", r#"{"input": {"normalization": "sigmoid", "pipelines": {
        "a": [{"$score": {"score": "$_id", "normalization": "minMaxScaler"}}]}}}"#),
    ("$setWindowFields", r#"{"partitionBy": "$fields.f1", "sortBy": {"_id": 1}, "output": {"r": {"$rank": {}}}}"#),
    ("$skip", "1"),
    ("$sort", r#"{"xs": -1}"#),
    ("$sortByCount", r#""$xs""#),
    ("$unionWith", r#""things""#),
    ("$unset", r#"["body", "fields.f1"]"#),
    ("$unwind", r#""$two""#),
];

/// The stages, but for those that the search crates measure.
fn stages() -> Vec<String> {
    cases(
        STAGES,
        Vocabulary::Stages,
        &["$search", "$searchMeta", "$vectorSearch"],
    )
}

fn is_any(stage: &str, names: &str) -> bool {
    names
        .split(' ')
        .any(|it| stage.starts_with(&format!(r#"{{"{it}""#)))
}

#[test]
fn every_stage_is_linear() {
    // The executors have different constant costs, so all sizes of a comparison must get the same
    // one. Three documents stay below the 256 KiB that start batch execution, and 16 exceed them.
    for documents in [3, 16] {
        let scales = [LARGER_DOCUMENTS, MORE_DOCUMENTS];
        assert_linear(&stages(), &scales, 40, documents);
    }
}

#[test]
fn no_stage_copies_the_unused_fields_of_an_unwound_document() {
    // `$redact` visits every field. The others must come first.
    let stages = stages()
        .into_iter()
        .filter(|it| !is_any(it, "$redact $documents $geoNear $rankFusion $scoreFusion"));
    let ends = [
        r#"{"$project": {"xs": 1}}"#,
        r#"{"$group": {"_id": "$xs"}}"#,
    ];
    let all =
        stages.flat_map(|stage| ends.map(|end| format!(r#"{{"$unwind": "$xs"}}, {stage}, {end}"#)));
    assert_linear(&Vec::from_iter(all), &[LARGER_DOCUMENTS], 40, 2);
}

#[test]
fn only_the_unwound_rows_that_are_returned_get_all_fields() {
    let streams = |it: &String| {
        is_any(
            it,
            "$addFields $graphLookup $limit $match $skip $unset $unwind",
        ) || it.contains("$project\": {\"body")
            || it.contains("$$v")
    };
    let ends = [
        r#"{"$match": {"$expr": {"$eq": ["$xs", 3]}}}"#,
        r#"{"$sort": {"xs": -1}}, {"$limit": 2}"#,
    ];
    let stages = stages().into_iter().filter(streams);
    let all =
        stages.flat_map(|stage| ends.map(|end| format!(r#"{{"$unwind": "$xs"}}, {stage}, {end}"#)));
    assert_linear(&Vec::from_iter(all), &[LARGER_DOCUMENTS], 40, 2);
}

#[test]
fn a_chain_of_stages_copies_a_wide_document_once() {
    let sample = Sample::new(LARGER_DOCUMENTS, 40, 8);
    let [short, long] = [3, 24].map(|length| {
        let stage = |n| match n % 3 {
            0 => doc! { "$set": { "a": { "$add": ["$_id", n] } } },
            1 => doc! { "$addFields": { "fields.b": "$a" } },
            _ => doc! { "$project": { "a": 0 } },
        };
        sample.measure(&Vec::from_iter((0..length).map(stage)))
    });
    assert!(
        long[1] < short[1] * 1.5 && long[2] < short[2] * 1.5,
        "{short:?} {long:?}"
    );
}

#[rustfmt::skip]
const ACCUMULATORS: &[(&str, &str)] = &[
    ("$addToSet $avg $first $last $max $min $push $stdDevPop $stdDevSamp $sum", r#""$ds.v""#),
    ("$bottom $top", r#"{"sortBy": {"ds.v": 1}, "output": "$ds"}"#),
    ("$bottomN $topN", r#"{"sortBy": {"ds.v": 1}, "output": "$ds", "n": 100000}"#),
    ("$concatArrays $setUnion", r#"{"$range": ["$ds.v", {"$add": ["$ds.v", 2]}]}"#),
    ("$count", "{}"),
    ("$firstN $lastN $maxN $minN", r#"{"input": "$ds.v", "n": 100000}"#),
    ("$median", r#"{"input": "$ds.v", "method": "approximate"}"#),
    ("$mergeObjects", r#"{"$arrayToObject": [["$ds"]]}"#),
    ("$percentile", r#"{"input": "$ds.v", "p": [0.5], "method": "approximate"}"#),
];

#[test]
fn every_accumulator_is_linear_in_groups_and_windows() {
    let mut pipelines = Vec::new();
    for case in cases(ACCUMULATORS, Vocabulary::Accumulators, &["$accumulator"]) {
        let unwind = r#"{"$unwind": "$ds"}"#;
        pipelines.push(format!(
            r#"{unwind}, {{"$group": {{"_id": 0, "r": {case}}}}}"#
        ));
        for window in [r#"[-2, 2]"#, r#"["unbounded", "unbounded"]"#] {
            let function = format!(
                r#"{}, "window": {{"documents": {window}}}}}"#,
                &case[..case.len() - 1]
            );
            let stage = format!(
                r#"{{"$setWindowFields": {{"sortBy": {{"ds.v": 1}}, "output": {{"r": {function}}}}}}}"#
            );
            let is_window = !is_any(&case, "$mergeObjects");
            pipelines.extend(
                is_window.then(|| format!(r#"{unwind}, {stage}, {{"$project": {{"r": 1}}}}"#)),
            );
        }
    }
    assert_linear(&pipelines, &[LARGER_DOCUMENTS], 40, 1);
}

/// `$$this` is a member of `xs`.
#[rustfmt::skip]
const OPERATORS: &[(&str, &str)] = &[
    ("$abs $asinh $atan $bitNot $ceil $cos $cosh $degreesToRadians $exp $floor $isNumber $not $radiansToDegrees
      $round $sin $sinh $sqrt $tan $tanh $toBool $toDecimal $toDouble $toInt $toLong $toString $trunc", r#""$$this""#),
    ("$acos $asin $atanh", r#"{"$divide": ["$$this", 1000]}"#),
    ("$acosh $ln $log10", r#"{"$add": ["$$this", 1]}"#),
    ("$add $and $atan2 $bitAnd $bitOr $bitXor $divide $mod $multiply $or $subtract", r#"["$$this", {"$size": "$xs"}]"#),
    ("$log $pow", r#"[{"$add": ["$$this", 1]}, 2]"#),
    ("$cmp $eq $gt $gte $lt $lte $ne", r#"["$xs", "$ds.v"]"#),
    ("$cmp $eq $gt $gte $lt $lte $ne", r#"["$$this", {"$max": "$ds.v"}]"#),
    ("$dayOfMonth $dayOfWeek $dayOfYear $hour $isoDayOfWeek $isoWeek $isoWeekYear $millisecond $minute $month $second
      $week $year", r#"{"$add": ["$$NOW", "$$this"]}"#),
    ("$dateAdd $dateSubtract", r#"{"startDate": "$$NOW", "unit": "month", "amount": "$$this"}"#),
    ("$dateDiff", r#"{"startDate": "$$NOW", "endDate": {"$add": ["$$NOW", "$$this"]}, "unit": "day"}"#),
    ("$dateFromParts", r#"{"year": 2000, "day": "$$this"}"#),
    ("$dateFromString", r#"{"dateString": "$text", "onError": 0}"#),
    ("$dateToParts", r#"{"date": {"$add": ["$$NOW", "$$this"]}}"#),
    ("$dateToString", r#"{"date": "$$NOW", "format": "$text"}"#),
    ("$dateTrunc", r#"{"date": {"$add": ["$$NOW", "$$this"]}, "unit": "day"}"#),
    ("$toDate", r#"{"$toLong": "$$this"}"#),
    ("$subtype $toObjectId $toUUID $tsIncrement $tsSecond", r#""$$this.missing""#),
    ("$convert", r#"{"input": "$text", "to": "int", "onError": 0}"#),
    ("$createObjectId $createUUID $currentDate $rand", "{}"),
    ("$bottom $top", r#"{"input": "$ds", "sortBy": {"v": 1}}"#),
    ("$bottomN $topN", r#"{"input": "$ds", "sortBy": {"v": 1}, "n": 100000}"#),
    ("$deserializeEJSON $serializeEJSON", r#"{"input": "$ds"}"#),
    ("$hash $hexHash", r#"{"input": "$text", "algorithm": "xxh64"}"#),
    ("$sigmoid", r#""$$IDX""#),
    ("$similarityCosine $similarityDotProduct $similarityEuclidean", r#"["$xs", "$ds.v"]"#),
    ("$toArray", r#"{"$toString": "$ds"}"#),
    ("$toObject", r#"{"$toString": "$fields"}"#),
    ("$const $literal", "[1, 2]"),
    ("$cond", r#"["$$this", "$xs", "$ds"]"#),
    ("$ifNull", r#"["$$this.missing", "$xs"]"#),
    ("$switch", r#"{"branches": [{"case": "$$this", "then": "$xs"}], "default": "$ds"}"#),
    ("$let", r#"{"vars": {"all": "$ds.v"}, "in": {"$arrayElemAt": ["$$all", "$$this"]}}"#),
    ("$allElementsTrue $anyElementTrue $avg $first $isArray $last $max $min $reverseArray $size $stdDevPop $stdDevSamp
      $sum $toHashedIndexKey $type", r#""$ds.v""#),
    ("$firstN $lastN $maxN $minN", r#"{"input": "$xs", "n": {"$size": "$xs"}}"#),
    ("$median", r#"{"input": "$xs", "method": "approximate"}"#),
    ("$percentile", r#"{"input": "$xs", "p": [0.5], "method": "approximate"}"#),
    ("$arrayElemAt $indexOfArray", r#"["$xs", "$$this"]"#),
    ("$arrayElemAt $indexOfArray", r#"["$ds.v", "$$this"]"#),
    ("$in", r#"["$$this", "$xs"]"#),
    ("$in", r#"["$$this", {"$map": {"input": "$ds", "in": "$$this.v"}}]"#),
    ("$slice", r#"["$ds.k", "$$this", 2]"#),
    ("$range", r#"[0, {"$size": "$xs"}]"#),
    ("$concatArrays $setDifference $setEquals $setIntersection $setIsSubset $setUnion", r#"["$xs", "$ds.v"]"#),
    ("$setDifference $setEquals $setIntersection $setIsSubset", r#"[["$$this"], "$xs"]"#),
    ("$sortArray", r#"{"input": "$ds", "sortBy": {"v": 1}}"#),
    ("$zip", r#"{"inputs": ["$xs", "$ds"]}"#),
    ("$filter", r#"{"input": "$ds", "cond": {"$gt": ["$$this.v", {"$avg": "$ds.v"}]}}"#),
    ("$map", r#"{"input": "$ds", "in": "$$this.k"}"#),
    ("$reduce", r#"{"input": "$ds", "initialValue": "", "in": {"$concat": ["$$value", ", ", "$$this.k"]}}"#),
    ("$reduce", r#"{"input": "$ds", "initialValue": [], "in": {"$concatArrays": ["$$value", ["$$this"]]}}"#),
    ("$reduce", r#"{"input": "$ds", "initialValue": [], "in": {"$setUnion": ["$$value", ["$$this"]]}}"#),
    ("$reduce", r#"{"input": "$ds", "initialValue": {}, "in": {"$mergeObjects": ["$$value", {"$arrayToObject": [["$$this"]]}]}}"#),
    ("$arrayToObject $mergeObjects", r#""$ds""#),
    ("$bsonSize $objectToArray", r#""$fields""#),
    ("$mergeObjects", r#"["$fields", {"$arrayToObject": "$ds"}]"#),
    ("$getField $unsetField", r#"{"input": "$fields", "field": "f59"}"#),
    ("$setField", r#"{"input": "$fields", "field": "f59", "value": "$xs"}"#),
    ("$binarySize $strLenBytes $strLenCP $toLower $toUpper", r#""$text""#),
    ("$concat $indexOfBytes $indexOfCP $strcasecmp", r#"["$text", "$body"]"#),
    ("$split", r#"["$text", " "]"#),
    ("$ltrim $rtrim $trim", r#"{"input": "$text", "chars": "$text"}"#),
    ("$substr $substrBytes $substrCP", r#"["$text", "$$this", 1]"#),
    ("$regexFind $regexFindAll $regexMatch", r#"{"input": "$text", "regex": "o(r)"}"#),
    ("$replaceAll $replaceOne", r#"{"input": "$text", "find": "or", "replacement": "a"}"#),
];

#[test]
fn every_operator_is_linear_even_in_a_loop() {
    // These are rejected, or need the scores of a search.
    let operators = cases(
        OPERATORS,
        Vocabulary::ExpressionOperators,
        &[
            "$accumulator",
            "$function",
            "$meta",
            "$encStrContains",
            "$encStrEndsWith",
            "$encStrNormalizedEq",
            "$encStrStartsWith",
        ],
    );
    let in_loop = |it| {
        format!(
            r#"{{"$replaceWith": {{"r": {{"$map": {{"input": "$xs", "in": {{"$type": {it}}}}}}}}}}}"#
        )
    };
    assert_linear(
        &Vec::from_iter(operators.iter().map(in_loop)),
        &[LARGER_DOCUMENTS],
        150,
        1,
    );
}

const DOCUMENTS: u64 = 2_000;

#[test]
fn stages_allocate_little_for_each_document() {
    let documents = (0..DOCUMENTS as i32).map(|id| {
        let items = vec![doc! { "k": id % 7, "n": 2 }; 4];
        raw(&doc! { "_id": id, "a": id, "items": items, "text": "x".repeat(4_000) })
    });
    let insert = InsertRequest {
        documents: documents.collect(),
    };
    let mut database = Database::new();
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), insert);
    database.write(planner).expect("inserts");
    let state = database.reader().snapshot();
    let measure = |stages: &[Document]| {
        allocation_counter::measure(|| {
            rows(query::aggregate(&state, pipeline(stages))).expect("runs");
        })
    };
    let reading = measure(&[doc! { "$group": { "_id": null, "s": { "$sum": "$a" } } }]);
    let sum = doc! { "$sum": { "$multiply": ["$items.n", "$a"] } };
    let unwound = [
        doc! { "$unwind": "$items" },
        doc! { "$group": { "_id": "$items.k", "s": sum } },
    ];
    let top = [doc! { "$sort": { "a": 1 } }, doc! { "$limit": 3 }];
    let computed = [
        doc! { "$set": { "b": { "$add": ["$a", 1] } } },
        doc! { "$group": { "_id": null, "s": { "$sum": "$b" } } },
    ];
    for (stages, allocations_max) in [(unwound, 7), (top, 0), (computed, 2)] {
        let used = measure(&stages);
        let allocations = used.count_total.saturating_sub(reading.count_total) / DOCUMENTS;
        let bytes = used.bytes_total.saturating_sub(reading.bytes_total) / DOCUMENTS;
        assert!(allocations <= allocations_max, "{allocations}: {stages:?}");
        assert!(bytes < 1_000, "{bytes}: {stages:?}");
    }
}
