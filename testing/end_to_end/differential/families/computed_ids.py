"""Sorts by an `_id` that can be an array: a group key, a computed value, or the `_id` of a measurement."""

from collections.abc import Iterator
from random import Random
from typing import Any

from bson import DatetimeMS

import indexes
from case import Case, Family
from generators.data import optional
from servers import Server
from values import Document

_SERIES = "computed_ids"
_ELEMENTS: list[Any] = [*range(30), *"aBcDeFgH", None, True, {"x": 1}, {"x": [2, 0]}, [40, 43], [41]]
_SOURCES: dict[str, list[Document]] = {
    "group": [{"$group": {"_id": "$a", "n": {"$min": "$n"}}}],
    "array key": [{"$group": {"_id": ["$a", {"$subtract": [-1, "$n"]}], "n": {"$min": "$n"}}}],
    "computed": [{"$set": {"_id": "$a"}}],
    "series": [],
    "indexed series": [],
}


def _consumers(direction: int) -> dict[str, list[Document]]:
    order = {"_id": direction}
    window = {"sortBy": order, "output": {"r": {"$rank": {}}}}
    return {
        "sort": [{"$sort": order}],
        "top": [{"$sort": order}, {"$skip": 1}, {"$limit": 3}],
        "compound": [{"$sort": order | {"n": 1}}],
        "renamed": [{"$set": {"b": "$_id"}}, {"$sort": {"b": direction}}],
        "first": [{"$sort": order}, {"$group": {"_id": None, "n": {"$first": "$n"}}}],
        "accumulator": [{"$group": {"_id": None, "n": {"$topN": {"n": 4, "sortBy": order, "output": "$n"}}}}],
        "window": [{"$setWindowFields": window}],
        "constant partition": [{"$setWindowFields": window | {"partitionBy": {"$add": [1, 1]}}}],
        "partition": [{"$setWindowFields": window | {"partitionBy": "$absent"}}],
        "fill": [{"$fill": {"sortBy": order, "output": {"r": {"method": "locf"}}}}],
    }


def _generate(rng: Random) -> Iterator[Case]:
    # No element is repeated, so there are no ties, whether arrays compare by an element or as a whole.
    elements = rng.sample(_ELEMENTS, len(_ELEMENTS))
    values = [[elements.pop() for _ in range(length)] for length in (0, 1, 2, 2, 3, 3, 4)] + elements[:2]
    rng.shuffle(values)
    documents = [{"_id": n, "n": n, "a": value} for n, value in enumerate(values)]
    for consumer in _consumers(1):
        # On a time series MongoDB has no single order: its $first is not the first row of the same $sort without the $group.
        sources = [it for it in _SOURCES if consumer != "first" or not it.endswith("series")]
        request = {"source": rng.choice(sources), "consumer": consumer, "direction": rng.choice([1, -1])}
        yield Case(documents, indexes.NONE, request | optional(rng, 0.3, collation=indexes.CASE_INSENSITIVE))


def _is_specified(case: Case) -> bool:
    values = [it.get("a") for it in case.documents]
    elements = [repr(it) for value in values for it in (value if isinstance(value, list) and value else [value])]
    return (
        case.request.get("source") in list(_SOURCES)
        and case.request.get("consumer") in list(_consumers(1))
        and case.request.get("direction") in (1, -1)
        and all("a" in it and it.get("n") == it.get("_id") for it in case.documents)
        and 0 < len(elements) == len(set(elements))
    )


def _load_series(server: Server, case: Case) -> str:
    server.run({"drop": _SERIES})
    server.require({"create": _SERIES, "timeseries": {"timeField": "t"}})
    measurements = [{"_id": it["a"], "n": it["n"], "t": DatetimeMS(0)} for it in case.documents]
    server.require({"insert": _SERIES, "documents": measurements})
    if case.request["source"] == "indexed series":
        # A server may refuse to index these arrays. The order must be the same either way.
        server.run({"createIndexes": _SERIES, "indexes": [{"key": {"_id": 1, "n": 1}, "name": "secondary"}]})
    return _SERIES


def _observe(server: Server, case: Case) -> list[Any]:
    request = case.request
    source = _SOURCES[request["source"]]
    pipeline = [*source, *_consumers(request["direction"])[request["consumer"]], {"$replaceWith": {"row": ["$n", "$r"]}}]
    collection = case.load(server) if source else _load_series(server, case)
    collation = request.get("collation", {"locale": "simple"})
    return [server.rows({"aggregate": collection, "pipeline": pipeline, "collation": collation, "cursor": {}})]


COMPUTED_IDS = Family("computed_ids", _generate, _observe, _is_specified)
