"""The only list of intended differences from MongoDB, and the known bugs that the generators reach. Each rule is
matched against the shrunk case."""

import itertools
import math
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from decimal import Context
from typing import Any

from bson import Decimal128, Int64
from bson.datetime_ms import DatetimeMS

from comparison import Difference
from servers import Failure
from values import Document, have_same_rows, names, render, walk

_YEAR_2000 = 946_684_800_000
_Path = tuple[str, ...]


@dataclass(frozen=True)
class Rule:
    reason: str
    matches: Callable[[Difference], bool]


def _contains(difference: Difference, name: str, argument: Any) -> bool:
    return any(isinstance(it, dict) and name in it and it[name] == argument for it in walk(difference.case.request))


def _has_unsatisfiable_predicate(difference: Difference) -> bool:
    return _contains(difference, "$in", []) or _contains(difference, "$all", [])


def _accepts_mixed_all(difference: Difference) -> bool:
    lists = (it["$all"] for it in walk(difference.case.request) if isinstance(it, dict) and isinstance(it.get("$all"), list))
    is_mixed = any(len({isinstance(member, dict) and "$elemMatch" in member for member in it}) == 2 for it in lists)
    # In a change stream or the oplog, a rejected write shows only as the lack of an event.
    return is_mixed and (difference.codes == (2, None) or difference.expected == [])


def _mongod_says(difference: Difference, text: str) -> bool:
    return isinstance(difference.expected, Failure) and text in difference.expected.message


def _equal_after(difference: Difference, normalize: Callable[[Any], Any]) -> bool:
    """Whether the results are equal once `normalize` has been applied to every value in them."""

    def normalized(value: Any) -> Any:
        if isinstance(value, dict):
            value = {name: normalized(member) for name, member in value.items()}
        return normalize([normalized(member) for member in value] if isinstance(value, list) else value)

    def rows(result: Any) -> list[str]:
        return sorted(map(render, result)) if isinstance(result, list) else [render(result)]

    # Unordered rows were sorted by their bytes, so the difference can also have moved them.
    expected, actual = difference.expected, difference.actual
    return rows(expected) != rows(actual) and rows(normalized(expected)) == rows(normalized(actual))


def _sorted_fields(value: Any) -> Any:
    return dict(sorted(value.items())) if isinstance(value, dict) else value


def is_only_field_order(difference: Difference) -> bool:
    """Whether both servers succeeded, with results that differ only in the order of fields."""
    return difference.codes == (None, None) and _equal_after(difference, _sorted_fields)


def _sets_removed_field(difference: Difference) -> bool:
    values = walk(difference.case.request)
    pipelines = (it[key] for it in values if isinstance(it, dict) for key in ("pipeline", "u") if isinstance(it.get(key), list))
    removing = {"$unwind", "$unset", "$project", "$addFields", "$set", "$replaceWith", "$setWindowFields", "$fill"}
    return any(names(it[:-1]) & removing for it in pipelines) and _equal_after(difference, _sorted_fields)


def _leaves(value: Any, path: _Path) -> Iterator[tuple[_Path, Any]]:
    """The expressions and constants in an object expression, with their paths."""
    if isinstance(value, dict) and value and not next(iter(value)).startswith("$"):
        for name, member in value.items():
            yield from _leaves(member, (*path, *name.split(".")))
    else:
        yield path, value


def _computed_members(stage: Document) -> Iterator[_Path]:
    """The members of the objects that a grouping stage builds, except constants, which are never missing."""
    fields = stage.get("$group") or (stage.get("$bucket") or stage.get("$bucketAuto") or {}).get("output", {})
    for name, value in fields.items():
        if name != "_id":
            [(accumulator, value)] = value.items()
            if accumulator.endswith("N") or accumulator in ("$top", "$bottom"):
                value = value.get("input", value.get("output"))
        for path, leaf in _leaves(value, (name,)):
            is_computed = leaf.keys() - {"$literal"} if isinstance(leaf, dict) else isinstance(leaf, str) and leaf.startswith("$")
            if is_computed and len(path) > 1:
                yield path


