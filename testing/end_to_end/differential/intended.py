"""The only list of intended differences from MongoDB. Each rule is matched against the shrunk case."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from comparison import Difference
from servers import Failure
from values import names, render, walk


@dataclass(frozen=True)
class Rule:
    reason: str
    matches: Callable[[Difference], bool]


def _contains(difference: Difference, name: str, argument: Any) -> bool:
    return any(isinstance(it, dict) and name in it and it[name] == argument for it in walk(difference.case.request))


def _has_unsatisfiable_predicate(difference: Difference) -> bool:
    return _contains(difference, "$in", []) or _contains(difference, "$all", [])


def _mongod_says(difference: Difference, text: str) -> bool:
    return isinstance(difference.expected, Failure) and text in difference.expected.message


def _equal_after(difference: Difference, normalize: Callable[[Any], Any]) -> bool:
    """Whether the results are equal once `normalize` has been applied to every value in them."""

    def normalized(value: Any) -> Any:
        if isinstance(value, dict):
            value = {name: normalized(member) for name, member in value.items()}
        return normalize([normalized(member) for member in value] if isinstance(value, list) else value)

    return render(normalized(difference.expected)) == render(normalized(difference.actual))


def _sorted_fields(value: Any) -> Any:
    return dict(sorted(value.items())) if isinstance(value, dict) else value


def _sets_removed_field(difference: Difference) -> bool:
    pipelines = (it for it in walk(difference.case.request) if isinstance(it, list) and len(it) > 1)
    removing = {"$unwind", "$unset", "$project", "$addFields", "$set", "$setWindowFields", "$fill"}
    return any(names(it[:-1]) & removing for it in pipelines) and _equal_after(difference, _sorted_fields)


RULES = [
    Rule(
        "A field that one stage removes and a later stage sets is appended. MongoDB restores its old position unless the "
        "document was serialized in between, for example by a spill.",
        _sets_removed_field,
    ),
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
        "$pull accepts $not as its condition, as earlier releases did.",
        lambda it: "$pull" in names(it.case.request) and _mongod_says(it, "unknown top level operator: $not"),
    ),
    Rule(
        "A path collision with $slice is reported as such. MongoDB reports why $slice is not a valid expression either.",
        lambda it: it.codes[1] in (31249, 31250) and _mongod_says(it, "Invalid $slice syntax"),
    ),
]


def reason_for(difference: Difference) -> str | None:
    return next((rule.reason for rule in RULES if rule.matches(difference)), None)
