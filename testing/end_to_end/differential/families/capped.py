"""The contents of a capped collection, and what a tailable cursor returns, after each write."""

from collections.abc import Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from families.writes import summary
from generators.data import chance, optional, several
from servers import Server, failure_of
from values import Document

_NAME = "capped"


def _document(rng: Random) -> Document:
    return {"_id": rng.randint(0, 25), "n": rng.randint(0, 1), "p": "x" * rng.choice([0, 0, 10, 40, 300])}


def _step(rng: Random) -> Document:
    document, query = _document(rng), {"n": rng.randint(0, 1)}
    insert = {"insert": {"documents": several(rng, 1, 3, _document), "ordered": chance(rng, 0.5)}}
    choices: list[Document] = [
        *[insert] * 4,
        {"update": {"updates": [{"q": {"_id": document["_id"]}, "u": document, "upsert": True}]}},
        {"update": {"updates": [{"q": query, "u": {"$set": {"p": document["p"]}}, "multi": chance(rng, 0.5)}]}},
        {"delete": {"deletes": [{"q": query, "limit": rng.choice([0, 1, 1])}]}},
        {"collMod": rng.choice([{"cappedSize": rng.randint(1, 900)}, {"cappedMax": rng.randint(0, 8)}])},
    ]
    return rng.choice(choices) if chance(rng, 0.97) else {"convertToCapped": {"size": rng.randint(1, 400)}}


def _generate(rng: Random) -> Iterator[Case]:
    for _ in range(3):
        options = {"size": rng.randint(1, 1500)} | optional(rng, 0.5, max=rng.randint(0, 8))
        tail = optional(rng, 0.4, filter={"n": 1}) | optional(rng, 0.2, skip=2) | optional(rng, 0.3, batchSize=2)
        yield Case([], indexes.NONE, {"options": options, "tail": tail, "steps": several(rng, 8, 16, _step)})


def _is_specified(case: Case) -> bool:
    """Shrinking must keep the parts of the request, and whole commands."""
    request = case.request
    return request.keys() == {"options", "tail", "steps"} and all(len(it) == 1 for it in request["steps"])


def _observe(server: Server, case: Case) -> list[Any]:
    server.require({"drop": _NAME})
    results: list[Any] = [failure_of(server.run({"create": _NAME, "capped": True, **case.request["options"]}))]
    cursor_id = 0
    for step in case.request["steps"]:
        [(verb, fields)] = step.items()
        results += [summary(server.run({verb: _NAME, **fields})), server.rows({"find": _NAME})]
        find = {"find": _NAME, "tailable": True, **case.request["tail"]}
        reply = server.run({"getMore": cursor_id, "collection": _NAME} if cursor_id else find)
        cursor = reply.get("cursor", {})
        cursor_id = cursor.get("id", 0)
        results.append(failure_of(reply) or [cursor.get("firstBatch", cursor.get("nextBatch")), bool(cursor_id)])
    return results


CAPPED = Family("capped", _generate, _observe, _is_specified)