def _with_field_last(value: Any, path: _Path) -> Any:
    if isinstance(value, list):
        return [_with_field_last(it, path) for it in value]
    if not isinstance(value, dict) or path[0] not in value:
        return value
    if len(path) > 1:
        return value | {path[0]: _with_field_last(value[path[0]], path[1:])}
    return dict(sorted(value.items(), key=lambda it: it[0] == path[0]))


def _sets_missing_member_of_group(difference: Difference) -> bool:
    """Whether the results differ only in the places of members that a grouping stage computes and a later stage sets."""
    stages, expected, actual = difference.case.request.get("pipeline"), difference.expected, difference.actual
    if not stages or not isinstance(expected, list) or not isinstance(actual, list) or have_same_rows(expected, actual):
        return False
    for at, stage in enumerate(stages):
        assigned = [path for it in stages[at + 1 :] for path, _ in _leaves(it.get("$addFields", it.get("$set")), ())]
        for member in _computed_members(stage):
            if any(path[: len(member)] == member for path in assigned):
                expected, actual = _with_field_last(expected, member), _with_field_last(actual, member)
    return have_same_rows(expected, actual)


def _is_one_second_later(difference: Difference) -> bool:
    inputs = walk([difference.case.documents, difference.case.request])
    has_early_date = any(isinstance(it, DatetimeMS) and int(it) < 0 and int(it) % 1000 for it in inputs)
    match difference.expected, difference.actual:
        case [{"r": DatetimeMS() as expected}], [{"r": DatetimeMS() as actual}]:
            # A date before 1970 can also be computed.
            starts = (it.get("startDate") for it in walk(difference.case.request) if isinstance(it, dict))
            is_computed = any(isinstance(it, dict) for it in starts)
            is_arithmetic = _uses(difference, "$add", "$subtract", "$toDate")
            may_be_early = has_early_date or (is_computed and (is_arithmetic or int(expected) < _YEAR_2000))
            return may_be_early and int(actual) - int(expected) == 1000
    # In a larger expression, the shrinker could not remove the addition without removing the difference.
    return has_early_date and not difference.case.request["expression"].keys() & {"$dateAdd", "$dateSubtract"}


def _has_broken_text(result: Any) -> bool:
    texts = (it for it in (*walk(result), *names(result)) if isinstance(it, str))
    return any(c == "\ufffd" or "\udc80" <= c <= "\udcff" for it in texts for c in it)


def _rounding_errors(difference: Difference) -> tuple[list[float], list[tuple[float, float]]]:
    """The numbers in the documents, and the differing results if each is within the rounding error of the largest of those numbers."""
    inputs = [it for it in walk(difference.case.documents) if isinstance(it, int | float) and math.isfinite(it)]
    expected, actual = ([it for it in walk(side) if not isinstance(it, dict | list)] for side in (difference.expected, difference.actual))
    if not inputs or len(expected) != len(actual):
        return inputs, []
    error = math.ulp(max(map(abs, inputs))) * len(inputs)
    pairs = [(theirs, ours) for theirs, ours in zip(expected, actual, strict=True) if render(theirs) != render(ours)]
    is_close = all(type(a) is type(b) is float and 0 < abs(a - b) <= error for a, b in pairs)
    return inputs, pairs if is_close else []


def _keeps_rounding_error(difference: Difference) -> bool:
    """Whether each difference is within the rounding error of the largest input, in a result that is too small to include it."""
    inputs, results = _rounding_errors(difference)
    return bool(results) and all(abs(ours) < max(map(abs, inputs)) / len(inputs) / 2 for _, ours in results)


def _is_correctly_rounded(difference: Difference) -> bool:
    """Whether each of our differing results is the correctly rounded sum or mean of some inputs, and MongoDB's is not."""
    inputs, results = _rounding_errors(difference)
    # The subsets of a shrunk case are few.
    if not results or len(inputs) > 12:
        return False
    subsets = (it for count in range(1, len(inputs) + 1) for it in itertools.combinations(inputs, count))
    exact = {math.fsum(it) / divisor for it in subsets for divisor in (1, len(it))}
    return all(ours in exact and theirs not in exact for theirs, ours in results)


