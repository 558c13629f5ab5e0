"""Aggregation expressions. Operands usually have the type that their operator expects, so that most cases return a value."""

from random import Random
from typing import Any

from generators import data
from generators.data import chance

# In a template, these strings stand for a generated operand of that type, and a tuple for a choice.
NUMBER, INTEGER, STRING, ARRAY, OBJECT, DATE, BOOLEAN, ANY = (
    f"<{name}>" for name in ("number", "integer", "string", "array", "object", "date", "boolean", "any")
)
_UNIT = ("year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond")
_ZONE = ("UTC", "Europe/Berlin", "America/New_York", "+05:30")
_REGEX = {"input": STRING, "regex": ("a", "(a)(b)?", "^.", r"\w+", "", "[,é]"), "options": ("", "i")}
_TARGET = ("int", "long", "double", "decimal", "string", "bool", "date", "objectId")

# Each row has operators, separated by spaces, and their operands.
_TEMPLATES: dict[str, list[tuple[str, Any]]] = {
    NUMBER: [
        ("$add $subtract $multiply $divide $mod", [NUMBER, NUMBER]),
        ("$add $multiply $sum $avg $min $max", [NUMBER, NUMBER, NUMBER]),
        ("$abs $ceil $floor $trunc $round $sqrt", [NUMBER]),
        ("$round $trunc", [NUMBER, (-1, 0, 1, 2)]),
        ("$pow", [NUMBER, (0, 1, 2, 3, -1)]),
        ("$sum $avg $stdDevPop $stdDevSamp", ARRAY),
        ("$toInt $toLong $toDouble $toDecimal", [(NUMBER, ANY)]),
        ("$subtract", [DATE, DATE]),
        ("$dateDiff", {"startDate": DATE, "endDate": DATE, "unit": _UNIT, "timezone": _ZONE}),
        ("$median", {"input": ARRAY, "method": "approximate"}),
    ],
    INTEGER: [
        ("$size", [ARRAY]),
        ("$strLenCP $strLenBytes $binarySize", [STRING]),
        ("$bsonSize", [OBJECT]),
        ("$cmp", [ANY, ANY]),
        ("$strcasecmp $indexOfCP $indexOfBytes", [STRING, STRING]),
        ("$indexOfArray", ([ARRAY, ANY], [ARRAY, ANY, INTEGER])),
        ("$bitAnd $bitOr $bitXor", [INTEGER, INTEGER]),
        ("$year $month $dayOfMonth $dayOfWeek $dayOfYear $hour $week $isoWeek $isoWeekYear", {"date": DATE, "timezone": _ZONE}),
    ],
    STRING: [
        ("$concat", [STRING, STRING]),
        ("$toUpper $toLower", [STRING]),
        ("$toString $type", [(NUMBER, ANY)]),
        ("$substrCP $substrBytes", [STRING, INTEGER, INTEGER]),
        ("$trim $ltrim $rtrim", ({"input": STRING}, {"input": STRING, "chars": STRING})),
        ("$replaceOne $replaceAll", {"input": STRING, "find": STRING, "replacement": STRING}),
        ("$dateToString", {"date": DATE, "format": ("%Y-%m-%dT%H:%M:%S.%L", "%j %u %V %G", "%z %Z %b"), "timezone": _ZONE}),
    ],
    ARRAY: [
        ("$concatArrays $setUnion $setIntersection $setDifference", [ARRAY, ARRAY]),
        ("$reverseArray", [ARRAY]),
        ("$slice", ([ARRAY, INTEGER], [ARRAY, INTEGER, INTEGER])),
        ("$range", [(0, 1, "$g"), (0, 3, -2), (1, 2, -1)]),
        ("$split", [STRING, STRING]),
        ("$map", {"input": ARRAY, "in": ("$$this", "$$this.x", {"$type": "$$this"}, ["$$this", ANY])}),
        ("$filter", {"input": ARRAY, "cond": ("$$this", {"$gt": ["$$this", ANY]}), "limit": (None, 1, 2)}),
        ("$zip", {"inputs": [ARRAY, ARRAY], "useLongestLength": (True, False)}),
        ("$objectToArray", [OBJECT]),
        ("$firstN $lastN $minN $maxN", {"input": ARRAY, "n": (1, 2, INTEGER)}),
        ("$sortArray", {"input": ARRAY, "sortBy": (1, -1, {"x": 1}, {"y": -1, "x": 1})}),
        ("$regexFindAll", _REGEX),
    ],
    OBJECT: [
        ("$mergeObjects", [OBJECT, OBJECT]),
        ("$arrayToObject", [([["k", ANY], [STRING, ANY]], {"$objectToArray": OBJECT})]),
        ("$setField", {"field": ("x", "z", "x.y"), "input": OBJECT, "value": (ANY, "$$REMOVE")}),
        ("$unsetField", {"field": "x", "input": OBJECT}),
        ("$dateToParts", {"date": DATE, "timezone": _ZONE, "iso8601": (True, False)}),
        ("$regexFind", _REGEX),
    ],
    DATE: [
        ("$add $subtract", [DATE, NUMBER]),
        ("$dateAdd $dateSubtract", {"startDate": DATE, "unit": _UNIT, "amount": INTEGER, "timezone": _ZONE}),
        ("$dateTrunc", {"date": DATE, "unit": _UNIT, "binSize": (1, 2, 5), "timezone": _ZONE}),
        ("$dateFromParts", {"year": (1999, 2024), "month": INTEGER, "day": INTEGER, "timezone": _ZONE}),
        ("$toDate", [(DATE, "2021-03-04", "2021-03-04T05:06:07.089+01:00")]),
    ],
    BOOLEAN: [
        ("$eq $ne $gt $gte $lt $lte $and $or", [ANY, ANY]),
        ("$not $isArray $isNumber $toBool", [ANY]),
        ("$in", [ANY, ARRAY]),
        ("$anyElementTrue $allElementsTrue", [ARRAY]),
        ("$setEquals $setIsSubset", [ARRAY, ARRAY]),
        ("$regexMatch", _REGEX),
    ],
    ANY: [
        ("$cond", [BOOLEAN, ANY, ANY]),
        ("$ifNull $min $max", [ANY, ANY]),
        ("$switch", {"branches": [{"case": BOOLEAN, "then": ANY}], "default": ANY}),
        ("$arrayElemAt", [ARRAY, INTEGER]),
        ("$first $last $min $max", [ARRAY]),
        ("$getField", {"field": ("x", "l"), "input": OBJECT}),
        ("$let", {"vars": {"v": ANY}, "in": ("$$v", "$$v.x", ["$$v"], {"k": "$$v"})}),
        ("$reduce", {"input": ARRAY, "initialValue": ANY, "in": (["$$value", "$$this"], {"$max": ["$$value", "$$this"]})}),
        ("$convert", {"input": ANY, "to": _TARGET, "onError": "error", "onNull": "null"}),
    ],
}
_LEAVES: dict[str, Any] = {
    NUMBER: lambda rng: rng.choice(["$n", "$n", "$g", data.number(rng), data.number(rng)]),
    INTEGER: lambda rng: rng.choice(["$g", "$_id", data.small(rng), data.small(rng)]),
    STRING: lambda rng: rng.choice(["$s", data.string(rng)]),
    ARRAY: lambda rng: rng.choice(["$l", "$l", "$d", "$d.x", "$o.l", ["$a", "$n"], data.several(rng, 0, 3, data.scalar)]),
    OBJECT: lambda rng: rng.choice(["$o", "$o", {"x": "$a", "z": "$n"}, {"$literal": data.subdocument(rng)}]),
    DATE: lambda rng: rng.choice(["$t", data.date(rng)]),
    BOOLEAN: lambda rng: rng.choice([True, False, "$a", "$g"]),
    ANY: lambda rng: "$" + data.path(rng) if chance(rng, 0.7) else {"$literal": data.value(rng)},
}


