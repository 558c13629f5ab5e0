"""`collMod` changes whether an index is unique, between writes that often repeat a key."""

from collections.abc import Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from generators.data import optional
from servers import Server, failure_of
from values import Document

_COLLECTION = "converted"
_OPTIONS: list[Document] = [{}, {}, {"sparse": True}, {"partialFilterExpression": {"b": 1}}, {"collation": indexes.CASE_INSENSITIVE}]
_CHANGES: list[Document] = [
    *[{"prepareUnique": True}, {"unique": True}] * 3,
    *({"prepareUnique": False}, {"forceNonUnique": True}, {"unique": True, "hidden": True}),
]


def _document(rng: Random, identifier: int) -> Document:
    # No two of these differ only in type or case within a field: MongoDB takes such an update for a new duplicate.
    return {"_id": identifier} | optional(rng, 0.85, a=rng.choice([1, 2, 3, 4, "x", [1, 2], [3, "x"]]), b=rng.randint(0, 1))


def _step(rng: Random) -> Document:
    document = _document(rng, rng.randrange(6))
    query = {"_id": document["_id"]}
    change = {"collMod": _COLLECTION, "index": {"name": "i", **rng.choice(_CHANGES)}} | optional(rng, 0.1, dryRun=True)
    upsert = {"update": _COLLECTION, "updates": [{"q": query, "u": document, "upsert": True}]}
    return rng.choice([change, upsert, {"delete": _COLLECTION, "deletes": [{"q": query, "limit": 1}]}])


def _generate(rng: Random) -> Iterator[Case]:
    index = {"key": rng.choice([{"a": 1}, {"a": -1, "b": 1}]), "name": "i", **rng.choice(_OPTIONS)}
    request = {"index": index | optional(rng, 0.3, prepareUnique=True), "steps": [_step(rng) for _ in range(24)]}
    yield Case([_document(rng, identifier) for identifier in range(5)], indexes.NONE, request)


def _observe(server: Server, case: Case) -> list[Any]:
    server.run({"drop": _COLLECTION})
    server.run({"insert": _COLLECTION, "documents": case.documents})
    results: list[Any] = []
    for command in [{"createIndexes": _COLLECTION, "indexes": [case.request["index"]]}, *case.request["steps"]]:
        reply = server.run(command)
        fields = {name: value for name, value in reply.items() if name in ("n", "violations") or name.endswith(("_old", "_new"))}
        results += [failure_of(reply), dict(sorted(fields.items()))]
    return [*results, server.rows({"find": _COLLECTION, "sort": {"_id": 1}})]


def _is_specified(case: Case) -> bool:
    return case.request.keys() == {"index", "steps"} and all(case.request["steps"])


CONVERSIONS = Family("conversions", _generate, _observe, _is_specified)