def _has_several_predicates(difference: Difference) -> bool:
    filters = [it["q"] for it in walk(difference.case.request) if isinstance(it, dict) and "q" in it]
    return sum(not name.startswith("$") for name in names(filters)) > 1


def _without_trailing_zeros(value: Any) -> Any:
    return f"decimal {Context(prec=34).normalize(value.to_decimal())}" if isinstance(value, Decimal128) else value


def _rounded_decimal(value: Any) -> Any:
    return f"decimal {Context(prec=30).normalize(value.to_decimal())}" if isinstance(value, Decimal128) else value


def _as_rounded_double(value: Any) -> Any:
    return f"{float(str(value)):.12g}" if isinstance(value, float | Decimal128) else value


def _has_negative_zero(difference: Difference) -> bool:
    numbers = (float(str(it)) for it in walk([difference.case.documents, difference.case.request]) if isinstance(it, float | Decimal128))
    return any(it == 0 and math.copysign(1, it) < 0 for it in numbers)


def _with_unsigned_zero(value: Any) -> Any:
    return 0.0 if isinstance(value, float) and value == 0 else value


def _with_untyped_bounds(value: Any) -> Any:
    if not isinstance(value, dict) or list(value) != ["min", "max"]:
        return value
    return {name: f"number {float(str(it))}" if type(it) in (int, Int64, float, Decimal128) else it for name, it in value.items()}


def _with_untyped_number(value: Any) -> Any:
    return f"number {float(str(value)) + 0.0}" if type(value) in (int, Int64, float, Decimal128) else value


def _chooses_among_computed_operands(difference: Difference) -> bool:
    """Whether an operator that chooses among equal values has an operand that MongoDB may merge into it or fold."""
    for operator in ("$max", "$min", "$setUnion", "$setIntersection"):
        lists = (it[operator] for it in walk(difference.case.request) if isinstance(it, dict) and isinstance(it.get(operator), list))
        inner = {name for operands in lists for it in operands if isinstance(it, dict) for name in it if name.startswith("$")}
        if operator in inner or (operator.startswith("$set") and inner - {"$literal"}):
            return _equal_after(difference, _with_untyped_number)
    return False


def _moves_id(difference: Difference) -> bool:
    if difference.family.name not in ("events", "oplog"):
        return False
    if _equal_after(difference, _with_id_first):
        return True
    if _contains(difference, "$project", {"_id": 0}) and difference.actual == []:
        return True
    projections = (it["$project"] for it in walk(difference.case.request) if isinstance(it, dict) and "$project" in it)
    # The removal of _id enlarges MongoDB's difference, so that it prefers a replacement.
    has_more_replacements = list(walk(difference.expected)).count("replace") > list(walk(difference.actual)).count("replace")
    if any(it.get("_id") == 0 for it in projections) and has_more_replacements and _equal_after(difference, _as_replacement):
        return True
    documents = [it for it in walk(difference.expected) if isinstance(it, dict)]
    changes = [it.get(name) for it in documents for name in ("diff", "updatedFields", "removedFields")]
    return _uses(difference, "$replaceWith", "$project") and '"_id"' in render(changes)


