"""Time series collections: reads by meta value and time, and the updates and deletes that they allow."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from random import Random
from typing import Any

import indexes
from case import Case, Family
from families.writes import summary
from generators.data import chance, optional
from servers import Server
from values import Document

_COLLECTION = "series"
_METAS: list[Any] = [1, 2, "a", "b", None, [1, "a"], {"s": 1}, {"s": 2, "k": "a"}, {"k": "a", "s": 2}, {"s": [1, 3]}]
_KEYS: list[Document] = [{"m.s": 1, "t": -1}, {"t": 1}, {"v": 1}]


def _time(rng: Random) -> datetime:
    return datetime(2024, 1, 1) + timedelta(minutes=7 * rng.randrange(30))


def _by_meta(rng: Random) -> Document:
    filters: list[Document] = [
        {"m": rng.choice(_METAS)},
        # In an update, MongoDB mistakes a document in these lists for a filter on other fields.
        {"m": {rng.choice(["$in", "$nin"]): rng.sample([1, 2, "a", "b", None], 2)}},
        {"m.s": {rng.choice(["$eq", "$gt", "$lte", "$ne"]): rng.randint(1, 3)}},
        {"m": {"$exists": chance(rng, 0.5)}},
    ]
    return rng.choice(filters)


def _filter(rng: Random) -> Document:
    times = {operator: _time(rng) for operator in rng.sample(["$gt", "$gte", "$lt", "$lte"], rng.randint(1, 2))}
    return (_by_meta(rng) if chance(rng, 0.7) else {}) | optional(rng, 0.7, t=times) | optional(rng, 0.2, v=rng.randrange(4))


def _write(rng: Random) -> Document:
    if chance(rng, 0.4):
        return {"delete": _COLLECTION, "deletes": [{"q": _filter(rng), "limit": 0}]}
    updates: list[Document] = [{"$set": {"m": rng.choice(_METAS)}}, {"$unset": {"m": 1}}, {"$set": {"v": 1}}]
    selected = _by_meta(rng) if chance(rng, 0.9) else _filter(rng)
    return {"update": _COLLECTION, "updates": [{"q": selected, "u": rng.choice(updates), "multi": chance(rng, 0.9)}]}


def _generate(rng: Random) -> Iterator[Case]:
    for _ in range(3):
        documents = [
            {"_id": rng.randrange(9), "n": n, "t": _time(rng), "v": rng.randrange(4)} | optional(rng, 0.9, m=rng.choice(_METAS))
            for n in range(60)
        ]
        steps = [_write(rng) if chance(rng, 0.3) else {"filter": _filter(rng)} for _ in range(12)]
        yield Case(documents, indexes.NONE, {"steps": steps} | optional(rng, 0.4, key=rng.choice(_KEYS)))


def _read(server: Server, selected: Document) -> Any:
    # MongoDB returns the fields of a measurement in an order of its own.
    row = {"_id": 0, "row": ["$n", "$_id", "$t", "$v", {"$type": "$m"}, "$m"]}
    pipeline = [{"$match": selected}, {"$sort": {"n": 1}}, {"$project": row}]
    return server.rows({"aggregate": _COLLECTION, "pipeline": pipeline, "cursor": {}})


def _observe(server: Server, case: Case) -> list[Any]:
    server.run({"drop": _COLLECTION})
    server.require({"create": _COLLECTION, "timeseries": {"timeField": "t", "metaField": "m"}})
    if "key" in case.request:
        server.run({"createIndexes": _COLLECTION, "indexes": [{"key": case.request["key"], "name": "secondary"}]})
    results = [summary(server.run({"insert": _COLLECTION, "documents": case.documents}))]
    for step in case.request.get("steps", []):
        if "filter" in step:
            results.append(_read(server, step["filter"]))
        else:
            reply = summary(server.run(step))
            # MongoDB counts the buckets that an update changes.
            results += [None if "update" in step and isinstance(reply, dict) else reply, _read(server, {})]
    return results


TIME_SERIES = Family("time_series", _generate, _observe)