def expression(rng: Random, depth: int = 2, kind: str = ANY) -> Any:
    if chance(rng, 0.03):
        kind = ANY
    if depth == 0:
        return _LEAVES[kind](rng)
    if kind == ANY:
        kind = rng.choice([NUMBER, *_TEMPLATES])
    operators, operands = rng.choice(_TEMPLATES[kind])
    return {rng.choice(operators.split()): fill(rng, operands, depth - 1)}


def total_expression(rng: Random) -> Any:
    """An expression that cannot fail. Whether a failing one is evaluated in a pipeline depends on the optimizer."""
    template = (
        *(ANY, ANY, ANY, [ANY, ANY], {"x": ANY, "y": ANY}, {"$ifNull": [ANY, ANY]}, {"$type": ANY}, {"$gt": [ANY, ANY]}),
        *({"$cond": [ANY, ANY, "$$REMOVE"]}, {"$sum": ANY}, {"$max": [ANY, ANY]}),
    )
    return fill(rng, template, 0)


def fill(rng: Random, template: Any, depth: int) -> Any:
    if isinstance(template, tuple):
        return fill(rng, rng.choice(template), depth)
    if isinstance(template, list):
        return [fill(rng, member, depth) for member in template]
    if isinstance(template, dict):
        return {name: fill(rng, member, depth) for name, member in template.items()}
    is_operand = isinstance(template, str) and template in _TEMPLATES
    return expression(rng, depth if chance(rng, 0.4) else 0, template) if is_operand else template


def with_sorted_sets(value: Any) -> Any:
    """Sorts the results of set operators, whose order is unspecified."""
    if isinstance(value, list):
        return [with_sorted_sets(member) for member in value]
    if not isinstance(value, dict):
        return value
    fields = {name: with_sorted_sets(member) for name, member in value.items()}
    is_set = fields.keys() & {"$setUnion", "$setIntersection", "$setDifference"}
    return {"$sortArray": {"input": fields, "sortBy": 1}} if is_set else fields