def _sorts_empty_array(difference: Difference) -> bool:
    pushes = (it["$push"] for it in walk(difference.case.request) if isinstance(it, dict) and isinstance(it.get("$push"), dict))
    paths = [path for push in pushes for path, it in push.items() if isinstance(it, dict) and "$sort" in it and it.get("$each") == []]

    def is_named(pattern: str, name: str) -> bool:
        return name == pattern or (pattern.startswith("$") and name.isdigit())

    def is_removed(path: str, value: Any) -> bool:
        """Whether `value` is an empty array that the request sorts. Records the path in `removed`."""
        if value != [] or not any(it.count(".") == path.count(".") and all(map(is_named, it.split("."), path.split("."))) for it in paths):
            return False
        removed[path] += 1
        return True

    def of_fields(fields: Document, prefix: str) -> Document:
        return {name: it for name, it in fields.items() if not is_removed(prefix + name, it)}

    def of_diff(diff: Document, prefix: str) -> Document:
        """An oplog diff has updated fields in `u`, updated array elements in `uINDEX`, and nested diffs in `sNAME`."""
        kept: Document = {}
        for section, it in diff.items():
            if section == "u" or section.startswith("s"):
                rest = of_fields(it, prefix) if section == "u" else of_diff(it, f"{prefix}{section[1:]}.")
                kept |= {} if rest in ({}, {"a": True}) else {section: rest}
            elif not (section.startswith("u") and is_removed(prefix + section[1:], it)):
                kept[section] = it
        return kept

    def of_row(row: Document) -> Document:
        if "updateDescription" in row:
            description = row["updateDescription"]
            return row | {"updateDescription": description | {"updatedFields": of_fields(description["updatedFields"], "")}}
        return row | {"o": row["o"] | {"diff": of_diff(row["o"]["diff"], "")}} if "diff" in row.get("o", {}) else row

    expected, actual = difference.expected, difference.actual
    if difference.family.name not in ("events", "oplog") or not paths or not isinstance(expected, list) or not isinstance(actual, list):
        return False
    removed: Counter[str] = Counter()
    theirs = render([of_row(row) for row in expected])
    from_theirs, removed = removed, Counter()
    return theirs == render([of_row(row) for row in actual]) and removed < from_theirs


