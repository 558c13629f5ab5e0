//! Derives documents, indexes and pipelines from `grammar.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use bson::{Bson, Document};
use query_language::Vocabulary;
use splitmix::Random;

use crate::support::parse_json;

const TEXT: &str = include_str!("grammar.txt");
/// At this recursion depth a rule always takes its first alternative, so that expansion terminates.
const RECURSION_MAX: usize = 2;

/// The alternatives of each rule. An alternative with weight `n` is listed `n` times.
static RULES: LazyLock<BTreeMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let (mut rules, mut name) = (BTreeMap::<_, Vec<_>>::new(), "");
    for line in TEXT.lines().filter(|it| !it.starts_with('#')) {
        let Some(alternative) = line.strip_prefix("    ") else {
            name = line;
            continue;
        };
        let weighted = alternative.split_once("x ");
        let weighted = weighted.and_then(|(weight, rest)| Some((weight.parse().ok()?, rest)));
        let (weight, alternative) = weighted.unwrap_or((1, alternative));
        let alternatives = rules.entry(name).or_default();
        alternatives.extend(std::iter::repeat_n(alternative, weight));
    }
    rules
});

/// Parses the JSON `template`, after replacing each `<rule>` with a random expansion of that rule.
pub fn derive(template: &str, random: &mut Random) -> Bson {
    let mut text = String::new();
    expand(template, random, &mut Vec::new(), &mut text);
    parse_json(&text).0
}

/// Like `derive`, for a template that expands to a document.
pub fn document(template: &str, random: &mut Random) -> Document {
    derive(template, random).as_document().unwrap().clone()
}

/// Like `derive`, for a template that expands to an array of stages.
pub fn stages(template: &str, random: &mut Random) -> Vec<Document> {
    let stages = derive(template, random);
    let stages = stages.as_array().unwrap().iter();
    stages.map(|it| it.as_document().unwrap().clone()).collect()
}

/// The distinct alternatives of a rule.
pub fn alternatives(rule: &str) -> BTreeSet<&'static str> {
    RULES[rule].iter().copied().collect()
}

fn expand<'t>(
    mut template: &'t str,
    random: &mut Random,
    open: &mut Vec<&'t str>,
    out: &mut String,
) {
    while let Some((before, rest)) = template.split_once('<') {
        let (rule, after) = rest.split_once('>').unwrap();
        let alternatives = &RULES[rule];
        let is_deep = open.iter().filter(|it| **it == rule).count() >= RECURSION_MAX;
        let choices = if is_deep { 1 } else { alternatives.len() };
        out.push_str(before);
        open.push(rule);
        expand(alternatives[random.index(choices)], random, open, out);
        open.pop();
        template = after;
    }
    out.push_str(template);
}

/// The operators whose result neither is nor contains a document, and those that are rejected.
const SCALAR_OPERATORS: &str = "
    $abs $accumulator $acos $acosh $add $allElementsTrue $and $anyElementTrue $asin $asinh $atan
    $atan2 $atanh $avg $binarySize $bitAnd $bitNot $bitOr $bitXor $bsonSize $ceil $cmp $concat $cos
    $cosh $dateAdd $dateDiff $dateFromParts $dateSubtract $dateTrunc $dayOfMonth $dayOfWeek
    $dayOfYear $degreesToRadians $divide $eq $exp $floor $function $gt $gte $hour $in $indexOfArray
    $indexOfBytes $indexOfCP $isArray $isNumber $isoDayOfWeek $isoWeek $isoWeekYear $ln $log $log10
    $lt $lte $ltrim $median $meta $millisecond $minute $mod $month $multiply $ne $not $or
    $percentile $pow $radiansToDegrees $rand $range $regexMatch $replaceAll $replaceOne $round
    $rtrim $second $setEquals $setIsSubset $sin $sinh $size $split $sqrt $stdDevPop $stdDevSamp
    $strLenBytes $strLenCP $strcasecmp $substr $substrBytes $substrCP $subtract $sum $tan $tanh
    $toBool $toDate $toDecimal $toDouble $toHashedIndexKey $toInt $toLong $toLower $toObjectId
    $toString $toUUID $toUpper $trim $trunc $tsIncrement $tsSecond $type $week $year
    $createObjectId $createUUID $currentDate $encStrContains $encStrEndsWith $encStrNormalizedEq
    $encStrStartsWith $hash $hexHash $sigmoid $similarityCosine $similarityDotProduct
    $similarityEuclidean $subtype";

#[test]
fn the_grammar_has_every_stage_accumulator_and_operator_that_returns_documents() {
    let lacking = |vocabulary: Vocabulary, rules: &[&str]| -> Vec<&str> {
        let used: Vec<&str> = rules.iter().flat_map(|rule| alternatives(rule)).collect();
        let is_used = |name: &&str| used.iter().any(|it| it.contains(&format!("{{\"{name}\":")));
        let names = vocabulary.names().into_iter();
        names.filter(|name| !is_used(name)).collect()
    };
    let mut operators = lacking(Vocabulary::ExpressionOperators, &["object", "objects"]);
    operators.retain(|name| !SCALAR_OPERATORS.split_whitespace().any(|it| it == *name));
    assert_eq!(operators, [""; 0], "add to the grammar or SCALAR_OPERATORS");
    let accumulators = ["accumulator", "unordered_accumulator"];
    let rejected = ["$accumulator"];
    assert_eq!(lacking(Vocabulary::Accumulators, &accumulators), rejected);
    let rules: Vec<&str> = RULES.keys().copied().collect();
    // The grammar omits these stages, which need an index, must come first or only set metadata.
    // `geo_model` and `search_stages` test them.
    let sources = [
        "$geoNear",
        "$rankFusion",
        "$score",
        "$scoreFusion",
        "$search",
        "$searchMeta",
        "$vectorSearch",
    ];
    assert_eq!(lacking(Vocabulary::Stages, &rules), sources);
}
