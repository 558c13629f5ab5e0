"""Filters, projections and sorts of `find`. Each request runs without and with indexes."""

from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from bson import Decimal128

import indexes
from case import Case, Family
from generators import data, filters, projections
from generators.data import chance, optional
from servers import Failure, Server, failure_of
from values import Document, render, unordered


def _cases(count: int, request: Callable[[Random], Document]) -> Callable[[Random], Iterator[Case]]:
    def generate(rng: Random) -> Iterator[Case]:
        documents, index_set = data.documents(rng, 10), indexes.choose(rng)
        for _ in range(count):
            fields = request(rng) | optional(rng, 0.5 if index_set == "collated" else 0.05, collation=indexes.CASE_INSENSITIVE)
            yield Case(documents, indexes.NONE, fields)
            is_hinted = index_set in ("single", "dotted", "compound", "siblings", "ordering") and chance(rng, 0.3)
            # The element that `$` selects depends on the plan.
            is_hinted &= not any(path.endswith("$") for path in fields.get("projection", {}))
            yield Case(documents, index_set, fields | ({"hint": f"index{rng.randint(0, 1)}"} if is_hinted else {}))

    return generate


def _filter(rng: Random) -> Document:
    if chance(rng, 0.1):
        return {"filter": filters.broad_query(rng), "key": data.path(rng)}
    return {"filter": filters.query(rng)}


def _projection(rng: Random) -> Document:
    if chance(rng, 0.25):
        array = rng.choice(["l", "d", "a", "o.l", "d.l", "d.x", "a.x"])
        return {"filter": filters.array_query(rng, array), "projection": {f"{array}.$": 1} | optional(rng, 0.2, n=1)}
    return {"filter": filters.broad_query(rng), "projection": projections.find_projection(rng)}


def _sort(rng: Random) -> Document:
    request = {"filter": filters.broad_query(rng), "sort": projections.sort_order(rng)}
    if chance(rng, 0.5):
        return request
    return request | {"sort": request["sort"] | {"_id": 1}} | optional(rng, 0.5, skip=rng.randint(0, 3), limit=rng.randint(1, 5))


def _find(server: Server, case: Case, **overrides: Any) -> list[Any] | Failure:
    options = {name: value for name, value in case.request.items() if name != "key"}
    return server.rows({"find": case.load(server), **options, **overrides})


def _observe_unsorted(server: Server, case: Case, **overrides: Any) -> list[Any]:
    """With indexes, the order depends on the plan."""
    rows = _find(server, case, **overrides)
    return [rows if isinstance(rows, Failure) or case.indexes == indexes.NONE else unordered(rows)]


def _observe_sorted(server: Server, case: Case) -> list[Any]:
    def identifiers(**tiebreaker: int) -> list[int] | Failure:
        rows = _find(server, case, sort=case.request["sort"] | tiebreaker, projection={"_id": 1})
        return rows if isinstance(rows, Failure) else [row["_id"] for row in rows]

    found = identifiers()
    if "_id" in case.request["sort"] or isinstance(found, Failure):
        return [found]
    ascending, descending = identifiers(_id=1), identifiers(_id=-1)
    if isinstance(ascending, Failure) or isinstance(descending, Failure):
        return [render([found, ascending, descending])]
    # A run of ties ends where both tiebreakers have returned the same documents.
    ends = [end for end in range(len(found) + 1) if set(ascending[:end]) == set(descending[:end])]
    return [[sorted(found[start:end]) for start, end in zip(ends, ends[1:])]]


def _observe_filter(server: Server, case: Case) -> list[Any]:
    """Runs the filter in `find`, and in `count` and `distinct`, which have plans of their own."""
    found = _observe_unsorted(server, case, projection={"_id": 1})
    if "key" not in case.request:
        return found
    options = {"query" if name == "filter" else name: value for name, value in case.request.items() if name != "key"}
    count = server.run({"count": case.load(server), **options})
    distinct = server.run({"distinct": case.load(server), "key": case.request["key"], **options})
    values = [_representative(it, "collation" in options) for it in distinct.get("values", [])]
    return [*found, failure_of(count) or count["n"], failure_of(distinct) or unordered(values)]


def _representative(value: Any, ignores_case: bool) -> Any:
    """The plan decides which of several equal values, such as 1 and 1.0, `distinct` returns."""
    if isinstance(value, dict):
        return {name: _representative(member, ignores_case) for name, member in value.items()}
    if isinstance(value, list):
        return [_representative(member, ignores_case) for member in value]
    if isinstance(value, int | float | Decimal128) and not isinstance(value, bool):
        return float(str(value)) + 0.0
    return value.lower() if isinstance(value, str) and ignores_case else value


def _has_specified_order(case: Case) -> bool:
    sort = case.request.get("sort", {})
    return bool(sort) and ("_id" in sort or not case.request.keys() & {"skip", "limit"})


FILTERS = Family("filters", _cases(60, _filter), _observe_filter)
PROJECTIONS = Family("projections", _cases(25, _projection), _observe_unsorted)
SORTS = Family("sorts", _cases(15, _sort), _observe_sorted, _has_specified_order)
