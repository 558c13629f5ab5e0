//! Every expression operator by name, sorted.

use bson::raw::RawBsonRef;
use document::DocumentError;

use self::Entry::{AtLeast, Between, Conversion, Exactly, Listed, Named, Parsed, Refused};
use super::date::{self, parts};
use super::{
    accumulated, arithmetic, array, array_parts, bits, comparison, conditional, convert, each,
    extended_json, hash, literal, logarithm, logical, meta, named, object, pattern, random, reduce,
    rounding, sets, similarity, sort_array, string, substring, top, trigonometry, type_of,
    variables,
};
use crate::expression::scope::Scope;
use crate::expression::tree::Evaluate::{self, AfterNonNull, Deferring, Lazily, UntilNull, Values};
use crate::expression::tree::Expression;

/// How an operator's argument becomes operands.
pub(super) enum Entry {
    /// An exact number of operands.
    Exactly(usize, Evaluate),
    /// Exactly one operand, for a shorthand of `$convert` such as `$toInt`.
    Conversion(Evaluate),
    /// A minimum and a maximum number of operands.
    Between(usize, usize, Evaluate),
    /// A minimum number of operands.
    AtLeast(usize, Evaluate),
    /// Named parameters.
    Named(&'static named::NamedParameters, Evaluate),
    /// A custom parser for the operands.
    Listed(Parse<Vec<Expression>>, Evaluate),
    /// A custom parser.
    Parsed(Parse<Expression>),
    /// Recognized but unsupported, with the reason.
    Refused(&'static str),
}

type Parse<T> = fn(&str, RawBsonRef<'_>, &Scope<'_>) -> Result<T, DocumentError>;

const NO_ENCRYPTION: &str = "Queryable Encryption is not available";
const NO_SCRIPTS: &str = "server-side JavaScript is not available; use aggregation expressions";

/// The operators of MongoDB 8.0, including those that are rejected with an explicit error.
#[rustfmt::skip]
const REGISTRY: &[(&str, Entry)] = &[
    ("$abs", Exactly(1, Values(arithmetic::absolute))),
    ("$accumulator", Refused(NO_SCRIPTS)),
    ("$acos", Exactly(1, Values(trigonometry::acos))),
    ("$acosh", Exactly(1, Values(trigonometry::acosh))),
    ("$add", AtLeast(0, UntilNull(arithmetic::add))),
    ("$allElementsTrue", Exactly(1, Values(sets::all_true))),
    ("$and", Parsed(logical::parse_and)),
    ("$anyElementTrue", Exactly(1, Values(sets::any_true))),
    ("$arrayElemAt", Exactly(2, Values(array::element_at))),
    ("$arrayToObject", Exactly(1, Values(array_parts::array_to_object))),
    ("$asin", Exactly(1, Values(trigonometry::asin))),
    ("$asinh", Exactly(1, Values(trigonometry::asinh))),
    ("$atan", Exactly(1, Values(trigonometry::atan))),
    ("$atan2", Exactly(2, AfterNonNull(1, trigonometry::atan2))),
    ("$atanh", Exactly(1, Values(trigonometry::atanh))),
    ("$avg", AtLeast(0, Values(accumulated::average))),
    ("$binarySize", Exactly(1, Values(type_of::binary_size))),
    ("$bitAnd", AtLeast(0, UntilNull(bits::and))),
    ("$bitNot", Exactly(1, Values(bits::not))),
    ("$bitOr", AtLeast(0, UntilNull(bits::or))),
    ("$bitXor", AtLeast(0, UntilNull(bits::xor))),
    ("$bsonSize", Exactly(1, Values(type_of::bson_size))),
    ("$ceil", Exactly(1, Values(rounding::ceil))),
    ("$cmp", Exactly(2, Values(comparison::compare_operands))),
    ("$concat", AtLeast(0, UntilNull(string::concat))),
    ("$concatArrays", AtLeast(0, UntilNull(array::concat))),
    ("$cond", Parsed(conditional::parse_cond)),
    ("$const", Parsed(literal::parse)),
    ("$convert", Parsed(convert::parse_convert)),
    ("$cos", Exactly(1, Values(trigonometry::cos))),
    ("$cosh", Exactly(1, Values(trigonometry::cosh))),
    ("$dateAdd", Named(&date::ADD, UntilNull(date::add))),
    ("$dateDiff", Named(&date::DIFF, UntilNull(date::difference))),
    ("$dateFromParts", Named(&date::FROM_PARTS, Values(date::from_parts))),
    ("$dateFromString", Named(&date::FROM_STRING, Deferring(3, date::from_string))),
    ("$dateSubtract", Named(&date::ADD, UntilNull(date::subtract))),
    ("$dateToParts", Named(&date::TO_PARTS, UntilNull(date::to_parts))),
    ("$dateToString", Named(&date::TO_STRING, Deferring(3, date::to_string))),
    ("$dateTrunc", Named(&date::TRUNC, UntilNull(date::truncate))),
    ("$dayOfMonth", Parsed(parts::day_of_month)),
    ("$dayOfWeek", Parsed(parts::day_of_week)),
    ("$dayOfYear", Parsed(parts::day_of_year)),
    ("$degreesToRadians", Exactly(1, Values(trigonometry::degrees_to_radians))),
    ("$divide", Exactly(2, Values(arithmetic::divide))),
    ("$eq", Exactly(2, Values(comparison::equal))),
    ("$exp", Exactly(1, Values(logarithm::exp))),
    ("$filter", Parsed(each::parse_filter)),
    ("$first", Exactly(1, Values(array::first))),
    ("$firstN", Named(&array_parts::N_OF_INPUT, Values(array_parts::first_n))),
    ("$floor", Exactly(1, Values(rounding::floor))),
    ("$function", Refused(NO_SCRIPTS)),
    ("$getField", Parsed(object::parse_get)),
    ("$gt", Exactly(2, Values(comparison::greater))),
    ("$gte", Exactly(2, Values(comparison::greater_or_equal))),
    ("$hour", Parsed(parts::hour)),
    ("$ifNull", AtLeast(2, Lazily(conditional::if_null))),
    ("$in", Exactly(2, Values(array::contains))),
    ("$indexOfArray", Between(2, 4, AfterNonNull(1, array::index_of))),
    ("$indexOfBytes", Between(2, 4, AfterNonNull(1, substring::index_of_bytes))),
    ("$indexOfCP", Between(2, 4, AfterNonNull(1, substring::index_of_code_points))),
    ("$isArray", Exactly(1, Values(array::is_array))),
    ("$isNumber", Exactly(1, Values(type_of::is_number))),
    ("$isoDayOfWeek", Parsed(parts::iso_day_of_week)),
    ("$isoWeek", Parsed(parts::iso_week)),
    ("$isoWeekYear", Parsed(parts::iso_week_year)),
    ("$last", Exactly(1, Values(array::last))),
    ("$lastN", Named(&array_parts::N_OF_INPUT, Values(array_parts::last_n))),
    ("$let", Parsed(variables::parse)),
    ("$literal", Parsed(literal::parse)),
    ("$ln", Exactly(1, Values(logarithm::ln))),
    ("$log", Exactly(2, Values(logarithm::log))),
    ("$log10", Exactly(1, Values(logarithm::log10))),
    ("$lt", Exactly(2, Values(comparison::less))),
    ("$lte", Exactly(2, Values(comparison::less_or_equal))),
    ("$ltrim", Named(&string::TRIM, UntilNull(string::trim_left))),
    ("$map", Parsed(each::parse_map)),
    ("$max", AtLeast(0, Values(accumulated::max))),
    ("$maxN", Named(&array_parts::N_OF_INPUT, Values(array_parts::max_n))),
    ("$median", Named(&accumulated::MEDIAN, Values(accumulated::median))),
    ("$mergeObjects", AtLeast(0, Values(object::merge))),
    ("$meta", Parsed(meta::parse)),
    ("$millisecond", Parsed(parts::millisecond)),
    ("$min", AtLeast(0, Values(accumulated::min))),
    ("$minN", Named(&array_parts::N_OF_INPUT, Values(array_parts::min_n))),
    ("$minute", Parsed(parts::minute)),
    ("$mod", Exactly(2, Values(arithmetic::modulo))),
    ("$month", Parsed(parts::month)),
    ("$multiply", AtLeast(0, UntilNull(arithmetic::multiply))),
    ("$ne", Exactly(2, Values(comparison::not_equal))),
    ("$not", Exactly(1, Lazily(logical::not))),
    ("$objectToArray", Exactly(1, Values(array_parts::object_to_array))),
    ("$or", Parsed(logical::parse_or)),
    ("$percentile", Named(&accumulated::PERCENTILE, Values(accumulated::percentile))),
    ("$pow", Exactly(2, Values(logarithm::power))),
    ("$radiansToDegrees", Exactly(1, Values(trigonometry::radians_to_degrees))),
    ("$rand", Parsed(random::parse)),
    ("$range", Between(2, 3, Values(array::range))),
    ("$reduce", Parsed(reduce::parse)),
    ("$regexFind", Parsed(pattern::parse_find)),
    ("$regexFindAll", Parsed(pattern::parse_find_all)),
    ("$regexMatch", Parsed(pattern::parse_match)),
    ("$replaceAll", Named(&string::REPLACE, Values(string::replace_all))),
    ("$replaceOne", Named(&string::REPLACE, Values(string::replace_one))),
    ("$reverseArray", Exactly(1, Values(array::reverse))),
    ("$round", Between(1, 2, UntilNull(rounding::round))),
    ("$rtrim", Named(&string::TRIM, UntilNull(string::trim_right))),
    ("$second", Parsed(parts::second)),
    ("$setDifference", Exactly(2, Values(sets::difference))),
    ("$setEquals", AtLeast(2, Values(sets::equals))),
    ("$setField", Parsed(object::parse_set)),
    ("$setIntersection", AtLeast(0, UntilNull(sets::intersection))),
    ("$setIsSubset", Exactly(2, Values(sets::is_subset))),
    ("$setUnion", AtLeast(0, UntilNull(sets::union))),
    ("$sin", Exactly(1, Values(trigonometry::sin))),
    ("$sinh", Exactly(1, Values(trigonometry::sinh))),
    ("$size", Exactly(1, Values(array::size))),
    ("$slice", Between(2, 3, AfterNonNull(2, array::slice))),
    ("$sortArray", Parsed(sort_array::parse)),
    ("$split", Exactly(2, Values(string::split))),
    ("$sqrt", Exactly(1, Values(logarithm::square_root))),
    ("$stdDevPop", AtLeast(0, Values(accumulated::deviation_of_population))),
    ("$stdDevSamp", AtLeast(0, Values(accumulated::deviation_of_sample))),
    ("$strLenBytes", Exactly(1, Values(string::length_in_bytes))),
    ("$strLenCP", Exactly(1, Values(string::length_in_code_points))),
    ("$strcasecmp", Exactly(2, Values(string::compare_ignoring_case))),
    ("$substr", Exactly(3, Values(substring::bytes))),
    ("$substrBytes", Exactly(3, Values(substring::bytes))),
    ("$substrCP", Exactly(3, Values(substring::code_points))),
    ("$subtract", Exactly(2, Values(arithmetic::subtract))),
    ("$sum", AtLeast(0, Values(accumulated::sum))),
    ("$switch", Parsed(conditional::parse_switch)),
    ("$tan", Exactly(1, Values(trigonometry::tan))),
    ("$tanh", Exactly(1, Values(trigonometry::tanh))),
    ("$toBool", Conversion(Values(convert::to_bool))),
    ("$toDate", Conversion(Values(convert::to_date))),
    ("$toDecimal", Conversion(Values(convert::to_decimal))),
    ("$toDouble", Conversion(Values(convert::to_double))),
    ("$toHashedIndexKey", Parsed(convert::parse_hashed_index_key)),
    ("$toInt", Conversion(Values(convert::to_int))),
    ("$toLong", Conversion(Values(convert::to_long))),
    ("$toLower", Exactly(1, Values(string::to_lower))),
    ("$toObjectId", Conversion(Values(convert::to_object_id))),
    ("$toString", Conversion(Values(convert::to_text))),
    ("$toUUID", Conversion(Values(convert::to_uuid))),
    ("$toUpper", Exactly(1, Values(string::to_upper))),
    ("$trim", Named(&string::TRIM, UntilNull(string::trim))),
    ("$trunc", Between(1, 2, UntilNull(rounding::truncate))),
    ("$tsIncrement", Exactly(1, Values(type_of::ts_increment))),
    ("$tsSecond", Exactly(1, Values(type_of::ts_second))),
    ("$type", Exactly(1, Values(type_of::type_of))),
    ("$unsetField", Parsed(object::parse_unset)),
    ("$week", Parsed(parts::week)),
    ("$year", Parsed(parts::year)),
    ("$zip", Parsed(array_parts::parse_zip)),
];

/// The operators of MongoDB 8.1 to 8.3; see `Context::has_recent_syntax`.
#[rustfmt::skip]
const RECENT: &[(&str, Entry)] = &[
    ("$bottom", Parsed(top::parse)),
    ("$bottomN", Parsed(top::parse)),
    ("$createObjectId", Parsed(random::parse_identifier)),
    ("$createUUID", Parsed(random::parse_identifier)),
    ("$currentDate", Parsed(random::parse_current_date)),
    ("$deserializeEJSON", Named(&extended_json::DESERIALIZE, Deferring(1, extended_json::deserialize))),
    ("$encStrContains", Refused(NO_ENCRYPTION)),
    ("$encStrEndsWith", Refused(NO_ENCRYPTION)),
    ("$encStrNormalizedEq", Refused(NO_ENCRYPTION)),
    ("$encStrStartsWith", Refused(NO_ENCRYPTION)),
    ("$hash", Named(&hash::HASH, Values(hash::binary))),
    ("$hexHash", Named(&hash::HASH, Values(hash::hexadecimal))),
    ("$serializeEJSON", Named(&extended_json::SERIALIZE, Deferring(2, extended_json::serialize))),
    ("$sigmoid", Listed(whole_argument, Values(logarithm::sigmoid))),
    ("$similarityCosine", Listed(similarity::operands, Values(similarity::cosine))),
    ("$similarityDotProduct", Listed(similarity::operands, Values(similarity::dot_product))),
    ("$similarityEuclidean", Listed(similarity::operands, Values(similarity::euclidean))),
    ("$subtype", Exactly(1, Values(type_of::subtype))),
    ("$toArray", Conversion(Values(convert::to_array))),
    ("$toObject", Conversion(Values(convert::to_object))),
    ("$top", Parsed(top::parse)),
    ("$topN", Parsed(top::parse)),
];

/// The argument as the only operand, even if it is an array.
fn whole_argument(
    _: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Vec<Expression>, DocumentError> {
    Ok(vec![Expression::parse_in(argument, scope)?])
}

/// The names of all operators.
pub(crate) fn operator_names() -> Vec<&'static str> {
    REGISTRY
        .iter()
        .chain(RECENT)
        .map(|(name, _)| *name)
        .collect()
}

/// Whether the operator `name` is recognized but unsupported.
pub(crate) fn is_unsupported(name: &str) -> bool {
    let mut rows = REGISTRY.iter().chain(RECENT);
    rows.any(|(known, entry)| *known == name && matches!(entry, Refused(_)))
}

/// Looks up an operator, and returns its static name and its registry entry.
pub(super) fn find(name: &str, has_recent_syntax: bool) -> Option<(&'static str, &'static Entry)> {
    let search = |rows: &'static [(&'static str, Entry)]| {
        let found = rows.binary_search_by(|(known, _)| (*known).cmp(name));
        found.ok().map(|at| (rows[at].0, &rows[at].1))
    };
    search(REGISTRY).or_else(|| search(RECENT).filter(|_| has_recent_syntax))
}

/// Whether `name` is an operator.
pub(crate) fn is_operator(name: &str, has_recent_syntax: bool) -> bool {
    find(name, has_recent_syntax).is_some()
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_sorted_so_that_each_is_found() {
        for name in super::operator_names() {
            assert_eq!(super::find(name, true).map(|(found, _)| found), Some(name));
        }
    }
}