def _mongod_repeats_field(difference: Difference) -> bool:
    def with_last(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        return {name.removesuffix(" (repeated)"): it for name, it in value.items() if f"{name} (repeated)" not in value}

    return _uses(difference, "$unset") and " (repeated)" not in render(difference.actual) and _equal_after(difference, with_last)


def _as_replacement(value: Any) -> Any:
    if not isinstance(value, dict) or value.get("operationType") != "update":
        return value
    return {name: it for name, it in value.items() if name != "updateDescription"} | {"operationType": "replace"}


def _with_id_first(value: Any) -> Any:
    return {"_id": None, **value} if isinstance(value, dict) and "_id" in value else value


def _sorts_through_mixed_array(difference: Difference) -> bool:
    stages = difference.case.request.get("pipeline", [])
    heads = {path.split(".")[0] for it in stages[1:-1] for path in it.get("$sort", ()) if "." in path}
    arrays = (it[head] for it in difference.case.documents for head in heads if isinstance(it.get(head), list))
    return any(len({isinstance(element, dict) for element in array}) == 2 for array in arrays)


def _sorts_by_array_position(difference: Difference) -> bool:
    stages = difference.case.request.get("pipeline", [])
    sorts = (it["$sort"] for it in stages[1:-1] if "$sort" in it)
    return any(part.isdigit() for sort in sorts for path in sort for part in path.split(".")[1:])


def _lacks_only_null(difference: Difference) -> bool:
    expected, actual = difference.expected, difference.actual
    return isinstance(expected, list) and render([it for it in expected if it is not None]) == render(actual)


def _differs_in_last_place(expected: Any, actual: Any) -> bool:
    """Whether the results differ only in doubles that are adjacent."""

    def is_close(left: Any, right: Any) -> bool:
        if isinstance(left, dict) and isinstance(right, dict):
            return list(left) == list(right) and is_close(list(left.values()), list(right.values()))
        if isinstance(left, list) and isinstance(right, list):
            return len(left) == len(right) and all(map(is_close, left, right))
        if all(isinstance(it, float) and math.isfinite(it) and it != 0 for it in (left, right)):
            return bool(math.nextafter(left, right) == right)
        return render(left) == render(right)

    return is_close(expected, actual)


def _also_matches_center_at_seam(difference: Difference) -> bool:
    """Whether the only documents in dispute hold the center of a circle of radius 0 at a pole or on the antimeridian."""
    if difference.family.name != "geo" or difference.codes != (None, None):
        return False
    request, expected, actual = difference.case.request, set(difference.expected), set(difference.actual)
    missed, extra = (actual - expected, expected - actual) if _uses(difference, "$not") else (expected - actual, actual - expected)
    match [it["$centerSphere"] for it in walk(request) if isinstance(it, dict) and "$centerSphere" in it]:
        case [[[longitude, latitude] as center, 0]] if abs(latitude) == 90 or abs(longitude) == 180:
            forms = (center, {"x": longitude, "y": latitude})
            holders = {it["_id"] for it in difference.case.documents if any(value in forms for value in walk(it))}
            return not missed and extra <= holders
    return False


def _uses(difference: Difference, *operators: str) -> bool:
    return not names(difference.case.request).isdisjoint(operators)


# IEEE 754 does not require these functions to be correctly rounded, unlike $sqrt and basic arithmetic.
_LIBRARY_FUNCTIONS = (
    *("$pow", "$exp", "$ln", "$log", "$log10", "$sin", "$cos", "$tan", "$asin", "$acos", "$atan", "$atan2"),
    *("$sinh", "$cosh", "$tanh", "$asinh", "$acosh", "$atanh"),
)

_RECENT_CONVERSIONS = (
    *(f"{it} to string" for it in ("object", "array", "timestamp", "minKey", "maxKey")),
    *(f"binData to {it}" for it in ("int", "long", "double")),
)

RULES = [
    Rule(
        "$toArray and $toObject read -0 as a double, which keeps its sign. MongoDB reads the integer 0.",
        lambda it: _uses(it, "$toArray", "$toObject") and _equal_after(it, lambda value: 0 if repr(value) == "-0.0" else value),
    ),
    Rule(
        "$dateAdd and $dateSubtract are exact. MongoDB 8.0 loses a second on dates before 1970 that have milliseconds.",
        lambda it: _uses(it, "$dateAdd", "$dateSubtract") and _is_one_second_later(it),
    ),
    Rule(
        "$replaceAll with an empty `find` inserts between characters. MongoDB inserts between bytes, which breaks UTF-8.",
        lambda it: _uses(it, "$replaceAll") and _has_broken_text(it.expected) and not _has_broken_text(it.actual),
    ),
    Rule(
        "A sliding window of decimals has the precision of the values in it. MongoDB keeps the trailing zeros of removed values.",
        lambda it: _uses(it, "window") and _equal_after(it, _without_trailing_zeros),
    ),
    Rule(
        "The sum of a sliding window depends only on the values in it. MongoDB keeps the rounding error of removed values.",
        lambda it: _uses(it, "window") and _uses(it, "$sum", "$avg", "$integral") and _keeps_rounding_error(it),
    ),
    Rule(
        "The sum of a sliding window is correctly rounded, as in $group of MongoDB 8.0. MongoDB's can be off in its last digits.",
        lambda it: _uses(it, "window") and _uses(it, "$sum", "$avg") and _is_correctly_rounded(it),
    ),
    Rule(
        "An upsert writes the equalities of its filter in their order. MongoDB uses the order of a hash table.",
        lambda it: _contains(it, "upsert", True) and _has_several_predicates(it) and _equal_after(it, _sorted_fields),
    ),
    Rule(
        "$setField and $mergeObjects append a field that their input lacks. MongoDB remembers where a missing field was.",
        lambda it: it.family.name == "expressions"
        and _uses(it, "$setField", "$mergeObjects")
        and _equal_after(it, _sorted_fields),
    ),
    Rule(
        "A decimal $pow is an approximation on both servers, so its last digits and trailing zeros can differ.",
        lambda it: _uses(it, "$pow") and _equal_after(it, _rounded_decimal),
    ),
    Rule(
        "Math functions come from a portable library, so that all members compute the same bits. MongoDB uses the system's "
        "library, whose result can differ by one unit in the last place.",
        lambda it: _uses(it, *_LIBRARY_FUNCTIONS) and _differs_in_last_place(it.expected, it.actual),
    ),
    Rule(
        "A $centerSphere of radius 0 contains its center. At a pole or on the antimeridian, MongoDB can miss it.",
        _also_matches_center_at_seam,
    ),
    Rule(
        "A constant subexpression fails only if it is evaluated. MongoDB evaluates it while optimizing.",
        lambda it: it.codes[1] is None and _mongod_says(it, "Failed to optimize"),
    ),
    Rule(
        "A field that one stage leaves missing and a later stage sets is appended. MongoDB remembers its position.",
        lambda it: _sets_removed_field(it) or _sets_missing_member_of_group(it),
    ),
    Rule(
        "An update that moves or drops _id is reported as stored: with _id first, as a replacement if nothing else changed. "
        "MongoDB reports the update's output.",
        _moves_id,
    ),
    Rule(
        "An empty array that $push only sorts is not reported as updated. MongoDB reports it if another field changes.",
        _sorts_empty_array,
    ),
    Rule(
        "A pipeline that removes a field and sets it again stores it once. MongoDB 8.0 can keep the old value too, under the same name.",
        _mongod_repeats_field,
    ),
    Rule(
        "$expMovingAvg starts each partition afresh. MongoDB keeps returning decimals after a partition that had one.",
        lambda it: _uses(it, "$expMovingAvg") and _uses(it, "partitionBy") and _equal_after(it, _as_rounded_double),
    ),
    Rule(
        "$densify accepts a step and bounds of different numeric types, as earlier releases did.",
        lambda it: it.codes == (5876900, None),
    ),
    Rule("$all accepts $elemMatch beside plain values, as earlier releases did.", _accepts_mixed_all),
    Rule(
        "An upsert copies the equalities of its filter as written. MongoDB first simplifies the filter, so an empty $in or $all "
        "discards the other equalities, including _id.",
        lambda it: _contains(it, "upsert", True) and _has_unsatisfiable_predicate(it),
    ),
    Rule(
        "An array filter with an empty $in or $all selects nothing. MongoDB simplifies it away and then misses its identifier.",
        lambda it: _has_unsatisfiable_predicate(it) and _mongod_says(it, "without a top-level field name in arrayFilters"),
    ),
    Rule(
        "Documents, arrays and other types convert to strings, and binary data to numbers, as in MongoDB 8.3. MongoDB 8.0 fails.",
        lambda it: any(_mongod_says(it, f"Unsupported conversion from {pair} ") for pair in _RECENT_CONVERSIONS),
    ),
    Rule(
        "A $sort by an array position sees the element. Between two other stages, MongoDB has already projected it away.",
        lambda it: it.family.name in ("pipelines", "windows") and _sorts_by_array_position(it),
    ),
    Rule(
        "In a $sort by a path through an array, a scalar element counts as null, as in `find`. Between two other stages, MongoDB "
        "has already projected it away.",
        lambda it: it.family.name in ("pipelines", "windows") and _sorts_through_mixed_array(it),
    ),
    Rule(
        "Of equal numbers, a $bucketAuto bound has the type of the first or last. In larger inputs, MongoDB can pick another.",
        lambda it: _uses(it, "$bucketAuto") and _equal_after(it, _with_untyped_bounds),
    ),
    Rule(
        "Of equal numbers, a nested $max, $min or set operator, or a computed array, keeps its place among the operands. MongoDB's "
        "optimizer moves it, and can then return the number with another type.",
        _chooses_among_computed_operands,
    ),
    Rule(
        "In a percentile, -0.0 sorts before 0.0. MongoDB returns either, depending even on the other percentiles that are requested.",
        lambda it: _uses(it, "$median", "$percentile") and _has_negative_zero(it) and _equal_after(it, _with_unsigned_zero),
    ),
    Rule(
        "An empty array has no distinct values. With a hint, MongoDB returns null for its index key.",
        lambda it: {"key", "hint"} <= it.case.request.keys() and [] in walk(it.case.documents) and _lacks_only_null(it),
    ),
    Rule(
        "$round widens a 32-bit integer whose result does not fit. MongoDB overflows.",
        lambda it: _uses(it, "$round") and -(2**31) in walk([it.case.request, it.case.documents]) and it.codes == (None, None),
    ),
]

# Recognized by `Comparison.depends_on_earlier_searches`, which needs the server.
GRAPH_SEARCHES = "$graphLookup searches alike for every document. MongoDB can miss matches of a value that it has looked up before."

# Known bugs count against agreement, but do not fail a run with fresh seeds.
KNOWN_BUGS: list[Rule] = []


def reason_for(difference: Difference, rules: list[Rule]) -> str | None:
    return next((rule.reason for rule in rules if rule.matches(difference)), None)
