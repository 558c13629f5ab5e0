"""Updates: their replies, the resulting documents, and those documents as an index returns them."""

from collections.abc import Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from generators import data, projections, updates
from generators.data import chance, optional
from servers import Server, failure_of
from values import Document


def summary(reply: Document) -> Any:
    """The error of a command, or the fields of its reply that describe the result."""
    if failure := failure_of(reply):
        return failure
    if "cursor" in reply:
        return reply["cursor"]["firstBatch"]
    return {name: reply[name] for name in ("n", "nModified", "upserted", "lastErrorObject", "value") if name in reply}


def _generate(rng: Random) -> Iterator[Case]:
    index_set = indexes.UNIQUE if chance(rng, 0.1) else indexes.choose(rng)
    for _ in range(40):
        request = updates.statement(rng) | optional(rng, 0.05, collation=indexes.CASE_INSENSITIVE)
        request |= {"new": chance(rng, 0.7)} if chance(rng, 0.2) else optional(rng, 0.4, multi=True)
        if "new" in request and chance(rng, 0.5):
            request["fields"] = projections.find_projection(rng)
        if chance(rng, 0.6):
            yield Case(data.documents(rng, 2), indexes.NONE, request)
        else:
            # With several matches, the index would decide which is updated first.
            yield Case(data.documents(rng, 1), index_set, request)


def _command(collection: str, request: Document) -> Document:
    if "new" not in request:
        return {"update": collection, "updates": [request]}
    renamed = {"q": "query", "u": "update"}
    return {"findAndModify": collection, **{renamed.get(name, name): value for name, value in request.items()}}


def _observe(server: Server, case: Case) -> list[Any]:
    collection = case.load(server)
    server.mark_modified(collection)
    reply = summary(server.run(_command(collection, case.request)))
    read = {"find": collection}
    is_indexed = case.indexes != indexes.NONE and not case.indexes.startswith("wildcard")
    return [reply, server.rows(read), server.rows(read | {"hint": "index0"}) if is_indexed else None]


UPDATES = Family("updates", _generate, _observe, lambda case: case.request.keys() >= {"q", "u"})
