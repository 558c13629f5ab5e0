"""Results that depend on natural order or on ties in an index, after the writes of one client.

A request names at most one indexed field, so both servers choose the same plan. The steps between `begin` and `commit` or `abort`
run in a transaction.
"""

from collections.abc import Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from families.transactions import Transaction
from families.writes import summary
from generators.data import chance, one_of, optional, several
from servers import Server
from values import Document

_IDENTIFIERS = range(12)
_MARKERS = ("begin", "commit", "abort")


def _fields(rng: Random) -> Document:
    """`a` is unique in one index set, `b` and `n` are indexed in another, and `g` has no index."""
    return {"a": rng.randint(0, 200), "b": rng.randint(0, 1), "n": rng.randint(0, 2), "g": rng.randint(0, 1)}


def _filter(rng: Random) -> Document:
    value = rng.randint(0, 1)
    by_id = [{"_id": {"$gte": rng.choice(_IDENTIFIERS)}}, {"_id": {"$in": rng.sample(_IDENTIFIERS, 4)}}]
    filters: list[Any] = [{}, {}, {"g": value}, {"n": value}, {"b": value}, {"n": {"$gte": value}}, {"n": {"$in": [2, 0]}}, *by_id]
    return dict(rng.choice(filters))


def _natural(rng: Random) -> Document:
    return {"$natural": rng.choice([1, -1])}


def _hint(rng: Random, index_set: str) -> Document:
    keys = [it["key"] for it in indexes.specifications(index_set)]
    return optional(rng, 0.3, hint=rng.choice([_natural(rng), _natural(rng), {"_id": 1}, *keys]))


def _read(rng: Random, index_set: str) -> Document:
    page = optional(rng, 0.25, skip=rng.randint(1, 3), limit=rng.randint(1, 4))
    group = {"_id": "$g", "first": {"$first": "$_id"}, "last": {"$last": "$_id"}, "all": {"$push": "$_id"}}
    pipeline = [{"$match": _filter(rng)}, {"$group": group}, {"$sort": {"_id": 1}}]
    choices: list[Document] = [
        {"find": {"filter": _filter(rng)} | _hint(rng, index_set) | page},
        {"find": {"filter": _filter(rng), "sort": _natural(rng)} | page},
        {"aggregate": {"pipeline": pipeline, "cursor": {}} | _hint(rng, index_set)},
    ]
    if index_set == "single":
        choices.append({"find": {"sort": {rng.choice(["b", "n"]): rng.choice([1, -1])}} | page})
    return rng.choice(choices)


def _writes(rng: Random, index_set: str) -> list[Document]:
    by_id, query = {"_id": rng.choice(_IDENTIFIERS)}, _filter(rng)
    change = rng.choice([{"$set": dict(rng.sample(sorted(_fields(rng).items()), 2))}, {"$inc": {"a": 1000}}, _fields(rng)])
    action: Any = rng.choice([{"update": change}, {"remove": True}])
    order = {"sort": _natural(rng)} if chance(rng, 0.3) else _hint(rng, index_set)
    inserted = several(rng, 1, 3, lambda _: {"_id": rng.randint(0, 60)} | _fields(rng))
    choices: list[list[Document]] = [
        [{"insert": {"documents": inserted, "ordered": chance(rng, 0.5)}}],
        [{"delete": {"deletes": [{"q": by_id, "limit": 1}]}}, {"insert": {"documents": [by_id | _fields(rng)]}}],
        [{"update": {"updates": [{"q": by_id, "u": _fields(rng), "upsert": True}]}}],
        [{"update": {"updates": [{"q": query, "u": {"$inc": {"a": 1000}}, "multi": True}]}}],
        [{"update": {"updates": [{"q": query, "u": change} | _hint(rng, index_set)] * rng.randint(1, 3)}}],
        [{"delete": {"deletes": [{"q": query, "limit": 1} | _hint(rng, index_set)] * rng.randint(1, 2)}}],
        [{"findAndModify": {"query": query} | action | order}],
    ]
    return rng.choice(choices)


def _steps(rng: Random, index_set: str) -> list[Any]:
    groups = several(rng, 1, 4, lambda _: one_of(rng, lambda: _writes(rng, index_set), lambda: [_read(rng, index_set)]))
    steps = [step for group in groups for step in group]
    return ["begin", *steps, rng.choices(["commit", "abort"], [5, 1])[0]] if chance(rng, 0.4) else steps


def _generate(rng: Random) -> Iterator[Case]:
    for _ in range(8):
        index_set = rng.choice([indexes.NONE, "single", "single", indexes.UNIQUE])
        documents = [{"_id": it} | _fields(rng) for it in rng.sample(_IDENTIFIERS, 8)]
        yield Case(documents, index_set, {"steps": _steps(rng, index_set) + _steps(rng, index_set)})


def _is_specified(case: Case) -> bool:
    """Shrinking must keep whole commands, and the fields that a sparse index or a sort relies on."""
    steps = case.request.get("steps")
    if not isinstance(steps, list) or not all("n" in it and "b" in it for it in case.documents):
        return False
    markers = [it == "begin" for it in steps if it in _MARKERS]
    commands = [it for it in steps if it not in _MARKERS]
    return markers == [True, False] * (len(markers) // 2) and all(len(it) == 1 for it in commands)


def _observe(server: Server, case: Case) -> list[Any]:
    # The other families make their indexes multikey, and only MongoDB sorts by such an index.
    collection = case.load(server, "order")
    server.mark_modified(collection)
    results: list[Any] = []
    transaction = None
    for step in case.request["steps"]:
        if step == "begin":
            transaction = Transaction(server, 0)
        elif transaction and step in _MARKERS:
            results.append(summary(transaction.finish(step)))
            transaction = None
        else:
            [(verb, fields)] = step.items()
            results.append(summary((transaction or server).run({verb: collection, **fields})))
    scans = [{"$natural": 1}, *(it["key"] for it in indexes.specifications(case.indexes))]
    return results + [server.rows({"find": collection, "hint": it}) for it in scans]


NATURAL_ORDER = Family("order", _generate, _observe, _is_specified, has_one_plan=True)
