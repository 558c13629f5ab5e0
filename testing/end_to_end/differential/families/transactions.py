"""Deterministic interleavings of two transactions and of statements outside them."""

from collections.abc import Iterator
from random import Random
from typing import Any

from bson.binary import UUID_SUBTYPE, Binary

import indexes
from case import Case, Family
from families.writes import summary
from generators.data import chance, one_of, optional
from servers import Server
from values import Document

_OUTSIDE = 2
_IDENTIFIERS = range(5)


class Transaction:
    def __init__(self, server: Server, session: int) -> None:
        self._server = server
        identifier = {"id": Binary(bytes([session + 1]) * 16, UUID_SUBTYPE)}
        self._fields = {"lsid": identifier, "txnNumber": server.next_transaction_number(), "autocommit": False}
        self._start: Document = {"startTransaction": True}

    def run(self, command: Document) -> Document:
        start, self._start = self._start, {}
        return self._server.run(command | self._fields | start)

    def finish(self, verb: str) -> Document:
        return self._server.run({f"{verb}Transaction": 1} | self._fields, "admin")


def is_statement(statement: Any) -> bool:
    """Whether a shrunk statement still has the structure that `to_command` needs."""
    match statement:
        case {"insert": [_, *_]} | {"update": {"q": dict(), "u": _}} | {"delete": {"q": dict(), "limit": _}} | {"find": dict()}:
            return True
    return False


def to_command(collection: str, statement: Document) -> Document:
    if "insert" in statement:
        return {"insert": collection, "documents": statement["insert"]}
    if "find" in statement:
        # MongoDB orders the inserts of concurrent transactions by statement, and cstore by commit.
        return {"find": collection, "filter": statement["find"], "sort": {"_id": 1}}
    verb = "update" if "update" in statement else "delete"
    return {verb: collection, f"{verb}s": [statement[verb]]}


def _statement(rng: Random) -> Document:
    by_id = {"_id": rng.choice(_IDENTIFIERS)}
    query = by_id if chance(rng, 0.7) else {"n": {rng.choice(["$gte", "$lte", "$eq"]): rng.randint(0, 2)}}
    update = rng.choice([{"$inc": {"n": 1}}, {"$set": {"n": rng.randint(0, 2)}}, {"$unset": {"a": 1}}, {"$push": {"l": 1}}])
    return one_of(
        rng,
        lambda: {"find": rng.choice([{}, query])},
        lambda: {"find": rng.choice([{}, query])},
        lambda: {"update": {"q": query, "u": update, "multi": True}},
        lambda: {"update": {"q": by_id, "u": update, **optional(rng, 0.5, upsert=True)}},
        lambda: rng.choice([{"insert": [by_id | {"n": rng.randint(0, 2)}]}, {"delete": {"q": query, "limit": 0}}]),
    )


def _generate(rng: Random) -> Iterator[Case]:
    for _ in range(8):
        documents = [{"_id": it, "n": rng.randint(0, 2)} for it in _IDENTIFIERS if chance(rng, 0.7)]
        steps = []
        for session in rng.choices([0, 1, _OUTSIDE], [2, 2, 1], k=rng.randint(4, 12)):
            ends = session != _OUTSIDE and chance(rng, 0.25)
            steps.append({"session": session} | ({"end": rng.choice(["commit", "commit", "abort"])} if ends else _statement(rng)))
        yield Case(documents, rng.choice([indexes.NONE, "single"]), {"steps": steps})


def _is_specified(case: Case) -> bool:
    steps = case.request.get("steps")
    if not isinstance(steps, list) or not all("session" in it and ("end" in it or is_statement(it)) for it in steps):
        return False
    return all("_id" in document for it in steps for document in it.get("insert", []))


def _may_write(step: Document) -> set[int]:
    targets = step.get("insert", [step[verb]["q"] for verb in ("update", "delete") if verb in step])
    return {identifier for it in targets for identifier in ([it["_id"]] if "_id" in it else _IDENTIFIERS)}


def _observe(server: Server, case: Case) -> list[Any]:
    collection = case.load(server)
    server.mark_modified(collection)
    transactions: dict[int, tuple[Transaction, set[int]]] = {}
    results: list[Any] = []
    for step in case.request["steps"] + [{"session": session, "end": "commit"} for session in (0, 1)]:
        session = step["session"]
        if "end" in step:
            results.append(summary(transactions.pop(session)[0].finish(step["end"])) if session in transactions else None)
        elif session == _OUTSIDE:
            # An outside write would wait for the transaction that holds its document.
            blocks = any(written & _may_write(step) for _, written in transactions.values())
            results.append(None if blocks else summary(server.run(to_command(collection, step))))
        else:
            transaction, written = transactions.setdefault(session, (Transaction(server, session), set()))
            written |= _may_write(step)
            results.append(summary(transaction.run(to_command(collection, step))))
    return [*results, server.rows(to_command(collection, {"find": {}}))]


TRANSACTIONS = Family("transactions", _generate, _observe, _is_specified)
